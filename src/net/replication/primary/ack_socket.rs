//! Opens the ack socket of a link. `replication::ack_socket` has the reason and the messages.

use super::{ConnectAttempt, PERIOD};
use crate::engine::clients::{ClientHandle, flag};
use crate::replication::ack_socket::{Offer, OfferResult};
use crate::replication::link_error::LinkError;

impl ConnectAttempt<'_> {
    /// Offers a new connection once per period, until the primary accepts one. Starts again if an acknowledgement cannot
    /// be sent. Returns if the link cannot have an ack socket.
    pub(super) async fn keep_ack_socket(&self) {
        let Some(link) = self.link.engine.replication.role.link() else { return };
        let (mut is_needed, mut may_warn) = (true, true);
        loop {
            if is_needed || link.has_flag(flag::ACK_FAILED) {
                link.set_flag(flag::ACK_FAILED, false);
                let result = self.offer_ack_socket(&link).await;
                is_needed = result.is_err();
                match result {
                    Ok(OfferResult::Unsupported) => return,
                    Ok(OfferResult::UnknownLink) => {
                        tracing::warn!("The primary does not know the node id of this link. Connecting again.");
                        return link.kill();
                    }
                    Err(error) if may_warn => tracing::warn!(
                        "This replica cannot be current without a second connection to its primary: {error}"
                    ),
                    Ok(OfferResult::Accepted) | Err(_) => {}
                }
                may_warn = false;
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn offer_ack_socket(&self, link: &ClientHandle) -> Result<OfferResult, LinkError> {
        let Some((mut offer, commands)) = Offer::start(&self.link.engine.replica_info()) else {
            return Ok(OfferResult::Unsupported);
        };
        let mut socket = self.connect().await?;
        socket.send(&commands).await?;
        loop {
            match offer.handle_line(&self.read_line(&mut socket).await?)? {
                None => {}
                Some(OfferResult::Accepted) => break,
                Some(refusal) => return Ok(refusal),
            }
        }
        let (socket, _) = socket.take_over().map_err(LinkError::Socket)?;
        link.send_request(|requests| requests.ack_socket = Some(socket));
        Ok(OfferResult::Accepted)
    }
}
