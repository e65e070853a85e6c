//! A listener: its sockets, and the address its clients are told.

#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rustix::net::sockopt;
use tokio::net::{TcpListener, lookup_host};

use crate::config::ListenerConfig;
use crate::config::cluster::PEER_LISTENER;

/// A name and the address that metadata gives for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) advertised_host: String,
    pub(crate) advertised_port: u16,
    /// Where it is bound.
    pub(crate) bound: SocketAddr,
}

/// A bound listener. Its sockets stay bound until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct BoundListener {
    pub(crate) listener: Arc<Listener>,
    pub(crate) sockets: Vec<Arc<TcpListener>>,
}

impl BoundListener {
    /// Binds every address of the listener's host, all at one port.
    ///
    /// # Errors
    /// What the operating system answers.
    pub(crate) async fn bind(config: &ListenerConfig, send_buffer_bytes: Option<usize>) -> io::Result<Self> {
        let mut addresses: Vec<SocketAddr> = lookup_host(&config.bind).await?.collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        addresses.dedup();
        let mut sockets: Vec<TcpListener> = Vec::new();
        for mut address in addresses {
            // localhost may be both 127.0.0.1 and ::1; the port that the first one got is the listener's.
            if let Some(first) = sockets.first() {
                address.set_port(first.local_addr()?.port());
            }
            match TcpListener::bind(address).await {
                Ok(socket) => sockets.push(socket),
                // A machine without IPv6 still resolves localhost to ::1.
                Err(error) if !sockets.is_empty() && error.kind() == io::ErrorKind::AddrNotAvailable => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(bytes) = send_buffer_bytes {
            // Accepted sockets inherit it.
            sockets.iter().try_for_each(|socket| sockopt::set_socket_send_buffer_size(socket, bytes))?;
        }
        let Some(first) = sockets.first() else { return Err(io::ErrorKind::AddrNotAvailable.into()) };
        let bound = first.local_addr()?;
        let (advertised_host, advertised_port) = advertised(config, bound);
        let listener = Listener { name: config.name.clone(), advertised_host, advertised_port, bound };
        Ok(Self { listener: Arc::new(listener), sockets: sockets.into_iter().map(Arc::new).collect() })
    }
}

/// The host and port that clients are told: what the operator said, else what is bound, never a wildcard.
fn advertised(config: &ListenerConfig, bound: SocketAddr) -> (String, u16) {
    let told = config.advertised.as_deref().unwrap_or(&config.bind);
    let (host, port) = pillion_settings::address::split(told).unwrap_or((told, 0));
    let port = if config.advertised.is_some() && port != 0 { port } else { bound.port() };
    let host = unbracket(host);
    if !host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return (host, port);
    }
    let host = hostname();
    let fix = match config.name == PEER_LISTENER {
        true => "set cluster.advertised.listener".to_owned(),
        false => format!("use NAME://{}=HOST", config.bind),
    };
    tracing::warn!(
        listener = config.name,
        advertised = host,
        "the listener is bound to all interfaces, so it advertises this machine's host name. To advertise another host, {fix}"
    );
    (host, port)
}

fn unbracket(host: &str) -> String {
    host.trim_start_matches('[').trim_end_matches(']').to_owned()
}

fn hostname() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "localhost".to_owned() } else { name }
}
