//! Runs the reads of many databases, so that a server that hangs delays only its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use pillion_cdc::PostgresUrl;
use tokio::sync::Semaphore;

/// Each read takes one of the server's connections, which its services need too.
const READS_PER_SERVER: usize = 4;
/// The reads of all servers, whose responses take memory.
const READS_MAX: usize = 16;

/// A server's host and port.
pub(super) type Server = (String, u16);

pub(super) fn server_of(database: &PostgresUrl) -> Server {
    (database.host(), database.port())
}

/// Returns the results as they arrive. Each server's reads begin in the given order.
pub(super) fn read_all<F: Future>(reads: Vec<(Server, F)>) -> impl Stream<Item = F::Output> + Unpin {
    let turns = Arc::new(Semaphore::new(READS_MAX));
    let mut by_server: BTreeMap<Server, Vec<_>> = BTreeMap::new();
    for (server, read) in reads {
        let turns = Arc::clone(&turns);
        by_server.entry(server).or_default().push(async move {
            let _turn = turns.acquire().await;
            read.await
        });
    }
    stream::select_all(by_server.into_values().map(|reads| stream::iter(reads).buffer_unordered(READS_PER_SERVER)))
}
