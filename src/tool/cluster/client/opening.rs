//! Opens the connections of a [`Client`](super::Client).

use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

use tokio::net::TcpStream;

use super::split_address;
use crate::base::open_files;
use crate::net::client::{ClientError, Connection, Dialer, block_on};
use crate::tool::cluster::Credentials;
use crate::tool::error::ToolError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects and logs in. `timeout` applies to each read and write.
pub(super) fn open(address: &str, credentials: &Credentials, timeout: Duration) -> Result<Connection, ToolError> {
    let (failed, tls) = (|error| ToolError::of_fault(address, error), credentials.connector()?);
    let socket = open_socket(address, timeout.min(CONNECT_TIMEOUT)).map_err(failed)?;
    if open_files::is_protected(socket.as_raw_fd()) {
        return Err(ToolError::connection(address, &io::Error::from_raw_os_error(libc::EMFILE)));
    }
    if credentials.forbids_loopback && socket.local_addr().ok().is_none_or(|own| own.ip().to_canonical().is_loopback())
    {
        return Err(format!("{address} can be reached only from its own machine").into());
    }
    let opened = block_on(async {
        let stream = Dialer { tls, timeout, ..Dialer::default() }.start_tls(split_address(address).0, socket).await;
        let mut connection = Connection::new(stream.map_err(ClientError::not_connected)?, timeout);
        if let Some(password) = credentials.password() {
            connection.log_in(credentials.user.as_deref().map(str::as_bytes), password.as_bytes()).await?;
        }
        Ok(connection)
    });
    opened.map_err(failed)
}

pub fn accepts_connections(address: &str) -> bool {
    open_socket(address, CONNECT_TIMEOUT).is_ok()
}

fn open_socket(address: &str, timeout: Duration) -> Result<TcpStream, ClientError> {
    let (host, port) = split_address(address);
    let port = port.parse().map_err(|_| io::Error::other("the address must be HOST:PORT"));
    let opening = async { Dialer { timeout, ..Dialer::default() }.open_socket(host, port?).await };
    block_on(async { opening.await.map_err(ClientError::not_connected) })
}
