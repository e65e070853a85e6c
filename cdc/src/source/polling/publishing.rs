//! A window's rows, said as one transaction.

use bytes::Bytes;

use super::look::Look;
use super::poller::{Poller, Published, Stopped};
use super::window::Window;
use super::{INTEGER_TYPES, sequence_column};
use crate::memory;
use crate::postgres::ask;
use crate::postgres::pgoutput::{Cell, Message};
use crate::postgres::quoting::{identifier, literal};
use crate::source::ReplicationEvent;
use crate::source::stored::{Table, TransactionIds, limit_row, mark_withheld};

/// The buffer for a smaller row is not worth a new connection.
const LARGE_ROW_BYTES: usize = 256 << 10;

impl Poller {
    /// Says a window's rows as one transaction; nothing at all if it has none.
    ///
    /// Of rows that an earlier session has published, some may have been deleted since. So the last one is looked for by
    /// its id, and as many empty rows as were published stand in for those up to it: the connector counts them and
    /// looks no further. If it is gone itself, so are those before it, which are older, and all that is left is new.
    pub(crate) async fn publish(
        &mut self,
        window: &Window,
        look: &Look,
        mut published: Option<Published>,
    ) -> Result<(), Stopped> {
        let ids = self.ids_of(window, look);
        let condition = window.condition(&ids);
        let mut skip_until = match &published {
            Some(Published { last_id: Some(id), .. }) => self.holder(look, &condition, id).await?,
            _ => None,
        };
        let mut is_open = false;
        for (index, table) in look.tables.iter().enumerate().skip(skip_until.unwrap_or(0)) {
            let query = table.select(&condition, &self.order(table, &ids), self.options.row_bytes_max);
            let mut rows = table.rows(self.control.client(), &query).await?;
            while let Some(mut row) = rows.next().await? {
                mark_withheld(&mut row);
                let mut stand_ins = 0;
                if let Some(earlier) = &published {
                    let is_last = earlier.last_id.is_some() && self.id_of(table, &row) == earlier.last_id.as_ref();
                    if skip_until == Some(index) && !is_last {
                        continue;
                    }
                    // Rows without an id are all there again, and counted.
                    stand_ins = if earlier.last_id.is_some() { earlier.rows - u64::from(is_last) } else { 0 };
                    (skip_until, published) = (None, None);
                }
                if !is_open {
                    is_open = true;
                    self.open(window, look).await?;
                }
                for _ in 0..stand_ins {
                    let stand_in = Message::Insert { relation_id: table.relation.id, row: Vec::new() };
                    self.say(ReplicationEvent::Message(stand_in), 0).await?;
                }
                self.row(table, row).await?;
            }
        }
        if is_open {
            let (commit_lsn, end_lsn) = (window.position(), window.end());
            let commit = Message::Commit { commit_lsn, end_lsn, commit_time_micros: look.time_micros };
            self.say(ReplicationEvent::Message(commit), 0).await?;
        }
        Ok(())
    }

    /// The transaction begins, behind which window it is, and before what its tables look like if that is news.
    async fn open(&mut self, window: &Window, look: &Look) -> Result<(), Stopped> {
        self.say(ReplicationEvent::Snapshot(Some(window.to_text())), 0).await?;
        let begin =
            Message::Begin { commit_lsn: window.position(), commit_time_micros: look.time_micros, transaction_id: 0 };
        self.say(ReplicationEvent::Message(begin), 0).await?;
        if !self.described.iter().eq(look.tables.iter().map(|table| &table.relation)) {
            for table in &look.tables {
                self.say(ReplicationEvent::Message(Message::Relation(table.relation.clone())), 0).await?;
            }
            self.described = look.tables.iter().map(|table| table.relation.clone()).collect();
        }
        Ok(())
    }

    async fn row(&mut self, table: &Table, mut row: Vec<Cell>) -> Result<(), Stopped> {
        let bytes = limit_row(&mut row, self.options.row_bytes_max);
        let loan = memory::borrow_for_row(bytes).await;
        self.say(ReplicationEvent::Message(Message::Insert { relation_id: table.relation.id, row }), bytes).await?;
        if let Some(loan) = loan {
            self.has_large_buffer |= bytes > LARGE_ROW_BYTES;
            self.say(ReplicationEvent::Loan(loan), 0).await?;
        }
        Ok(())
    }

    fn id_of<'r>(&self, table: &Table, row: &'r [Cell]) -> Option<&'r Bytes> {
        match row.get(table.column(&self.options.event_id)?) {
            Some(Cell::Text(id)) => Some(id),
            _ => None,
        }
    }

    /// Which of the tables has the row with this id in the window.
    pub(super) async fn holder(&self, look: &Look, condition: &str, id: &Bytes) -> Result<Option<usize>, Stopped> {
        let id = literal(&String::from_utf8_lossy(id));
        for (index, table) in look.tables.iter().enumerate() {
            let column = identifier(&self.options.event_id);
            let query = format!("SELECT 1 FROM {} WHERE {condition} AND format('%s', {column}) = {id}", table.quoted());
            if !ask(self.control.client(), &query).await?.is_empty() {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// What a window's rows are ordered by. Random ids say nothing about time; transaction ids are given out in the
    /// order of first writes, which is that of commits where transactions do not overlap.
    fn order(&self, table: &Table, ids: &TransactionIds) -> String {
        if let Some(column) = &self.options.column {
            return identifier(column);
        }
        let id = table.column(&self.options.event_id);
        let is_integer = |index: usize| INTEGER_TYPES.contains(&table.relation.columns[index].type_id);
        if id.is_some_and(is_integer) {
            return identifier(&self.options.event_id);
        }
        sequence_column(&table.catalog).map_or_else(|| ids.value(), identifier)
    }
}
