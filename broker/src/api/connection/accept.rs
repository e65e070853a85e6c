//! Accepts connections, up to `max.connections` and `max.connections.per.ip`.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Connection;
use super::login::Login;
use crate::api::dispatch::RequestResources;
use crate::api::network::ResponseQueue;
use crate::api::network::listener::{BoundListener, Listener};
use crate::api::network::session::{ConnectionId, Session};
use crate::api::replica_set::admit_connection;
use crate::config::SecurityProtocol;
use crate::security::authentication::ListenerSecurity;
use crate::state::BrokerState;

/// How long to wait when the process has no descriptor left for a new connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections to the internal listener. They are counted apart, so that other clients cannot lock the process out.
const INTERNAL_CONNECTIONS_MAX: usize = 256;

/// A bound listener with its security settings.
#[derive(Clone)]
pub(crate) struct SecuredListener {
    pub(crate) bound: BoundListener,
    pub(crate) security: Arc<ListenerSecurity>,
    /// Whether it is the listener for this process's own connectors and console.
    pub(crate) is_internal: bool,
}

/// Accepts connections on all `listeners` until `stop`. Each connection is a task of `connections`.
pub(crate) fn serve(
    listeners: Vec<SecuredListener>,
    broker: &Arc<BrokerState>,
    resources: &Arc<RequestResources>,
    connections: &TaskTracker,
    stop: &CancellationToken,
) {
    let limits = Arc::new(ConnectionLimits::default());
    for SecuredListener { bound: BoundListener { listener, sockets }, security, is_internal } in listeners {
        for socket in sockets {
            let accept = Accept {
                broker: Arc::clone(broker),
                resources: Arc::clone(resources),
                listener: Arc::clone(&listener),
                security: Arc::clone(&security),
                is_internal,
                limits: if is_internal { Arc::default() } else { Arc::clone(&limits) },
                connections: connections.clone(),
                stop: stop.clone(),
                began: Instant::now(),
            };
            connections.spawn(accept.run(socket));
        }
    }
}

struct Accept {
    broker: Arc<BrokerState>,
    resources: Arc<RequestResources>,
    listener: Arc<Listener>,
    security: Arc<ListenerSecurity>,
    is_internal: bool,
    limits: Arc<ConnectionLimits>,
    connections: TaskTracker,
    stop: CancellationToken,
    began: Instant,
}

impl Accept {
    async fn run(self, socket: Arc<TcpListener>) {
        loop {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                () = self.stop.cancelled() => return,
            };
            match accepted {
                Ok((stream, peer)) => self.admit(stream, peer),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn admit(&self, stream: TcpStream, peer: SocketAddr) {
        let settings = self.broker.settings.in_force();
        let config = settings.config();
        let maxima = match self.is_internal {
            true => (INTERNAL_CONNECTIONS_MAX, INTERNAL_CONNECTIONS_MAX),
            false => (self.broker.limits.connections(&settings), config.connections_per_address_max),
        };
        let Some(place) = ConnectionLimits::admit(&self.limits, peer.ip(), maxima) else {
            self.broker.metrics.connections_refused.add(1);
            if self.resources.accounts.connection_refusals.is_due() {
                let derived = if maxima.0 < config.connections_max { ", derived from memory.budget.bytes" } else { "" };
                tracing::warn!(
                    %peer,
                    "refusing a connection: max.connections or max.connections.per.ip has been reached (max.connections is {}{derived})",
                    maxima.0
                );
            }
            return;
        };
        // Answers are small and waited for.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%peer, %error, "the connection closed immediately after it was accepted");
            return;
        }
        let delay =
            if self.is_internal { Some(Duration::ZERO) } else { self.broker.quotas.admit_connection(peer.ip()) };
        let Some(delay) = delay else {
            self.broker.metrics.connections_refused.add(1);
            if self.resources.accounts.connection_refusals.is_due() {
                tracing::warn!(%peer, "refusing a connection: its address exceeds its connection_creation_rate quota");
            }
            return;
        };
        let (broker, resources) = (Arc::clone(&self.broker), Arc::clone(&self.resources));
        let (id, listener) = (ConnectionId::next(), Arc::clone(&self.listener));
        let session = Session::anonymous(id, listener, peer);
        let (stop, metrics) = (self.stop.clone(), Arc::clone(&broker.metrics));
        let (security, began) = (Arc::clone(&self.security), self.began);
        // Boxed, so that an established connection does not keep the memory of its login.
        let established = Box::pin(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if let Some(cluster) = &broker.cluster
                && !admit_connection(&broker, cluster, began).await
            {
                return None;
            }
            if security.protocol != SecurityProtocol::Plaintext {
                return Box::pin(Login { broker, resources, session }.run(&security, stream)).await;
            }
            let queue =
                ResponseQueue::new(stream, None, Arc::clone(&broker.metrics), id, resources.accounts.backlog.clone());
            Some(Connection::new(broker, resources, session, Arc::new(queue), None))
        });
        metrics.connections_opened.add(1);
        self.connections.spawn(async move {
            if let Some(Some(connection)) = stop.run_until_cancelled(established).await {
                connection.run(stop).await;
            }
            metrics.connections_closed.add(1);
            drop(place);
        });
    }
}

/// Counts connections, in all and by address.
#[derive(Default)]
struct ConnectionLimits {
    counts: Mutex<(usize, HashMap<IpAddr, usize>)>,
}

/// A connection's place among those allowed; given back when dropped.
struct Place {
    limits: Arc<ConnectionLimits>,
    address: IpAddr,
}

impl ConnectionLimits {
    /// A place for a connection from an address, unless there are as many as there may be: in all, and from there.
    fn admit(this: &Arc<Self>, address: IpAddr, (connections_max, per_address_max): (usize, usize)) -> Option<Place> {
        let mut counts = this.counts.lock();
        let (all, by_address) = &mut *counts;
        let of_address = by_address.get(&address).copied().unwrap_or(0);
        if *all >= connections_max || of_address >= per_address_max {
            return None;
        }
        *all += 1;
        by_address.insert(address, of_address + 1);
        Some(Place { limits: Arc::clone(this), address })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut counts = self.limits.counts.lock();
        counts.0 -= 1;
        if let Some(count) = counts.1.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.1.remove(&self.address);
            }
        }
    }
}
