//! Runs the reads of many databases, so that a server that hangs delays only its own.

use std::collections::BTreeMap;

use futures_util::{Stream, StreamExt, stream};
use pillion_cdc::PostgresUrl;

/// Each read takes one of the server's connections, which its services need too.
const READS_PER_SERVER: usize = 4;

/// A server's host and port.
pub(super) type Server = (String, u16);

pub(super) fn server_of(database: &PostgresUrl) -> Server {
    (database.host(), database.port())
}

/// Returns the results as they arrive. Each server's reads begin in the given order.
pub(super) fn read_all<F: Future>(reads: Vec<(Server, F)>) -> impl Stream<Item = F::Output> + Unpin {
    let mut by_server: BTreeMap<Server, Vec<F>> = BTreeMap::new();
    for (server, read) in reads {
        by_server.entry(server).or_default().push(read);
    }
    stream::select_all(by_server.into_values().map(|reads| stream::iter(reads).buffer_unordered(READS_PER_SERVER)))
}
