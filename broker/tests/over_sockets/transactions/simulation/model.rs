//! The transactions that were sent, and the rules for their outcomes.
//!
//! A transaction that was acknowledged or shown to a consumer stays committed. One that was reported as aborted, or that its
//! producer never asked to commit, is never shown. Each is in all of its partitions or in none, once, and in its producer's order.

use super::super::machine::Machine;
use super::super::producer::{fetch_committed, read_committed};
use crate::support::eventually;

pub(super) type Partition = (&'static str, i32);

/// The topic that is sometimes deleted and created again.
pub(super) const RECREATED: &str = "recreated";
pub(super) const PARTITIONS: [Partition; 4] = [("events", 0), ("events", 1), ("events", 2), (RECREATED, 0)];
/// The value of the records outside transactions.
pub(super) const FILLER: &str = "filler";

#[derive(Clone, Debug)]
struct Transaction {
    transactional_id: &'static str,
    partitions: Vec<Partition>,
    may_commit: bool,
    /// Whether it is committed, once any client has learned that.
    is_committed: Option<bool>,
}

/// A transaction's number is its index, and begins each of its records.
#[derive(Clone, Default)]
pub(super) struct Model(Vec<Transaction>);

impl Model {
    pub(super) fn begin(&mut self, transactional_id: &'static str, partitions: &[Partition]) -> usize {
        let partitions = partitions.to_vec();
        self.0.push(Transaction { transactional_id, partitions, may_commit: false, is_committed: None });
        self.0.len() - 1
    }

    pub(super) fn allow_commit(&mut self, number: usize) {
        self.0[number].may_commit = true;
    }

    pub(super) fn learn(&mut self, number: usize, is_committed: bool) {
        let transaction = &mut self.0[number];
        assert!(transaction.may_commit || !is_committed, "transaction {number} was committed without permission");
        assert!(
            transaction.is_committed != Some(!is_committed),
            "the outcome of {number} changed from {transaction:?}"
        );
        transaction.is_committed = Some(is_committed);
    }

    pub(super) fn forget_topic(&mut self, name: &str) {
        for transaction in &mut self.0 {
            transaction.partitions.retain(|(topic, _)| *topic != name);
        }
    }

    /// Reads the partitions that are online, and returns the transactions that each of them shows.
    pub(super) fn observe(&mut self, machine: &Machine) -> Vec<(Partition, Vec<usize>)> {
        let mut client = machine.client();
        let mut shown = Vec::new();
        for (topic, index) in PARTITIONS {
            if fetch_committed(&mut client, topic, index, 0).error_code != 0 {
                continue;
            }
            let values = read_committed(&mut client, topic, index).into_iter().filter(|value| value != FILLER);
            let numbers: Vec<usize> = values.map(|value| value.trim().parse().expect("is a number")).collect();
            for id in super::IDS {
                let own = numbers.iter().filter(|number| self.0[**number].transactional_id == id);
                assert!(own.is_sorted_by(|earlier, later| earlier < later), "{topic}-{index} has {numbers:?}");
            }
            numbers.iter().for_each(|number| self.learn(*number, true));
            shown.push(((topic, index), numbers));
        }
        shown
    }

    /// Waits until no transaction is open. Every outcome is final from then on.
    pub(super) fn verify(&mut self, machine: &Machine) {
        let mut client = machine.client();
        for (topic, index) in PARTITIONS {
            eventually(&format!("the end of all transactions in {topic}-{index}"), || {
                let fetched = fetch_committed(&mut client, topic, index, 0);
                fetched.error_code == 0 && fetched.last_stable_offset == fetched.high_watermark
            });
        }
        for (partition, numbers) in self.observe(machine) {
            for number in 0..self.0.len() {
                if self.0[number].partitions.contains(&partition) {
                    self.learn(number, numbers.contains(&number));
                }
            }
        }
    }
}
