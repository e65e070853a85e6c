//! Checks that the outbox keeps its published rows, because a recovery and the backups rely on that.
//!
//! The publication sends no deletes, and the statistics cannot distinguish the service's deletes from pruning. So it looks up
//! each second's new rows, and every few seconds a sample of earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use pillion_trace_context::clock::now_ms;
use tokio::time::{Instant, sleep_until};

use crate::catalog::Catalog;
use crate::handle::Connector;
use crate::postgres::profile::MONITOR;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Control, ControlError, ask};
use crate::preflight;
use crate::progress::anchor::Witness;
use crate::setup::notes::DatabaseNote;
use crate::source::stored::{Chronology, parse_snapshot, widen};
use crate::status::{Lineage, PublishedRow};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(4);
const TABLES_INTERVAL: Duration = Duration::from_secs(60);
/// The id may have no index, so the pause after a lookup is this many times as long as the lookup.
const PAUSE_FACTOR: u32 = 20;
const SAMPLE_ROWS_MAX: usize = 256;

pub(super) struct RowWatch {
    connector: Arc<Connector>,
    /// The SQL name of the outbox table, by the name of each of its members.
    tables: BTreeMap<String, String>,
    sample: Vec<PublishedRow>,
    /// The snapshot in which the sample was last complete. No row can vanish while it stays the same.
    sampled_snapshot: String,
    next_check: Instant,
    next_sample: Instant,
    next_tables: Instant,
    has_witnesses: bool,
    has_stored_note: bool,
}

impl RowWatch {
    pub(super) fn new(connector: &Arc<Connector>) -> Self {
        // A failover may have lost the rows of the previous session.
        connector.status.table_restore().take_rows();
        let now = Instant::now();
        Self {
            connector: Arc::clone(connector),
            tables: BTreeMap::new(),
            sample: Vec::new(),
            sampled_snapshot: String::new(),
            next_check: now,
            next_sample: now,
            next_tables: now,
            has_witnesses: false,
            has_stored_note: false,
        }
    }

    /// Takes the current tables, checks that a recovery can read and order them, and asks for a check of the rows.
    pub(super) async fn update_tables(&mut self, control: &Control, catalog: &Catalog) -> Result<(), ControlError> {
        let restore = self.connector.status.table_restore();
        if !restore.is_enabled() {
            return Ok(());
        }
        restore.request_check();
        self.tables.clear();
        for table in &catalog.tables {
            self.tables.extend(table.members.iter().map(|member| (member.name.to_string(), table.name().quoted())));
        }
        if Instant::now() >= self.next_tables {
            let mut is_fit = preflight::unreadable(control.client(), catalog).await?.is_empty()
                && super::recovery::obstacle(control, catalog).await?.is_none();
            for table in &catalog.tables {
                let chronology = Chronology::read(control.client(), table.name(), &self.connector.router).await?;
                is_fit &= chronology.has_exact_order(catalog.tables.len());
            }
            restore.set_unfit(!is_fit);
            self.next_tables = Instant::now() + TABLES_INTERVAL;
        }
        Ok(())
    }

    pub(super) async fn until_due(&self) {
        let restore = self.connector.status.table_restore();
        if !restore.is_enabled() || self.has_stored_note {
            return std::future::pending().await;
        }
        sleep_until(self.next_check).await;
        restore.until_check_is_due().await;
    }

    /// Records it if an event has no row. After an error, such as a migration's lock, the rows are checked with the sample.
    pub(super) async fn check(&mut self, control: &Control) {
        let connector = Arc::clone(&self.connector);
        let progress = connector.status.progress();
        let is_known = || progress.anchor().has_events_without_rows();
        let started = Instant::now();
        let mut new = connector.status.table_restore().take_rows();
        // The service may have deleted rows before this session. A witness counts once the server is known to have had it.
        if !self.has_witnesses && matches!(connector.status.lineage().get(), Lineage::Intact(_)) {
            self.has_witnesses = true;
            for (table, Witness { id, xid, time_ms }) in progress.anchor().current.witnesses {
                let published = UNIX_EPOCH + Duration::from_millis(time_ms.unsigned_abs());
                new.push(PublishedRow { table: table.into(), id, xid, published });
            }
        }
        if !is_known() && self.lacks_row(control, &new).await.unwrap_or(false) {
            progress.row_deleted();
        }
        if !new.is_empty() || started.elapsed() * PAUSE_FACTOR > INTERVAL_MIN {
            self.next_check = started + INTERVAL_MIN.max(started.elapsed() * PAUSE_FACTOR);
        }
        self.add_to_sample(new);
        if is_known() {
            let note = DatabaseNote::EventsWithoutRows;
            if matches!(note.load(control, &connector).await, Ok(0)) {
                note.store(control, &connector, now_ms()).await;
                tracing::info!(
                    "the service emits logical messages or deletes outbox rows, so a recovery now waits for a person, and any backups now keep a copy of the slot"
                );
            }
            self.has_stored_note = true;
        }
    }

    async fn lacks_row(&mut self, control: &Control, new: &[PublishedRow]) -> Result<bool, ControlError> {
        // Pruning deletes no row within its retention after the publication.
        let age_max = self.connector.outbox_retention.map_or(Duration::MAX, |retention| retention / 2);
        let is_young = |row: &PublishedRow| row.published.elapsed().unwrap_or_default() < age_max;
        self.sample.retain(is_young);
        if new.is_empty() && self.sample.is_empty() {
            return Ok(false);
        }
        let snapshot: String =
            control.client().query_one("select pg_current_snapshot()::text", &[]).await?.try_get(0)?;
        let (_, next_xid) = parse_snapshot(&snapshot)?;
        let is_sample_due = Instant::now() >= self.next_sample && snapshot != self.sampled_snapshot;
        let earlier = if is_sample_due { &self.sample[..] } else { &[] };
        let mut ids = BTreeMap::<_, BTreeSet<_>>::new();
        for row in new.iter().chain(earlier).filter(|row| is_young(row) && is_visible(row.xid, &snapshot, next_xid)) {
            if let Some(table) = self.tables.get(&*row.table) {
                ids.entry(table).or_default().insert(literal(&row.id));
            }
        }
        let id = identifier(&self.connector.router.event_id);
        for (table, ids) in ids {
            let count = ids.len();
            let list = Vec::from_iter(ids).join(", ");
            let query =
                format!("{MONITOR} SELECT FROM {table} WHERE {id} IN ({list}) HAVING count(DISTINCT {id}) < {count}");
            if !ask(control.client(), &query).await?.is_empty() {
                return Ok(true);
            }
        }
        if is_sample_due {
            self.next_sample = Instant::now() + SAMPLE_INTERVAL;
            self.sampled_snapshot = snapshot;
        }
        Ok(false)
    }

    /// A full sample changes by one row at a time, so it reaches back for minutes even in a busy outbox.
    fn add_to_sample(&mut self, new: Vec<PublishedRow>) {
        if !new.is_empty() && self.sample.len() == SAMPLE_ROWS_MAX {
            self.sample.swap_remove(rand::random_range(0..SAMPLE_ROWS_MAX));
        }
        let room = SAMPLE_ROWS_MAX - self.sample.len();
        self.sample.extend(new.into_iter().rev().take(room));
    }
}

/// A commit is streamed a moment before it becomes visible, or much earlier if it waits for a synchronous standby.
fn is_visible(xid: u32, snapshot: &str, next_xid: u64) -> bool {
    let precedes_snapshot = xid.wrapping_sub(next_xid as u32).cast_signed() < 0;
    let mut running = snapshot.rsplit(':').next().unwrap_or_default().split(',');
    precedes_snapshot && !running.any(|it| it.parse() == Ok(widen(xid, next_xid)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_expected_only_once_its_transaction_is_visible() {
        let visible = Vec::from_iter((9..16).filter(|xid| is_visible(*xid, "10:14:10,12", 14)));
        assert_eq!(visible, [9, 11, 13]);
        assert!(is_visible(u32::MAX, "4294967300:4294967300:", 4_294_967_300));
    }
}
