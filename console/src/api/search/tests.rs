use std::ops::Range;

use super::cursor::Cursor;
use super::lane::{Direction, Lane};
use super::merge::Merge;
use super::pass::{Kind, Pass, Sighting};
use super::rendering::{Rendering, Row};
use super::skipped::Skipped;

const DIRECTIONS: [Direction; 2] = [Direction::OldestFirst, Direction::NewestFirst];

/// The records of each partition.
struct Topic(Vec<Vec<Sighting>>);

impl Topic {
    /// Deals records with these timestamps to the partitions in turn.
    fn round_robin(partitions: usize, timestamps: impl IntoIterator<Item = i64>) -> Self {
        let mut logs = vec![Vec::new(); partitions];
        for (number, timestamp) in timestamps.into_iter().enumerate() {
            let offset = (number / partitions) as i64;
            let record = Sighting { offsets: offset..offset + 1, timestamp, bytes: 100, kind: Kind::Match };
            logs[number % partitions].push(record);
        }
        Self(logs)
    }

    fn change(mut self, change: impl FnMut(&mut Sighting)) -> Self {
        self.0.iter_mut().flatten().for_each(change);
        self
    }

    /// Runs a pass for at most `fetches` responses, each of which has 1 MiB or one record.
    fn run(&self, pass: &mut impl Pass, fetches: usize) {
        for _ in 0..fetches {
            let wanted = pass.wanted();
            if wanted.is_empty() {
                return;
            }
            let mut room: usize = 1 << 20;
            for (partition, offsets) in wanted {
                self.respond(pass, partition, &offsets, &mut room);
            }
        }
        pass.wanted();
    }

    fn respond(&self, pass: &mut impl Pass, partition: i32, wanted: &Range<i64>, room: &mut usize) {
        let log = &self.0[partition as usize];
        let first = log.partition_point(|record| record.offsets.start < wanted.start);
        for record in log[first..].iter().take_while(|record| record.offsets.start < wanted.end) {
            if *room == 0 || pass.visit(partition, record.clone(), || "0123456789".to_owned()).is_break() {
                *room = room.saturating_sub(record.bytes);
                return;
            }
            *room = room.saturating_sub(record.bytes);
        }
        pass.reach(partition, wanted.end);
    }

    fn merge(&self, direction: Direction, resume: Option<&Cursor>, limit: usize) -> Merge {
        let lane = |(partition, log): (i32, &Vec<Sighting>)| {
            let end = log.last().map_or(0, |record| record.offsets.end);
            let place = resume.and_then(|cursor| cursor.get(partition));
            let unread = match direction {
                Direction::OldestFirst => place.map_or(0, |place| place.offset)..end,
                Direction::NewestFirst => 0..place.map_or(end, |place| place.offset),
            };
            Lane::new(partition, direction, unread, place.and_then(|place| place.time))
        };
        Merge::new((0..).zip(&self.0).map(lane).collect(), limit)
    }

    /// The partitions and offsets of all pages, when at most `fitting` rows of each fit into the memory.
    fn search(&self, direction: Direction, limit: usize, fitting: usize) -> Vec<(i32, i64)> {
        let mut listed = Vec::new();
        let mut resume = None;
        for _ in 0..10_000 {
            let mut merge = self.merge(direction, resume.as_ref(), limit);
            self.run(&mut merge, usize::MAX);
            merge.truncate(merge.page().len().min(fitting));
            listed.extend(merge.page().iter().map(|entry| (entry.partition, entry.offsets.start)));
            let Some(cursor) = merge.cursor() else { return listed };
            resume = Cursor::parse(&cursor.to_string());
        }
        panic!("the search does not end");
    }

    fn timestamps(&self, listed: &[(i32, i64)]) -> Vec<i64> {
        listed.iter().map(|(partition, offset)| self.0[*partition as usize][*offset as usize].timestamp).collect()
    }

    /// Asserts that the search lists each match once, and each partition in the order of its offsets.
    fn assert_complete(&self, limit: usize, fitting: usize) {
        for direction in DIRECTIONS {
            let mut listed = self.search(direction, limit, fitting);
            if direction == Direction::NewestFirst {
                listed.reverse();
            }
            listed.sort_by_key(|(partition, _)| *partition);
            let matches = (0..).zip(&self.0).flat_map(|(partition, log)| {
                let matches = log.iter().filter(|record| record.kind != Kind::Mismatch);
                matches.map(move |record| (partition, record.offsets.start))
            });
            assert!(listed.into_iter().eq(matches), "{direction:?} with a limit of {limit}");
        }
    }
}

#[test]
fn partitions_are_merged_in_the_order_of_time() {
    for (partitions, limit) in [(1, 50), (3, 1), (3, 50), (7, 200), (200, 50)] {
        let topic = Topic::round_robin(partitions, 0..900);
        assert!(topic.timestamps(&topic.search(Direction::OldestFirst, limit, limit)).into_iter().eq(0..900));
        assert!(topic.timestamps(&topic.search(Direction::NewestFirst, limit, limit)).into_iter().eq((0..900).rev()));
    }
}

#[test]
fn rare_matches_stay_in_order_when_the_effort_ends_a_page() {
    let topic = Topic::round_robin(3, 0..300_000).change(|record| {
        record.kind = if record.timestamp % 9_973 == 0 { Kind::Match } else { Kind::Mismatch };
    });
    let expected = (0..31).map(|number| number * 9_973);
    assert!(topic.timestamps(&topic.search(Direction::OldestFirst, 50, 50)).into_iter().eq(expected.clone()));
    assert!(topic.timestamps(&topic.search(Direction::NewestFirst, 50, 50)).into_iter().eq(expected.rev()));
}

#[test]
fn no_order_of_timestamps_loses_or_repeats_a_record() {
    let orders: [fn(i64) -> i64; 5] =
        [|_| 5, |number| -number, |number| number * 37 % 101, |number| number % 2 * i64::MAX, |_| i64::MIN];
    for order in orders {
        for (limit, fitting) in [(1, 1), (7, 7), (50, 3), (200, 200)] {
            Topic::round_robin(3, (0..500).map(order)).assert_complete(limit, fitting);
        }
    }
}

#[test]
fn an_old_timestamp_does_not_hold_back_its_partition() {
    let topic = Topic::round_robin(3, (1_000..1_900).map(|time| if time % 30 == 9 { 0 } else { time }));
    for direction in DIRECTIONS {
        for page in topic.search(direction, 12, 12).chunks(12) {
            assert!((0..3).all(|wanted| page.iter().any(|(partition, _)| *partition == wanted)), "{page:?}");
        }
    }
}

#[test]
fn a_timestamp_in_the_future_does_not_move_the_rest_of_its_partition() {
    for outlier in [0, 30, 147, 150, 870] {
        let topic = Topic::round_robin(3, (0..900).map(|number| if number == outlier { 9_000 } else { number }));
        for (direction, limit) in
            [(Direction::OldestFirst, 1), (Direction::OldestFirst, 50), (Direction::NewestFirst, 50)]
        {
            let mut listed = topic.timestamps(&topic.search(direction, limit, limit));
            listed.retain(|timestamp| *timestamp != 9_000);
            if direction == Direction::NewestFirst {
                listed.reverse();
            }
            assert!(listed.len() == 899 && listed.is_sorted(), "{outlier} {direction:?} {limit}: {listed:?}");
        }
    }
}

#[test]
fn large_records_and_gaps_between_offsets_are_paged_to_the_end() {
    Topic::round_robin(200, 0..600).change(|record| record.bytes = 1 << 20).assert_complete(200, 200);
    let small_after_large = Topic::round_robin(2, 0..5_000).change(|record| {
        record.bytes = if record.timestamp < 400 { 1 << 20 } else { 10 };
        record.kind = if record.timestamp % 50 == 0 { Kind::Match } else { Kind::Mismatch };
    });
    small_after_large.assert_complete(50, 50);
    let compacted = Topic::round_robin(3, 0..300).change(|record| {
        let offset = record.offsets.start.pow(6);
        record.offsets = offset..offset + 1;
    });
    compacted.assert_complete(20, 20);
}

#[test]
fn a_page_ends_at_the_first_row_that_does_not_fit_or_was_not_read() {
    let topic = Topic::round_robin(3, 0..90);
    let mut merge = topic.merge(Direction::NewestFirst, None, 30);
    topic.run(&mut merge, usize::MAX);
    for (bytes_max, fetches, expected) in [(1_000, 9, 30), (75, 9, 7), (1, 9, 1), (1_000, 0, 0)] {
        let mut rendering = Rendering::new(merge.page(), bytes_max);
        topic.run(&mut rendering, fetches);
        let rows = rendering.into_rows();
        assert!(rows.len() == expected && rows.iter().all(|row| matches!(row, Row::Json(_))), "{rows:?}");
    }
}

#[test]
fn skipped_matches_are_counted_exactly_or_given_as_a_range() {
    let count = |records| {
        let topic = Topic::round_robin(3, 0..records)
            .change(|record| record.kind = if record.timestamp % 2 == 0 { Kind::Match } else { Kind::Mismatch });
        let mut merge = topic.merge(Direction::NewestFirst, None, 200);
        topic.run(&mut merge, usize::MAX);
        let mut skipped = Skipped::after(merge.lanes());
        topic.run(&mut skipped, usize::MAX);
        (skipped.at_least(), skipped.at_most())
    };
    assert_eq!(count(300), (0, 0));
    assert_eq!(count(2_000), (800, 800));
    let (at_least, at_most) = count(100_000);
    assert!(at_least < 49_800 && 49_800 < at_most, "{at_least} to {at_most}");
}

#[test]
fn a_malformed_cursor_is_rejected() {
    for text in ["", "0", "0.-1", "0.1.x", "0.1.2.3", "0.1_", "0:1"] {
        assert_eq!(Cursor::parse(text), None, "{text}");
    }
}
