//! Reads a page of the events in a service's table, with a keyset cursor.
//!
//! A page costs the same wherever it is in the table. The searched columns have no index, so a search reads the table in
//! windows of a bounded size. If its time is up, it returns a short page whose cursor continues it.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant};

use serde::Deserialize;
use thiserror::Error;

use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::literal;

/// The most rows that one statement of a search reads.
const WINDOW_ROWS: usize = 20_000;
/// No further statement is started after this time.
const SEARCH_TIME: Duration = Duration::from_secs(2);
const CURSOR_BYTES_MAX: usize = 120;

/// A position in a list: the values of up to three sort columns, as text.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Cursor([String; 3]);

/// A text that is not a [`Cursor`].
#[derive(Debug, Error)]
#[error("the position in the list is invalid; start again from the first page")]
pub struct InvalidCursor;

/// A page, as it is requested.
#[derive(Debug, Clone)]
pub struct PageRequest {
    /// An event's whole key, id or type. An empty text selects all events.
    pub search: String,
    /// The end of the previous page.
    pub after: Option<Cursor>,
    /// The most events. It is at least 1.
    pub limit: usize,
}

/// A page of a list.
#[derive(Debug)]
pub struct Page<T> {
    /// The events, each with its position.
    pub events: Vec<(Cursor, T)>,
    /// The position after which the next page begins, or `None` at the end of the list.
    pub resume: Option<Cursor>,
}

/// A row that a statement has returned.
#[derive(Deserialize)]
pub(crate) struct Found<T> {
    cursor: Cursor,
    /// `None` if it only marks the end of its window.
    event: Option<T>,
    ends_window: bool,
}

/// Collects a page from one or more statements.
pub(crate) struct Pager<T> {
    limit: usize,
    window_rows: usize,
    deadline: Instant,
    /// Its `resume` is the last position that has been read.
    page: Page<T>,
}

impl Cursor {
    /// The values as SQL literals.
    pub(crate) fn literals(&self) -> [String; 3] {
        self.0.each_ref().map(|value| literal(value))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.join(","))
    }
}

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b",.:+- ".contains(&byte));
        if !is_plain || text.len() > CURSOR_BYTES_MAX {
            return Err(InvalidCursor);
        }
        Vec::from_iter(text.split(',').map(str::to_owned)).try_into().map(Self).map_err(|_| InvalidCursor)
    }
}

impl<T> Pager<T> {
    pub(crate) fn new(request: &PageRequest) -> Self {
        Self {
            limit: request.limit,
            window_rows: if request.search.is_empty() { request.limit + 1 } else { WINDOW_ROWS },
            deadline: Instant::now() + SEARCH_TIME,
            page: Page { events: Vec::new(), resume: request.after.clone() },
        }
    }

    /// The position after which the next statement reads.
    pub(crate) fn after(&self) -> Option<&Cursor> {
        self.page.resume.as_ref()
    }

    /// The most rows that the next statement reads.
    pub(crate) fn window_rows(&self) -> usize {
        self.window_rows
    }

    /// Statements that return a JSON array of [`Found`]. `rows` is a query for the next rows in their order, without a limit.
    /// For one of them, `e`, `cursor` is a list of three values, `is_match` a condition, and `fields` a select list.
    pub(crate) fn statements(&self, rows: &str, cursor: &str, is_match: &str, fields: &str) -> String {
        let (window_rows, found_max) = (self.window_rows, self.limit + 1);
        let position = format!("'cursor', ARRAY[{cursor}]::text[]");
        // A second pass finds the window's end. In a large table of waiting events, that is faster than numbering the rows.
        format!(
            "{LOOKUP} SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
             SELECT to_json(ARRAY(
                SELECT json_build_object({position}, 'ends_window', false, 'event', (SELECT to_json(fields.*) FROM (SELECT {fields}) fields))
                FROM ({rows} LIMIT {window_rows}) e WHERE {is_match}
                UNION ALL
                SELECT json_build_object({position}, 'ends_window', true) FROM ({rows} OFFSET {window_rows} - 1 LIMIT 1) e
                LIMIT {found_max}))"
        )
    }

    /// Adds a statement's rows, and returns whether the page is complete. An event that is not shown leaves no trace in
    /// the page, so that a search does not reveal it.
    pub(crate) fn add(&mut self, rows: Vec<Found<T>>, is_shown: impl Fn(&T) -> bool, now: Instant) -> bool {
        let has_more = rows.len() > self.limit || rows.last().is_some_and(|row| row.ends_window);
        for Found { cursor, event, .. } in rows {
            if let Some(event) = event.filter(&is_shown) {
                if self.page.events.len() == self.limit {
                    return true;
                }
                self.page.events.push((cursor.clone(), event));
            }
            self.page.resume = Some(cursor);
        }
        if !has_more {
            self.page.resume = None;
        }
        !has_more || now >= self.deadline
    }

    pub(crate) fn into_page(self) -> Page<T> {
        self.page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(number: u32) -> Cursor {
        format!("{number},,").parse().unwrap()
    }

    fn pager() -> Pager<u32> {
        Pager::new(&PageRequest { search: "key".to_owned(), after: None, limit: 2 })
    }

    fn matches(numbers: &[u32]) -> Vec<Found<u32>> {
        let found = |&number: &u32| Found { cursor: cursor(number), event: Some(number), ends_window: false };
        numbers.iter().map(found).collect()
    }

    fn window_end(number: u32) -> Vec<Found<u32>> {
        vec![Found { cursor: cursor(number), event: None, ends_window: true }]
    }

    fn outcome(pager: Pager<u32>) -> (Vec<u32>, Option<Cursor>) {
        let page = pager.into_page();
        (page.events.into_iter().map(|(_, event)| event).collect(), page.resume)
    }

    #[test]
    fn a_full_page_has_a_cursor_only_if_another_event_follows() {
        for (numbers, resume) in [(&[1, 2][..], None), (&[1, 2, 3], Some(cursor(2)))] {
            let mut pager = pager();
            assert!(pager.add(matches(numbers), |_| true, Instant::now()));
            assert_eq!(outcome(pager), (vec![1, 2], resume));
        }
    }

    #[test]
    fn a_search_continues_in_further_windows_until_its_time_is_up() {
        let now = Instant::now();
        let mut pager = pager();
        assert!(!pager.add(window_end(100), |_| true, now));
        assert_eq!(pager.after(), Some(&cursor(100)));
        assert!(pager.add(window_end(200), |_| true, Instant::now() + SEARCH_TIME));
        assert_eq!(outcome(pager), (vec![], Some(cursor(200))));
    }

    #[test]
    fn hidden_events_leave_no_trace() {
        let now = Instant::now();
        let mut pager = pager();
        assert!(!pager.add(matches(&[1, 2, 3]), |_| false, now));
        assert!(pager.add(matches(&[4]), |_| false, now));
        assert_eq!(outcome(pager), (vec![], None));
    }

    #[test]
    fn only_three_plain_values_are_a_cursor() {
        let text = "2027-01-08T15:00:00.5+00:00,-7,0a-1b";
        assert_eq!(text.parse::<Cursor>().unwrap().to_string(), text);
        for text in ["", "1,2", "1,2,3,4", "1',2,3", &format!("{},,", "1".repeat(200))] {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
    }
}
