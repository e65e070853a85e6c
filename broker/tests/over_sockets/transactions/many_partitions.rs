//! Transactions whose partitions are added one by one.

use pillion_wire::ErrorCode;

use super::looking::describe;
use super::machine::{Machine, batch_now, transactional};
use super::producer::{ID, Identity, add, end, find_coordinator, init, read_committed, stable, write};
use crate::authorization::grants::{SETTINGS, WRITE, allow, logged_in, set_acls};
use crate::support::{Client, create_topic, eventually, list_offset, read_all};

/// A producer that adds partitions by request if it is classic, and otherwise by writing to them.
struct Producer {
    client: Client,
    identity: Identity,
    is_classic: bool,
}

impl Producer {
    fn new(machine: &Machine, is_classic: bool) -> Self {
        let mut client = machine.client();
        find_coordinator(&mut client);
        Self { identity: init(&mut client, ID, 5), client, is_classic }
    }

    fn write(&mut self, topic: &str, index: i32) {
        if self.is_classic {
            assert_eq!(add(&mut self.client, self.identity, topic, &[index], 3), [0]);
        }
        assert_eq!(self.produce(topic, index), 0);
    }

    fn produce(&mut self, topic: &str, index: i32) -> i16 {
        let batch = batch_now("value", transactional(self.identity, 0));
        write(&mut self.client, topic, index, batch, if self.is_classic { 9 } else { 12 }).0
    }

    fn end(&mut self, commit: bool) {
        self.identity = end(&mut self.client, self.identity, commit, if self.is_classic { 3 } else { 5 });
    }

    fn logged_bytes(&mut self) -> usize {
        let records = read_all(&mut self.client, "__transaction_state", 0);
        records.iter().flat_map(|record| &record.value).map(|value| value.len()).sum()
    }

    /// Commits a transaction, and returns the bytes that it added to the coordinator's log.
    fn cost(&mut self, partitions: impl Iterator<Item = (String, i32)>) -> usize {
        let before = self.logged_bytes();
        partitions.for_each(|(topic, index)| self.write(&topic, index));
        self.end(true);
        self.logged_bytes() - before
    }
}

#[test]
fn the_coordinators_log_grows_no_faster_than_the_partitions_of_a_topic() {
    for is_classic in [true, false] {
        let [few, many] = [40, 200].map(|count| {
            let machine = Machine::new(&[]);
            let mut producer = Producer::new(&machine, is_classic);
            create_topic(&mut producer.client, "t", count, &[]);
            producer.cost((0..count).map(|index| ("t".to_owned(), index * 37 % count)))
        });
        assert!(many <= 5 * few, "{few} and {many} bytes");
    }
}

#[test]
fn the_coordinators_log_grows_no_faster_than_new_or_used_topics() {
    let [few, many] = [40, 200].map(|count| {
        let machine = Machine::new(&[]);
        let mut producer = Producer::new(&machine, false);
        let partitions = (0..count).map(|index| (format!("t{index:03}"), 0));
        for (topic, _) in partitions.clone() {
            create_topic(&mut producer.client, &topic, 1, &[]);
        }
        [producer.cost(partitions.clone()), producer.cost(partitions)]
    });
    assert!(many[0] <= 5 * few[0] && many[1] <= 5 * few[1], "{few:?} and {many:?} bytes");
}

#[test]
fn an_unused_reservation_is_not_repeated_for_each_new_topic() {
    let [narrow, wide] = [1, 500].map(|partitions| {
        let machine = Machine::new(&[]);
        let mut producer = Producer::new(&machine, false);
        let topics = (0..100).map(|index| (format!("t{index:03}"), 0));
        let mut admin = machine.client();
        producer.cost(topics.inspect(|(topic, _)| {
            create_topic(&mut admin, topic, if topic == "t000" { partitions } else { 1 }, &[]);
        }))
    });
    assert!(2 * wide <= 3 * narrow, "{narrow} and {wide} bytes");
}

/// An open transaction in 40 of a topic's 50 partitions.
fn begin(is_classic: bool) -> (Machine, Producer) {
    let machine = Machine::new(&[]);
    let mut producer = Producer::new(&machine, is_classic);
    for (topic, partitions) in [("t", 50), ("late", 1), ("unrelated", 1)] {
        create_topic(&mut producer.client, topic, partitions, &[]);
    }
    (0..40).for_each(|index| producer.write("t", index));
    (machine, producer)
}

#[test]
fn a_partition_that_was_not_added_is_not_described_or_writable_and_gets_no_marker() {
    let (_machine, mut producer) = begin(true);
    assert_eq!(describe(&mut producer.client, ID).2, [("t".to_owned(), (0..40).collect())]);
    assert_eq!(producer.produce("t", 45), ErrorCode::InvalidTxnState.code());
    producer.end(true);
    assert_eq!(list_offset(&mut producer.client, "t", 45, -1).offset, 0);
}

#[test]
fn every_acknowledged_addition_survives_a_power_cut_and_other_topics_get_no_marker() {
    for (is_classic, commit) in [(true, true), (true, false), (false, true), (false, false)] {
        let (mut machine, mut producer) = begin(is_classic);
        producer.write("late", 0);
        producer.write("t", 40);
        machine.lose_unsynced();
        producer.client = machine.start();
        eventually("the coordinator", || describe(&mut producer.client, ID).0 == 0);
        producer.write("t", 41);
        producer.end(commit);
        producer.write("t", 42);
        producer.end(commit);
        for (topic, index) in (0..43).map(|index| ("t", index)).chain([("late", 0)]) {
            assert!(stable(&mut producer.client, topic, index) >= 2);
            assert_eq!(read_committed(&mut producer.client, topic, index).len(), usize::from(commit));
        }
        assert_eq!(list_offset(&mut producer.client, "unrelated", 0, -1).offset, 0);
    }
}

#[test]
fn a_reservation_ends_with_its_transaction() {
    let (mut machine, mut producer) = begin(false);
    producer.end(true);
    (45..47).for_each(|index| producer.write("t", index));
    machine.lose_unsynced();
    let mut client = machine.start();
    eventually("the coordinator", || describe(&mut client, ID).0 == 0);
    assert_eq!(describe(&mut client, ID).2, [("t".to_owned(), vec![45, 46])]);
}

#[test]
fn an_addition_of_a_reserved_topic_survives_a_power_cut() {
    for (is_classic, commit) in [(true, true), (false, true), (false, false)] {
        let mut machine = Machine::new(&[]);
        let mut producer = Producer::new(&machine, is_classic);
        let topics = Vec::from_iter((0..45).map(|index| format!("t{index:03}")));
        for topic in &topics {
            create_topic(&mut producer.client, topic, 1, &[]);
        }
        create_topic(&mut producer.client, "unrelated", 1, &[]);
        topics[..40].iter().for_each(|topic| producer.write(topic, 0));
        machine.lose_unsynced();
        producer.client = machine.start();
        eventually("the coordinator", || describe(&mut producer.client, ID).0 == 0);
        producer.end(commit);
        assert_eq!(list_offset(&mut producer.client, "unrelated", 0, -1).offset, 0);
        for (index, topic) in topics.iter().enumerate() {
            assert_eq!(stable(&mut producer.client, topic, 0), 1 + i64::from(index < 40));
            assert_eq!(read_committed(&mut producer.client, topic, 0).len(), usize::from(commit && index < 40));
        }
    }
}

#[test]
fn a_topic_that_the_client_may_not_write_to_is_not_reserved() {
    for is_classic in [true, false] {
        let mut machine = Machine::new(&SETTINGS);
        let mut admin = logged_in(machine.client(), "admin");
        let topics = Vec::from_iter((0..42).map(|index| format!("t{index:03}")));
        for topic in &topics {
            create_topic(&mut admin, topic, 1, &[]);
        }
        find_coordinator(&mut admin);
        let acls = topics[..41].iter().map(|topic| allow(2, topic, WRITE)).chain([allow(5, ID, WRITE)]);
        set_acls(&mut admin, &Vec::from_iter(acls));
        let mut client = logged_in(machine.client(), "alice");
        let mut producer = Producer { identity: init(&mut client, ID, 5), client, is_classic };
        topics[..40].iter().for_each(|topic| producer.write(topic, 0));
        // Only a coordinator that has loaded the transaction writes markers to reserved topics.
        machine.lose_unsynced();
        let mut admin = logged_in(machine.start(), "admin");
        eventually("the coordinator", || describe(&mut admin, ID).0 == 0);
        producer.client = logged_in(machine.client(), "alice");
        producer.end(true);
        let [allowed, denied] = [40, 41].map(|index| list_offset(&mut admin, &topics[index], 0, -1).offset);
        assert_eq!((allowed, denied), (1, 0), "classic: {is_classic}");
    }
}
