//! The dead letter of a change. It has the form of an outbox row's, with `op`, `key`, `before` and `after` in place of `row`.
//!
//! Invariant: it shows no more of a row than the change's records would have shown.

use super::change::{Change, Image};
use super::layout::Layout;
use super::records::write_key;
use super::transaction::Transaction;
use crate::postgres::pgoutput::Cell;
use crate::router::{ChangePoison, OutboxEvent};

impl Layout {
    /// The record on `topic` that takes the place of a change's records, with `on.error=dead-letter`.
    pub(crate) fn dead_letter(
        &self,
        topic: &str,
        source: &str,
        reason: &str,
        change: &Change<'_>,
        transaction: &Transaction,
    ) -> OutboxEvent {
        let [before, after] = change.rows.images();
        let is_shown = |index: &usize| self.columns[*index].is_published && !self.columns[*index].is_hidden;
        let published: Vec<usize> = (0..self.columns.len()).filter(is_shown).collect();
        let cells = |row: Image<'_>, indexes: &[usize]| -> Vec<(&str, Cell)> {
            let sent = indexes.iter().map(|index| (&self.columns[*index], row.cell(*index)));
            let sent = sent.filter(|(_, cell)| **cell != Cell::Unchanged && !(row.is_key_only && **cell == Cell::Null));
            sent.map(|(column, cell)| (column.name.as_str(), column.masked(cell))).collect()
        };
        let keyed = after.or(before).filter(|_| self.has_key());
        let before = before.filter(|_| self.options.flatten.is_enabled || !self.value_edits.hides("before"));
        let sections = [("key", keyed, &self.key), ("before", before, &published), ("after", after, &published)];
        let sections = sections.into_iter().filter_map(|(name, row, indexes)| Some((name, cells(row?, indexes))));
        let poison = ChangePoison {
            source,
            reason,
            table: &self.name.to_string(),
            commit_lsn: transaction.commit_lsn,
            ordinal: change.ordinal,
            commit_time_ms: transaction.commit_time_ms(),
            operation: change.rows.operation(),
            sections: sections.collect(),
            id: transaction.id_header(&"id".into(), change.ordinal, change.number).value,
            key: keyed.and_then(|row| write_key(self, &self.templates.plain_key, row).ok()),
        };
        let mut letter = poison.dead_letter(topic);
        letter.headers.splice(..0, transaction.context.headers.iter().cloned());
        OutboxEvent { trace: transaction.trace(), ..letter }
    }
}
