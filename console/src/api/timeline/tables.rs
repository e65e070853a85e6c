//! Collects the rows and the failures of the tables that a timeline reads. The result does not depend on the order in
//! which the databases respond.

use std::collections::BTreeMap;

use super::servers::Server;
use super::{Event, Timeline};

/// The rows of one table that are shown without a record, and of all tables.
pub(super) const ROWS_MAX: usize = 50;
const ALL_ROWS_MAX: usize = 150;
/// The tables that one note names.
const NAMES_MAX: usize = 3;

/// A table that is read.
#[derive(Debug, Clone)]
pub(super) struct Table {
    /// Its place among the tables. The rows of earlier ones take precedence.
    pub(super) number: usize,
    /// Its name in a note.
    pub(super) name: String,
    pub(super) server: Server,
}

/// It never holds more than [`ALL_ROWS_MAX`] rows.
#[derive(Default)]
pub(super) struct Tables {
    rows: BTreeMap<usize, Rows>,
    /// The names of the tables that could not be read, by server and reason.
    failures: BTreeMap<(Server, String), BTreeMap<usize, String>>,
}

struct Rows {
    name: String,
    events: Vec<Event>,
    is_cut: bool,
}

impl Tables {
    /// `is_cut` means that the table has further rows.
    pub(super) fn add(&mut self, table: Table, events: Vec<Event>, is_cut: bool) {
        self.rows.insert(table.number, Rows { name: table.name, events, is_cut });
        let mut room = ALL_ROWS_MAX;
        for rows in self.rows.values_mut() {
            let shown = rows.events.len().min(ROWS_MAX).min(room);
            rows.is_cut |= shown < rows.events.len();
            rows.events.truncate(shown);
            rows.events.shrink_to_fit();
            room -= shown;
        }
    }

    pub(super) fn add_failure(&mut self, table: Table, reason: String) {
        self.failures.entry((table.server, reason)).or_default().insert(table.number, table.name);
    }

    pub(super) fn finish(self, timeline: &mut Timeline) {
        for ((_, reason), names) in self.failures {
            timeline.note(&format!("Could not read {}: {reason}.", list(names.into_values().collect())));
        }
        let mut without_room = Vec::new();
        for Rows { name, events, is_cut } in self.rows.into_values() {
            if is_cut && events.is_empty() {
                without_room.push(name);
            } else if is_cut {
                timeline.note(&format!("Only {} rows of {name} are shown.", events.len()));
            }
            timeline.events.extend(events);
        }
        if !without_room.is_empty() {
            timeline.note(&format!("There are too many rows to show those of {}.", list(without_room)));
        }
    }
}

fn list(mut names: Vec<String>) -> String {
    let others = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    let last = if others > 0 { format!("{others} more") } else { names.pop().unwrap_or_default() };
    if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(number: usize, port: u16) -> Table {
        Table { number, name: format!("t{number}"), server: ("db".to_owned(), port) }
    }

    #[test]
    fn the_same_rows_are_shown_in_whatever_order_the_tables_are_read() {
        for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [3, 0, 4, 2, 1]] {
            let mut tables = Tables::default();
            for number in order {
                let row = || Event { source: number.to_string(), ..Event::default() };
                tables.add(table(number, 1), std::iter::repeat_with(row).take(40).collect(), false);
            }
            let mut timeline = Timeline::default();
            tables.finish(&mut timeline);
            let count = |source| timeline.events.iter().filter(|event| event.source == source).count();
            assert_eq!(["0", "1", "2", "3", "4"].map(count), [40, 40, 40, 30, 0]);
            assert_eq!(
                timeline.notes,
                ["Only 30 rows of t3 are shown.", "There are too many rows to show those of t4."]
            );
        }
    }

    #[test]
    fn a_server_that_fails_has_one_note_however_many_tables_it_has() {
        let mut tables = Tables::default();
        for number in (0..30).rev() {
            tables.add_failure(table(number, if number < 28 { 1 } else { 2 }), "it is down".to_owned());
        }
        let mut timeline = Timeline::default();
        tables.finish(&mut timeline);
        assert_eq!(
            timeline.notes,
            ["Could not read t0, t1, t2 and 25 more: it is down.", "Could not read t28 and t29: it is down."]
        );
    }
}
