//! Partitions that a transaction takes in, before anything is written to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use pillion_wire::ErrorCode;

use super::super::action::{Action, Answer, Then};
use super::super::event::{AddPartitions, ProducerIdentity, TopicPartition};
use super::super::state::TransactionState;
use super::super::transaction::{Transaction, partitions_bytes};
use super::TransactionShard;
use crate::coordinator::runtime::Growth;
use crate::coordinator::runtime::moment::Moment;

/// A reservation may fill the pool of open transactions only this far.
const RESERVED_PERCENT: usize = 50;

impl TransactionShard {
    /// Answers once the partitions are durably in the producer's transaction: INVALID_REQUEST for an id that is none,
    /// INVALID_PRODUCER_ID_MAPPING for a producer
    /// nothing is known of, PRODUCER_FENCED for one that was replaced, CONCURRENT_TRANSACTIONS while its last
    /// transaction is ending, COORDINATOR_NOT_AVAILABLE while open transactions have used their share of memory.
    pub(crate) fn add_partitions(
        &mut self,
        transactional_id: &Arc<str>,
        add: AddPartitions,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let AddPartitions { waiter, producer, protocol, partitions } = add;
        let (number, limits) = (self.last_number + 1, Arc::clone(&self.limits));
        let transaction = match self.of_producer(transactional_id, producer) {
            Ok(transaction) => transaction,
            Err(error) => return actions.push(Action::Answer(waiter, Answer::Refused(error))),
        };
        if transaction.state == TransactionState::Ongoing {
            transaction.add_reserved(&partitions, protocol);
            let numbers = partitions.iter().map(|partition| transaction.partitions.get(partition).copied());
            if let Some(newest) = numbers.collect::<Option<Vec<u64>>>().map(|numbers| numbers.into_iter().max()) {
                let newest = newest.unwrap_or(0);
                if newest <= transaction.durable_number {
                    actions.push(Action::Answer(waiter, Answer::Added));
                } else {
                    let place = transaction.held.partition_point(|(held_for, ..)| *held_for <= newest);
                    transaction.held.insert(place, (newest, waiter, Answer::Added));
                }
                return;
            }
        }
        let added =
            partitions_bytes(partitions.iter().filter(|partition| !transaction.partitions.contains_key(partition)));
        if !limits.memory.has_room(Growth::Transaction, added) {
            // Otherwise the transaction could wait for memory that it holds itself.
            transaction.reservation.replace(BTreeSet::new());
            transaction.update_charge(transactional_id);
        }
        if !limits.memory.admits(Growth::Transaction, added, "partitions in a transaction") {
            return actions.push(Action::Answer(waiter, Answer::Refused(ErrorCode::CoordinatorNotAvailable)));
        }
        transaction.add(partitions, protocol, number, now);
        self.write(transactional_id, Then::Answer(waiter, Answer::Added), actions);
    }

    /// The topics of a producer's open transaction and how many partitions it may reserve, if a reservation is due.
    pub(crate) fn due_reservation(
        &mut self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
    ) -> Option<(BTreeSet<Arc<str>>, usize)> {
        let transaction = self.of_producer(transactional_id, producer).ok()?;
        let allowance = transaction.reservation.allowance()?;
        Some((transaction.partitions.keys().map(|(topic, _)| Arc::clone(topic)).collect(), allowance))
    }

    /// Whether there is memory to spare for a reservation.
    pub(crate) fn can_reserve(&self, partitions: &BTreeSet<TopicPartition>) -> bool {
        self.limits.memory.transactions.has_room(partitions_bytes(partitions.iter()), RESERVED_PERCENT)
    }

    /// Reserves partitions, if that is still due and memory is plentiful. The next addition writes them.
    pub(crate) fn reserve(
        &mut self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
        mut partitions: BTreeSet<TopicPartition>,
    ) {
        let has_room = self.can_reserve(&partitions);
        if let Ok(transaction) = self.of_producer(transactional_id, producer)
            && transaction.reservation.allowance().is_some()
        {
            partitions.retain(|partition| has_room && !transaction.partitions.contains_key(partition));
            transaction.reservation.replace(partitions);
            transaction.update_charge(transactional_id);
        }
    }

    /// Whether a partition is durably in a producer's transaction, so that the producer may write to it (KIP-890 for
    /// clients that add partitions by requests).
    ///
    /// # Errors
    /// As [`TransactionShard::add_partitions`]; INVALID_TXN_STATE when it is not in.
    pub(crate) fn verify(
        &mut self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
        partition: &TopicPartition,
    ) -> Result<(), ErrorCode> {
        let transaction = self.of_producer(transactional_id, producer)?;
        match transaction.partitions.get(partition) {
            Some(number) if *number <= transaction.durable_number => Ok(()),
            Some(_) => Err(ErrorCode::ConcurrentTransactions),
            None => Err(ErrorCode::InvalidTxnState),
        }
    }

    /// As [`TransactionShard::verify`], for a batch that is acknowledged only once the partition's addition is durable.
    ///
    /// # Errors
    /// As [`TransactionShard::verify`].
    pub(crate) fn verify_pending(
        &mut self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
        partition: &TopicPartition,
    ) -> Result<(), ErrorCode> {
        let transaction = self.of_producer(transactional_id, producer)?;
        transaction.partitions.contains_key(partition).then_some(()).ok_or(ErrorCode::InvalidTxnState)
    }

    /// Whether a start would abort records of this id's transaction if a crash lost their partition's addition.
    pub(crate) fn may_append_early(&self, transactional_id: &str) -> bool {
        self.transactions.get(transactional_id).is_some_and(|one| one.classic_end_number <= one.durable_number)
    }

    /// The id of a producer that may go on with a transaction or begin one.
    fn of_producer(
        &mut self,
        transactional_id: &Arc<str>,
        producer: ProducerIdentity,
    ) -> Result<&mut Transaction, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let transaction = self.transactions.get_mut(transactional_id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        if transaction.producer_id != producer.id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if transaction.epoch != producer.epoch {
            Err(ErrorCode::ProducerFenced)
        } else if transaction.state.is_prepared() || transaction.may_lack_markers() {
            Err(ErrorCode::ConcurrentTransactions)
        } else if transaction.has_marker_epoch() && transaction.state != TransactionState::Ongoing {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(transaction)
        }
    }
}
