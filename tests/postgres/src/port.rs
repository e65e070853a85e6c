//! A port for a server that starts later, or again.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// A port on the loopback that is bound and not listened on. While this lives Linux gives it to nobody who asks for any
/// port, and refuses connections to it, until a server that sets `SO_REUSEADDR` listens there.
#[derive(Debug)]
pub struct HeldPort {
    _socket: TcpSocket,
    address: SocketAddr,
}

impl HeldPort {
    /// Holds any port.
    ///
    /// # Errors
    /// When none is to be had.
    pub fn any() -> io::Result<HeldPort> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(HeldPort { address: socket.local_addr()?, _socket: socket })
    }

    /// Which one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}
