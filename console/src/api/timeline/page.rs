//! Keeps the newest matches before a cursor, in whatever order a search finds them.

use std::collections::BTreeMap;

use super::{Event, Place};

/// The share groups' letters that a full page can still take, at least.
const LETTERS_MIN: usize = 10;

/// The records of one page. While it is open, every omitted match precedes every kept one.
pub(super) struct Page {
    limit: usize,
    before: Option<Place>,
    events: BTreeMap<Place, Event>,
    omitted: u64,
    is_closed: bool,
    lacks_letters: bool,
}

impl Page {
    pub(super) fn new(limit: usize, before: Option<Place>) -> Self {
        Self { limit, before, events: BTreeMap::new(), omitted: 0, is_closed: false, lacks_letters: false }
    }

    pub(super) fn add(&mut self, event: Event) {
        if self.is_closed {
            return self.add_letter(event);
        }
        let place = event.order();
        if self.before.as_ref().is_none_or(|before| place < *before) {
            self.events.insert(place, event);
        }
        if self.events.len() > self.limit {
            self.events.pop_first();
            self.omitted += 1;
        }
    }

    /// From now on, the added events are share groups' dead letters of the kept records, and displace none of those.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &Event> {
        self.events.values()
    }

    /// The number of older matches.
    pub(super) fn omitted(&self) -> u64 {
        self.omitted
    }

    /// The cursor for the older matches, if there are any. It must be read before the page is closed.
    pub(super) fn resume(&self) -> Option<Place> {
        self.events.keys().next().filter(|_| self.omitted > 0).cloned()
    }

    pub(super) fn lacks_letters(&self) -> bool {
        self.lacks_letters
    }

    pub(super) fn into_events(self) -> Vec<Event> {
        self.events.into_values().collect()
    }

    /// A letter with a key was copied from its record, so it is a match by itself, on the page of its own time.
    fn add_letter(&mut self, letter: Event) {
        if letter.key.is_some() {
            return;
        }
        if self.events.len() < self.limit + (self.limit / 4).max(LETTERS_MIN) {
            self.events.insert(letter.order(), letter);
        } else {
            self.lacks_letters = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_have_each_match_once_whatever_its_time_and_the_order_of_the_search() {
        let event = |number: i64| Event {
            timestamp_ms: Some(number % 3),
            source: format!("topic-{}", number % 2),
            offset: Some(number),
            ..Event::default()
        };
        let mut offsets = Vec::new();
        let mut before = None;
        for omitted in [13, 6, 0] {
            let mut page = Page::new(7, before);
            (0..20).for_each(|number| page.add(event(number * 7 % 20)));
            assert_eq!(page.omitted(), omitted);
            before = page.resume();
            offsets.extend(page.into_events().into_iter().filter_map(|event| event.offset));
        }
        offsets.sort_unstable();
        assert_eq!((offsets, before), (Vec::from_iter(0..20), None));
    }
}
