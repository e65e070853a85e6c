//! The state of the transaction whose changes are being published.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::change::{Change, Rows};
use super::layout::Layout;
use crate::postgres::Lsn;
use crate::router::Header;
use crate::router::context::{Context, ContextError};

/// A committed transaction. Its size depends on the number of captured tables, not on the number of changes.
#[derive(Debug, Clone)]
pub(crate) struct Transaction {
    pub(super) xid: u32,
    pub(super) begin_lsn: Lsn,
    pub(super) commit_lsn: Lsn,
    pub(super) commit_time_micros: i64,
    /// The start of `source.sequence`, up to the change's own position.
    sequence_start: String,
    /// The start of the header `id`, up to the ordinal.
    id_start: String,
    pub(super) origin: Option<(String, Lsn)>,
    pub(super) context: Context,
    /// The events so far, in all and (only for transaction metadata) by table.
    pub(super) event_count: i64,
    pub(super) table_counts: BTreeMap<Arc<str>, i64>,
}

impl Transaction {
    /// `previous_commit_end` is the end of the previous transaction's commit record, if it is known.
    pub(crate) fn new(
        xid: u32,
        begin_lsn: Lsn,
        commit_lsn: Lsn,
        commit_time_micros: i64,
        previous_commit_end: Option<Lsn>,
    ) -> Transaction {
        Transaction {
            xid,
            begin_lsn,
            commit_lsn,
            commit_time_micros,
            sequence_start: match previous_commit_end {
                Some(end) => ["[\"", itoa::Buffer::new().format(end.as_u64()), "\",\""].concat(),
                None => "[null,\"".to_owned(),
            },
            id_start: format!("{commit_lsn}:"),
            origin: None,
            context: Context::default(),
            event_count: 0,
            table_counts: BTreeMap::new(),
        }
    }

    /// Notes the replication origin that the transaction came from, and its position there.
    pub(crate) fn set_origin(&mut self, name: String, lsn: Lsn) {
        self.origin = Some((name, lsn));
    }

    /// Applies a message with [`CONTEXT_PREFIX`](super::CONTEXT_PREFIX) to the later changes. An error is only to be logged.
    pub(crate) fn set_context(&mut self, content: &[u8]) -> Result<(), ContextError> {
        self.context.replace(content)
    }

    pub(crate) fn trace(&self) -> Option<pillion_trace_context::TraceContext> {
        self.context.trace.clone()
    }

    /// Whether no event has been counted.
    pub(crate) fn is_empty(&self) -> bool {
        self.event_count == 0
    }

    /// Counts the events of a change whose records were published, in this session or an earlier one.
    pub(crate) fn count(&mut self, layout: &Layout, change: &Change<'_>) {
        let events = if matches!(change.rows, Rows::Read(_)) { 0 } else { layout.events(change.rows).count() as i64 };
        self.event_count += events;
        if events > 0 && layout.options.has_transaction_metadata() {
            *self.table_counts.entry(Arc::clone(&layout.collection)).or_default() += events;
        }
    }

    /// Debezium's transaction id, whose second half is the position of the record that carries it.
    pub(super) fn id_at(&self, lsn: Lsn) -> String {
        [itoa::Buffer::new().format(self.xid), ":", itoa::Buffer::new().format(lsn.as_u64())].concat()
    }

    /// `source.sequence`: a JSON array of the previous commit's position and the change's.
    pub(super) fn sequence(&self, lsn: Lsn) -> String {
        [&self.sequence_start, itoa::Buffer::new().format(lsn.as_u64()), "\"]"].concat()
    }

    /// The header `id`, which no other record has: `commit LSN:ordinal:number`.
    pub(super) fn id_header(&self, name: &Arc<str>, ordinal: u64, number: u32) -> Header {
        let (mut ordinal_text, mut number_text) = (itoa::Buffer::new(), itoa::Buffer::new());
        let id = [&self.id_start, ordinal_text.format(ordinal), ":", number_text.format(number)];
        Header { key: Arc::clone(name), value: Some(Bytes::from(id.concat())) }
    }

    pub(super) fn commit_time_ms(&self) -> i64 {
        self.commit_time_micros.div_euclid(1000)
    }
}
