//! Whether the transaction ids in the progress record still say which rows are published, and where polling resumes.
//!
//! They stop saying so when rows get new ids (a table rewrite, a dump and restore) or when ids are assigned a second time
//! (a failover that lost commits, a restored backup). Polling then stops, unless the operator has chosen what to assume.

use super::Resumed;
use super::look::{Found, Look, too_many};
use super::poller::{Poller, Published, Stopped, refused};
use super::window::{AHEAD_MAX, Digest, Origin, Seen, Window, WindowError};
use crate::catalog::rewrites_query;
use crate::postgres::quoting::{array, identifier};
use crate::postgres::{Lsn, ask};
use crate::source::stored::TransactionIds;
use crate::source::{ReplicationError, ReplicationEvent};

const FIX: &str = "so it is unknown which rows are published. Run `pillion recover`, which publishes those that the topics lack. (A start with --adopt-slot or adopt.slot=true skips the uncertain rows, and one with --accept-timeline or accept.timeline=true publishes the whole table again.)";

/// Why the progress record cannot be trusted.
#[derive(Debug, thiserror::Error)]
enum Doubt {
    /// With the transactions that did it.
    #[error(
        "the outbox table was rewritten (ALTER TABLE, REPACK CONCURRENTLY, pg_repack), which gave its rows a new transaction id"
    )]
    Rewritten(Vec<u64>),
    #[error("the outbox table or its polling.transaction.column was dropped, replaced or restored from a dump")]
    Replaced,
    #[error(
        "the server lacks the rows that were published last: a failover lost commits, a backup was restored, or they were deleted"
    )]
    History,
}

impl Poller {
    /// Returns what earlier sessions have seen, the next window's lowest number, and the tables' OIDs. A window that was
    /// published in part is completed first.
    pub(super) async fn resume(&mut self, resumed: Resumed) -> Result<(Seen, u64, Vec<u32>), Stopped> {
        let look = self.look_with(None).await?;
        let (window, end) = match &resumed.state {
            Some(text) => {
                let window = stored_window(text)?;
                let end = resumed.end.max(window.end()).as_u64();
                (self.reconcile(window, resumed.clone(), &look).await?, end)
            }
            None if resumed.end > Lsn::ZERO => return Err(refused(WindowError.to_string())),
            None => {
                if !self.options.publish_existing {
                    self.options.status.progress().polling_assumed_published(look.next.cast_signed());
                }
                (self.begin(&look).await?, look.next)
            }
        };
        // Stored at once, so that whatever is committed from here on is published, whatever happens to this process.
        let (text, mut end) = (Some(window.to_text()), end.max(window.end().as_u64()));
        if text != resumed.state {
            self.until_flushed().await?;
            end += 1;
            self.say(ReplicationEvent::Snapshot(text), 0).await?;
            self.say(ReplicationEvent::KeepAlive { wal_end: Lsn::new(end), is_urgent: true }, 0).await?;
            self.options.status.set_baseline(Lsn::new(end));
        } else {
            self.options.status.set_baseline(Lsn::ZERO);
        }
        self.end_look().await?;
        Ok((window.after, end, self.origin(&look).tables))
    }

    /// Fails where [`resume`](Self::resume) would stop, and publishes nothing.
    pub(super) async fn check_resume(&mut self, resumed: &Resumed) -> Result<(), Stopped> {
        let look = self.look_with(None).await?;
        match &resumed.state {
            Some(text) => {
                let window = stored_window(text)?;
                let Some(doubt) = self.doubt(&window, resumed, &look).await? else { return Ok(()) };
                self.assume(&doubt, &window, &look).await.map(drop)
            }
            None if resumed.end > Lsn::ZERO => Err(refused(WindowError.to_string())),
            None => self.begin(&look).await.map(drop),
        }
    }

    /// The very first start: a window of the rows that count as published.
    async fn begin(&self, look: &Look) -> Result<Window, Stopped> {
        let (has_rows, present) = self.present(look).await?;
        let options = &self.options;
        let is_chosen = options.choices.adopt_slot || options.choices.accept_timeline;
        if has_rows && options.publish_existing && options.has_predecessor && !is_chosen {
            return Err(refused("another database has published under this slot.name, and this one may be its restored dump, whose rows snapshot=initial would publish again. If it is, run `pillion recover`. If it is not, start once with --accept-timeline (accept.timeline=true), or give it its own slot.name".to_owned()));
        }
        // A first start looks like one whose progress topic was deleted.
        if has_rows && !options.publish_existing && !options.choices.adopt_slot {
            return Err(refused("the outbox has rows, but no progress record shows whether they are published. If it was renamed or moved into a section, set its former slot.name. If the connector has run before, run `pillion recover`. Otherwise start with snapshot=initial to publish them, or start once with --adopt-slot (adopt.slot=true) to skip them".to_owned()));
        }
        if has_rows && !options.publish_existing {
            let cause = "the outbox had rows but no progress record, and they were skipped";
            options.status.progress().polling_accepted_doubt(cause.to_owned());
        }
        let seen = if options.publish_existing { Seen::default() } else { present };
        self.window(look.next, Seen::default(), seen, look).await
    }

    /// Returns the stored window, completed and described for this server, or one that the operator's choice puts in its
    /// place. The number stays, so the result counts as complete whenever it is stored.
    async fn reconcile(&mut self, window: Window, resumed: Resumed, look: &Look) -> Result<Window, Stopped> {
        let Some(doubt) = self.doubt(&window, &resumed, look).await? else {
            if resumed.end <= window.position() {
                let published = (resumed.commit == window.position())
                    .then_some(Published { rows: resumed.ordinal, last_id: resumed.last_event_id });
                self.publish(&window, look, published).await?;
            }
            if let Some(origin) = &window.origin {
                self.report_added_tables(&origin.tables, &window.after.condition(&self.ids_of(&window, look)), look)
                    .await?;
            }
            return self.redescribe(window, look).await;
        };
        let seen = self.assume(&doubt, &window, look).await?;
        let rest = if seen.is_nothing() {
            "every row in the table will be published"
        } else {
            self.options.status.progress().polling_assumed_published(look.next.cast_signed());
            "uncertain rows count as published"
        };
        tracing::warn!("{doubt}: {rest}");
        self.window(window.number, Seen::default(), seen, look).await
    }

    /// Which rows count as published in spite of `doubt`; an error unless the tables or the operator decide it.
    async fn assume(&self, doubt: &Doubt, window: &Window, look: &Look) -> Result<Seen, Stopped> {
        if matches!(doubt, Doubt::History) && look.is_standby {
            let reason = "the standby has not replayed the rows that were published last";
            return Err(Stopped::Error(ReplicationError::Lost(reason.into())));
        }
        let choices = self.options.choices;
        let seen = match doubt {
            Doubt::History if self.can_start_over(window, look).await? => return Ok(Seen::default()),
            Doubt::Rewritten(ids) if choices.adopt_slot && window.after.horizon <= look.next => {
                let seen = self.translate(&window.after, &self.ids_of(window, look), look).await?;
                Seen { ahead: seen.ahead.into_iter().chain(ids.iter().copied()).collect(), ..seen }
            }
            _ if choices.adopt_slot => self.present(look).await?.1,
            _ if choices.accept_timeline => Seen::default(),
            _ => return Err(refused(format!("{doubt}, {FIX}"))),
        };
        self.options.status.progress().polling_accepted_doubt(format!("before transaction {}, {doubt}", look.next));
        Ok(seen)
    }

    async fn doubt(&self, window: &Window, resumed: &Resumed, look: &Look) -> Result<Option<Doubt>, Stopped> {
        if window.after.is_nothing() {
            return Ok(None);
        }
        let origin = window.origin.clone().unwrap_or_else(|| self.origin(look));
        if let Some(doubt) = self.table_doubt(&origin, &window.after, look).await? {
            return Ok(Some(doubt));
        }
        if window.after.horizon > look.next {
            return Ok(Some(Doubt::History));
        }
        let ids = self.ids_of(window, look);
        let condition = window.condition(&ids);
        let digest = self.digest(&condition, &ids, look).await?;
        // Looked for among all seen rows: a row filter may leave a window without an event.
        let lacks_last_event = match &resumed.last_event_id {
            Some(id) => self.holder(look, &window.after.condition(&ids), id).await?.is_none(),
            None => false,
        };
        let is_doubtful = match &window.origin {
            // A server that has the last window has every commit before it.
            Some(origin) if origin.timeline != self.timeline => digest.rows == 0 || digest != origin.digest,
            // Deleting cannot put other rows into a window.
            Some(origin) => {
                let has_other_rows = digest.rows >= origin.digest.rows && digest != origin.digest;
                lacks_last_event && has_other_rows && origin.tables == self.origin(look).tables
            }
            // Format 1. Rows are pruned oldest first, so the last event should be there if any published row is.
            None => {
                lacks_last_event
                    && (self.options.choices.accept_timeline
                        || self.has_rows(&window.after.condition(&ids), look).await?)
            }
        };
        Ok(is_doubtful.then_some(Doubt::History))
    }

    /// Whether no row in the tables can be a published one, so that reading them all repeats nothing.
    async fn can_start_over(&self, window: &Window, look: &Look) -> Result<bool, Stopped> {
        Ok(!self.has_rows(&window.after.condition(&self.ids_of(window, look)), look).await?)
    }

    /// The window with this server's origin, and its ids as the current `polling.transaction.column` gives them.
    async fn redescribe(&self, window: Window, look: &Look) -> Result<Window, Stopped> {
        let current = self.origin(look);
        if window.origin.as_ref().is_some_and(|origin| *origin == Origin { digest: origin.digest, ..current }) {
            return Ok(window);
        }
        let ids = self.ids_of(&window, look);
        let (before, after) =
            (self.translate(&window.before, &ids, look).await?, self.translate(&window.after, &ids, look).await?);
        self.window(window.number, before, after, look).await
    }

    /// `seen`, which goes by `ids`, by the current ids. They differ for a row written under a savepoint: the column has the
    /// transaction's id, and `xmin` the subtransaction's.
    async fn translate(&self, seen: &Seen, ids: &TransactionIds, look: &Look) -> Result<Seen, Stopped> {
        let (current, mut seen) = (self.ids(look), seen.clone());
        let condition = format!("{} AND {}", seen.condition(ids), current.at_least(seen.horizon));
        for table in look.tables.iter().filter(|_| current != *ids) {
            let query = format!(
                "SELECT DISTINCT {} FROM {} WHERE {condition} LIMIT {AHEAD_MAX}",
                current.value(),
                table.quoted()
            );
            seen.ahead.extend(
                ask(self.control.client(), &query).await?.iter().filter_map(|row| row.get(0)?.parse::<u64>().ok()),
            );
        }
        if seen.ahead.len() >= AHEAD_MAX { Err(too_many(look)) } else { Ok(seen) }
    }

    /// Stops a running poller if one of `tables` was replaced, or rows were rewritten.
    pub(super) async fn check_tables(&self, tables: &[u32], seen: &Seen, look: &Look) -> Result<(), Stopped> {
        let origin = Origin { tables: tables.to_vec(), ..self.origin(look) };
        match self.table_doubt(&origin, seen, look).await? {
            Some(doubt) => Err(refused(format!("{doubt}, {FIX}"))),
            None => self.report_added_tables(tables, &seen.condition(&self.ids(look)), look).await,
        }
    }

    /// Reports a gap if a table that is not among the `known` ones has rows that no poll will read. The SQL condition
    /// `passed` selects the rows of the transactions that earlier polls have covered.
    async fn report_added_tables(&self, known: &[u32], passed: &str, look: &Look) -> Result<(), Stopped> {
        for table in &look.tables {
            if table.catalog.members.iter().any(|member| known.contains(&member.oid)) {
                continue;
            }
            let query = format!("SELECT FROM {} WHERE {passed} LIMIT 1", table.quoted());
            if !ask(self.control.client(), &query).await?.is_empty() {
                let cause = format!("{} already had rows when it was added to the connector", table.catalog.name());
                self.options.status.progress().added_table_had_rows(cause);
            }
        }
        Ok(())
    }

    /// Stops an interrupted snapshot whose remaining rows cannot be found any more.
    pub(crate) async fn check_snapshot(&self, window: &Window, look: &Look) -> Result<(), Stopped> {
        let origin = window.origin.clone().unwrap_or_else(|| self.origin(look));
        match self.table_doubt(&origin, &window.after, look).await? {
            Some(doubt) if !self.options.choices.adopt_slot => Err(refused(format!(
                "{doubt}, so the interrupted snapshot cannot find its remaining rows. Start once with --adopt-slot (adopt.slot=true) to continue without them, then publish them with `pillion outbox audit --repair --since TIME`"
            ))),
            Some(doubt) => {
                let cause = format!("{doubt}, so the initial snapshot is incomplete");
                self.options.status.progress().snapshot_lost_position(cause, look.next.cast_signed());
                Ok(())
            }
            None => self.report_updated_rows(window, origin.digest.rows, look).await,
        }
    }

    /// An update takes a row out of a snapshot's window, and the stream does not publish it either.
    async fn report_updated_rows(&self, window: &Window, original_rows: u64, look: &Look) -> Result<(), Stopped> {
        let ids = self.ids_of(window, look);
        if self.digest(&window.condition(&ids), &ids, look).await?.rows >= original_rows {
            return Ok(());
        }
        let query = format!(
            "SELECT sum(pg_stat_get_tuples_deleted(oid)) > 0 AND sum(pg_stat_get_tuples_updated(oid)) = 0
             FROM unnest('{}'::oid[]) oid",
            array(look.tables.iter().flat_map(|table| table.catalog.leaves()).map(|leaf| leaf.oid))
        );
        let were_deleted = ask(self.control.client(), &query).await?.first().and_then(|row| row.get(0)) == Some("t");
        if !were_deleted {
            let cause = "rows were updated while the initial snapshot was interrupted, so it may have missed them";
            self.options.status.progress().snapshot_missed_rows(cause.to_owned());
        }
        Ok(())
    }

    async fn table_doubt(&self, origin: &Origin, seen: &Seen, look: &Look) -> Result<Option<Doubt>, Stopped> {
        if seen.is_nothing() {
            return Ok(None);
        }
        if is_replaced(origin, look) {
            return Ok(Some(Doubt::Replaced));
        }
        let rewrites = self.rewrites(seen, &TransactionIds::new(origin.column.as_deref(), look.next), look).await?;
        Ok((!rewrites.is_empty()).then_some(Doubt::Rewritten(rewrites)))
    }

    /// The transactions not in `seen` that rewrote a table and whose id its rows now have.
    async fn rewrites(&self, seen: &Seen, ids: &TransactionIds, look: &Look) -> Result<Vec<u64>, Stopped> {
        let members = look.tables.iter().flat_map(|table| table.catalog.leaves()).map(|leaf| leaf.oid);
        let query = format!(
            "SELECT DISTINCT {} FROM ({}) changes",
            TransactionIds::Xmin { next: look.next }.value(),
            rewrites_query(&format!("'{}'", array(members)))
        );
        let rows = ask(self.control.client(), &query).await?;
        let mut rewrites = Vec::new();
        for id in rows.iter().filter_map(|row| row.get(0)?.parse::<u64>().ok()).filter(|id| !seen.contains(*id)) {
            if self.has_rows(&format!("{} AND {}", ids.at_least(id), ids.below(id + 1)), look).await? {
                rewrites.push(id);
            }
        }
        Ok(rewrites)
    }

    /// A window that `look` has read, with its origin.
    pub(crate) async fn window(&self, number: u64, before: Seen, after: Seen, look: &Look) -> Result<Window, Stopped> {
        let (window, ids) = (Window { number, before, after, origin: None }, self.ids(look));
        let digest = self.digest(&window.condition(&ids), &ids, look).await?;
        Ok(Window { origin: Some(Origin { digest, ..self.origin(look) }), ..window })
    }

    async fn digest(&self, condition: &str, ids: &TransactionIds, look: &Look) -> Result<Digest, Stopped> {
        let mut digest = Digest::default();
        for table in &look.tables {
            let column = |name: &str| {
                table.catalog.attribute(name).map_or_else(|| "NULL::text".to_owned(), |_| identifier(name))
            };
            // The stored size stands for the payload, which is then not read.
            let query = format!(
                "SELECT count(*), coalesce(sum(hashtextextended(concat({}, ' ', pg_column_size({})), {}) & 281474976710655), 0)
                     % 9223372036854775807 FROM {} WHERE {condition}",
                column(&self.options.event_id),
                column(&self.options.event_payload),
                ids.value(),
                table.quoted()
            );
            for row in ask(self.control.client(), &query).await? {
                let number = |index: usize| row.get(index).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
                digest = Digest { rows: digest.rows + number(0), hash: digest.hash.wrapping_add(number(1)) };
            }
        }
        Ok(digest)
    }

    async fn has_rows(&self, condition: &str, look: &Look) -> Result<bool, Stopped> {
        for table in &look.tables {
            let query = format!("SELECT FROM {} WHERE {condition} LIMIT 1", table.quoted());
            if !ask(self.control.client(), &query).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the tables have rows, and a [`Seen`] that covers them all.
    pub(super) async fn present(&self, look: &Look) -> Result<(bool, Seen), Stopped> {
        match self.find(&Seen::default(), look).await? {
            Found::Rows(has_rows, seen) => Ok((has_rows, seen)),
            Found::TooMany => Err(too_many(look)),
        }
    }
}

fn stored_window(text: &str) -> Result<Window, Stopped> {
    if text == crate::progress::RECOVERING {
        return Err(refused("a recovery is unfinished. Run `pillion recover` again".to_owned()));
    }
    Window::parse(text).map_err(|error| refused(error.to_string()))
}

/// Whether a table of `origin` is gone and a new one has come, or its transaction column is gone. Adding tables to the
/// list, or removing some, is no replacement.
fn is_replaced(origin: &Origin, look: &Look) -> bool {
    let is_gone =
        |oid: &u32| look.tables.iter().flat_map(|table| &table.catalog.members).all(|member| member.oid != *oid);
    let has_new = look.tables.iter().any(|table| !origin.tables.contains(&table.relation.id));
    let lacks = |column: &String| look.tables.iter().any(|table| table.catalog.attribute(column).is_none());
    origin.database != look.database
        || (has_new && origin.tables.iter().any(is_gone))
        || origin.column.as_ref().is_some_and(lacks)
}
