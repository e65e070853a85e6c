//! The tables that connectors capture. Totals by connector cover all of them; only the first have series of their own.

use pillion_cdc::{StaleState, TableOperation, TableStatus};

use super::{SERIES_BYTES, declared};
use crate::exposition::Exposition;
use crate::watched::{Watched, WatchedConnector};

/// The most tables with series of their own, over all connectors.
const TABLES_MAX: usize = 500;
/// The number of series of a table.
const TABLE_SERIES: usize = TableOperation::ALL.len() + 2;
const STALE_STATES: [StaleState; 3] = [StaleState::Resynchronizing, StaleState::Reported, StaleState::LeftOut];

/// The sums over one connector's tables.
#[derive(Default)]
struct Totals {
    tables: u64,
    without_series: u64,
    unfinished_snapshots: u64,
    snapshot_rows: u64,
    /// In the order of [`STALE_STATES`].
    stale: [u64; STALE_STATES.len()],
}

/// Writes the metrics, with series for the tables that fit into `bytes`, and returns the bytes that those take.
pub(super) fn write(exposition: &mut Exposition, watched: &Watched, bytes: usize) -> usize {
    let connectors = watched.connectors();
    if connectors.is_empty() {
        return 0;
    }
    let (mut totals, mut listed, mut used) = (Vec::new(), Vec::new(), 0);
    for WatchedConnector { name, handle } in connectors.iter().filter(|one| one.config.capture.is_enabled()) {
        let status = &handle.status;
        let mut sums = Totals::default();
        for table in status.tables() {
            sums.tables += 1;
            sums.unfinished_snapshots += u64::from(table.snapshot.is_unfinished());
            sums.snapshot_rows += table.snapshot.rows_read;
            for (state, count) in STALE_STATES.iter().zip(&mut sums.stale) {
                *count += u64::from(table.stale.as_ref().is_some_and(|stale| stale.state == *state));
            }
            let label = table.table.to_string();
            // Escaping may double a table's name.
            let after = used + TABLE_SERIES * (2 * SERIES_BYTES + name.len() + 2 * label.len());
            if listed.len() < TABLES_MAX && after <= bytes && watched.may_see_table(&table) {
                used = after;
                listed.push((name.as_str(), label, table));
            } else {
                sums.without_series += 1;
            }
        }
        totals.push((name.as_str(), sums));
    }
    write_totals(exposition, &totals);
    write_tables(exposition, &listed);
    used
}

fn write_totals(exposition: &mut Exposition, totals: &[(&str, Totals)]) {
    let mut each = |metric, value: fn(&Totals) -> u64| {
        let mut family = exposition.family(metric);
        for (connector, sums) in totals {
            family.series(&[("connector", connector)], value(sums));
        }
    };
    each(declared::CONNECTOR_TABLES, |sums| sums.tables);
    each(declared::CONNECTOR_TABLES_WITHOUT_SERIES, |sums| sums.without_series);
    each(declared::CONNECTOR_UNFINISHED_SNAPSHOTS, |sums| sums.unfinished_snapshots);
    each(declared::CONNECTOR_SNAPSHOT_ROWS, |sums| sums.snapshot_rows);
    let mut stale = exposition.family(declared::CONNECTOR_STALE_TABLES);
    for (connector, sums) in totals {
        for (state, count) in STALE_STATES.iter().zip(sums.stale) {
            stale.series(&[("connector", connector), ("state", state.name())], count);
        }
    }
}

fn write_tables(exposition: &mut Exposition, tables: &[(&str, String, TableStatus)]) {
    let mut changes = exposition.family(declared::TABLE_CHANGES_TOTAL);
    for (connector, name, table) in tables {
        for operation in TableOperation::ALL {
            let labels = [("connector", *connector), ("table", name), ("operation", operation.name())];
            changes.series(&labels, table.count(*operation));
        }
    }
    let mut each = |metric, value: fn(&TableStatus) -> Option<u64>| {
        let mut family = exposition.family(metric);
        for (connector, name, table) in tables.iter().filter(|(.., table)| table.snapshot.is_unfinished()) {
            if let Some(value) = value(table) {
                family.series(&[("connector", connector), ("table", name)], value);
            }
        }
    };
    each(declared::TABLE_SNAPSHOT_ROWS, |table| Some(table.snapshot.rows_read));
    each(declared::TABLE_SNAPSHOT_ESTIMATED_ROWS, |table| table.snapshot.rows_estimated);
}
