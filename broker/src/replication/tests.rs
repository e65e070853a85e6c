//! Tests of the peer protocol over loopback sockets.

mod connections;
mod copying;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::*;

const LONG: Duration = Duration::from_secs(60);
const CLUSTER: &str = "cluster";
const SECRET: &[u8] = b"secret";
/// The node that listens.
const SERVER: i32 = 1;

fn peer(node_id: i32) -> PeerId {
    PeerId { node_id, directory_id: Uuid::from_u128(node_id as u128) }
}

/// Responds with the caller's node id, the request's kind and its body. It never responds to `wait`.
#[derive(Default)]
struct Service {
    tls: Option<Arc<ServerConfig>>,
    leader: Option<Arc<Leader>>,
}

impl PeerService for Service {
    fn credentials(&self) -> Option<Credentials> {
        Some(Credentials::new(CLUSTER, SECRET, Some(peer(SERVER))))
    }

    fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.tls.clone()
    }

    fn respond(&self, caller: Option<PeerId>, kind: RequestKind, request: Bytes) -> Response<'_> {
        Box::pin(async move {
            if request == "wait" {
                std::future::pending::<()>().await;
            }
            let caller = caller.map(|caller| caller.node_id);
            Some([format!("{caller:?} {kind:?} ").as_bytes(), &request].concat().into())
        })
    }

    fn leader(&self) -> Option<Arc<Leader>> {
        self.leader.clone()
    }
}

impl Service {
    /// Listens until the handle is dropped. Returns the endpoint for node 2.
    async fn start(self) -> (Endpoint, AbortOnDropHandle<()>) {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let credentials = Credentials::new(CLUSTER, SECRET, Some(peer(2)));
        let task = AbortOnDropHandle::new(tokio::spawn(serve(socket, Arc::new(self))));
        (Endpoint { node_id: SERVER, address, credentials, tls: None }, task)
    }
}
