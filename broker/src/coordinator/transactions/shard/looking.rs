//! What administrators ask, and ids that are forgotten.

use std::sync::Arc;
use std::time::Duration;

use super::super::action::{Action, Persist, Then};
use super::super::event::TopicPartition;
use super::super::record_codec::{TransactionRecord, TransactionValue};
use super::super::state::TransactionState;
use super::super::transaction::Transaction;
use super::super::unsynced::CommitMarkers;
use super::TransactionShard;
use crate::accounting::Charge;
use crate::coordinator::runtime::moment::{Moment, MonotonicMs};

/// Ids forgotten at one look; the next one goes on.
const FORGOTTEN_MAX: usize = 1_000;
/// The shortest time between two searches for expired ids. A search visits every id, so each id adds a millisecond.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// An id as a list shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    /// The transactional id.
    pub(crate) transactional_id: Arc<str>,
    /// Its producer's id.
    pub(crate) producer_id: i64,
    /// Its state.
    pub(crate) state: TransactionState,
    /// Milliseconds since its last transaction began.
    pub(crate) lasted_ms: i64,
}

impl TransactionShard {
    /// How an id stands; `None` for one nobody has used.
    pub(crate) fn describe(&self, transactional_id: &str) -> Option<TransactionValue> {
        Some(self.transactions.get(transactional_id)?.value())
    }

    /// All ids. `wall_ms` is the time, in milliseconds since the Unix epoch.
    pub(crate) fn list(&self, wall_ms: i64) -> Vec<Listed> {
        let listed = self.transactions.iter().map(|(transactional_id, transaction)| Listed {
            transactional_id: Arc::clone(transactional_id),
            producer_id: transaction.producer_id,
            state: transaction.state,
            lasted_ms: transaction.lasted_ms(wall_ms),
        });
        listed.collect()
    }

    /// Each partition that is to get a marker, with its producer's id; and the highest epoch that its records can have.
    /// If a partition is listed twice, the later entry has the higher epoch.
    pub(crate) fn awaiting_markers(&self) -> impl Iterator<Item = ((i64, TopicPartition), i16)> {
        self.transactions.values().flat_map(|one| {
            let is_bumped = one.bumps_epochs() && one.state != TransactionState::Ongoing && !one.has_marker_epoch();
            let epoch = one.producer().epoch - i16::from(is_bumped);
            let unsynced = one.unsynced.iter().flat_map(|unsynced| {
                let CommitMarkers { producer, partitions } = unsynced.markers();
                partitions.iter().map(|partition| ((producer.id, partition.clone()), producer.epoch.saturating_sub(1)))
            });
            unsynced.chain(one.partitions.keys().map(move |partition| ((one.producer_id, partition.clone()), epoch)))
        })
    }

    /// The producer ids whose epochs are used up, and whether their last transaction was committed.
    pub(crate) fn final_outcomes(&self) -> impl Iterator<Item = (i64, bool)> {
        self.final_outcomes.iter().map(|(producer_id, is_commit)| (*producer_id, *is_commit))
    }

    /// The transactional id that has this producer id, or had it before its current one.
    pub(crate) fn id_of_producer(&self, producer_id: i64) -> Option<Arc<str>> {
        self.transactions.iter().find(|(_, one)| one.has_had(producer_id)).map(|(id, _)| Arc::clone(id))
    }

    /// When [`TransactionShard::expire`] is next to be called.
    pub(crate) fn expiry_at(&self) -> Option<MonotonicMs> {
        self.expiry_at
    }

    /// Whether what is known of an id, or of all, may not be durable yet.
    pub(crate) fn is_write_under_way(&self, transactional_id: Option<&str>) -> bool {
        match transactional_id {
            Some(id) => self.transactions.get(id).is_some_and(|transaction| !transaction.is_settled()),
            None => self.transactions.values().any(|transaction| !transaction.is_settled()),
        }
    }

    /// Forgets ids that nothing was heard of for `transactional.id.expiration.ms`.
    pub(crate) fn expire(&mut self, now: Moment, actions: &mut Vec<Action>) {
        let expiration_ms = i64::try_from(self.limits.id_expiration.as_millis()).unwrap_or(i64::MAX);
        let oldest_kept = now.wall_ms.saturating_sub(expiration_ms);
        let is_expired = |transaction: &Transaction| {
            let is_finished = transaction.state.is_idle() && transaction.unsynced.is_none();
            is_finished && transaction.is_settled() && transaction.updated_ms <= oldest_kept
        };
        let expired = self.transactions.iter().filter(|(_, transaction)| is_expired(transaction));
        let expired: Vec<Arc<str>> = expired.map(|(id, _)| Arc::clone(id)).take(FORGOTTEN_MAX).collect();
        for transactional_id in expired {
            self.last_number += 1;
            let number = self.last_number;
            if let Some(transaction) = self.transactions.get_mut(&transactional_id) {
                transaction.last_number = number;
                transaction.release_charge();
            }
            let record = TransactionRecord { transactional_id: Arc::clone(&transactional_id), value: None };
            let (then, _charge) = (Then::Nothing, Charge::default());
            actions.push(Action::Persist(Persist { transactional_id, number, record, then, _charge }));
        }
        let idle = self.transactions.values().filter(|transaction| transaction.state.is_idle());
        let oldest = idle.map(|transaction| transaction.updated_ms).fold(now.wall_ms, i64::min);
        let remaining = Duration::from_millis(oldest.saturating_sub(oldest_kept).max(0).unsigned_abs());
        let interval = EXPIRY_INTERVAL + Duration::from_millis(self.transactions.len() as u64);
        self.expiry_at = Some(now.monotonic.after(remaining.max(interval)));
    }
}
