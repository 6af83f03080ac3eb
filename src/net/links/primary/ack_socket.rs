//! Opens the ack socket of a link. `replication::ack_socket` has the reason and the messages.

use super::{ConnectAttempt, PERIOD};
use crate::engine::clients::ClientHandle;
use crate::replication::ack_socket::{Offer, OfferResult};
use crate::replication::link_error::LinkError;

impl ConnectAttempt<'_> {
    /// Offers a new connection once per period, until the primary accepts one or does not know the option.
    pub(super) async fn open_ack_socket(&self) {
        let Some(link) = self.link.engine.replication.role.link() else { return };
        let mut has_warned = false;
        while let Err(error) = self.offer_ack_socket(&link).await {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("This replica cannot be current without a second connection to its primary: {error}");
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn offer_ack_socket(&self, link: &ClientHandle) -> Result<(), LinkError> {
        let Some((mut offer, commands)) = Offer::start(&self.link.engine.replica_info()) else { return Ok(()) };
        let mut socket = self.connect().await?;
        self.send(&mut socket, &commands).await?;
        loop {
            match offer.handle_line(&self.read_line(&mut socket).await?)? {
                None => {}
                Some(OfferResult::Unsupported) => return Ok(()),
                Some(OfferResult::Accepted) => break,
            }
        }
        let socket = socket.into_inner().into_std().map_err(LinkError::Socket)?;
        link.send_request(|requests| requests.ack_socket = Some(socket));
        Ok(())
    }
}
