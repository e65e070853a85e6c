//! The steps of a conditional commit: the decision, the check of its condition, the markers, and their sync.

use std::sync::Arc;

use super::super::action::{Action, ConditionCheck, Effect, Markers, Then};
use super::super::condition::{Evidence, PARTITIONS_MAX, Recovery};
use super::super::event::{ConditionalCommit, Protocol, TopicPartition};
use super::super::state::TransactionState;
use super::super::transaction::Transaction;
use super::super::unsynced::{CommitMarkers, UnsyncedCommit};
use super::{MARKERS_RETRY, TransactionShard, markers_of, refuse_waiting};
use crate::coordinator::runtime::moment::Moment;

impl TransactionShard {
    /// Whether the id's next addition would open a transaction.
    pub(crate) fn is_idle(&self, transactional_id: &str) -> bool {
        self.transactions.get(transactional_id).is_some_and(|transaction| transaction.state.is_idle())
    }

    /// How far the conditional commits that were read from the log are resolved.
    pub(crate) fn recovery(&self) -> Recovery {
        self.transactions.values().map(Transaction::recovery).max().unwrap_or(Recovery::Complete)
    }

    /// Decides to commit if the condition holds. Returns false if the transaction is left for EndTxn to decide.
    pub(crate) fn commit_conditionally(
        &mut self,
        transactional_id: &Arc<str>,
        commit: ConditionalCommit,
        now: Moment,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(transaction) = self.transactions.get_mut(transactional_id) else { return false };
        let is_open = transaction.state == TransactionState::Ongoing && transaction.producer() == commit.producer;
        let is_whole = transaction.partitions.keys().eq(&commit.partitions);
        // Only EndTxn can replace a producer id whose epochs are used up.
        if !is_open || !is_whole || transaction.is_exhausted() || commit.partitions.len() > PARTITIONS_MAX {
            return false;
        }
        // A successor waits for the last commit's markers, and would never get its turn if there were always new ones.
        if !transaction.waiting.is_empty() {
            return false;
        }
        transaction.decide(true, Protocol::EpochBump, None, now);
        transaction.condition = Some(Box::new(commit.condition));
        self.write(transactional_id, Then::WriteMarkers, actions);
        self.sync_markers(transactional_id, actions);
        true
    }

    /// Takes the result of [`Effect::CheckCondition`].
    pub(crate) fn condition_checked(
        &mut self,
        check: &ConditionCheck,
        evidence: Evidence,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let transactional_id = &check.transactional_id;
        let Some(transaction) = self.transactions.get_mut(transactional_id) else { return };
        if transaction.attempt != Some(check.attempt) {
            return;
        }
        match evidence {
            // A record names only one unsynced commit, so the check is repeated once the earlier one's markers are durable.
            Evidence::Durable | Evidence::Committed if transaction.unsynced.is_some() => transaction.attempt = None,
            Evidence::Durable | Evidence::Committed => {
                transaction.condition = None;
                let markers = markers_of(transactional_id, transaction, check.attempt);
                // After a start, the directory may not have the format that protects unsynced markers from earlier releases.
                let effect =
                    if transaction.has_loaded_condition { Effect::WriteMarkers } else { Effect::AppendMarkers };
                actions.push(Action::Effect(effect(markers)));
            }
            Evidence::Unknown => {
                transaction.attempt = None;
                transaction.due_at = Some(now.monotonic.after(MARKERS_RETRY));
                refuse_waiting(transaction, actions);
                self.schedule(transactional_id);
            }
            Evidence::Lost => {
                tracing::info!(%transactional_id, "aborting a transaction whose commit was interrupted by a crash");
                transaction.attempt = None;
                transaction.fail_condition(now);
                // A waiting EndTxn has asked for a commit, so the end of the abort must not count as its success.
                refuse_waiting(transaction, actions);
                self.write(transactional_id, Then::WriteMarkers, actions);
            }
        }
    }

    /// Completes a commit once [`Effect::AppendMarkers`] has appended every marker. This needs no record, because a start
    /// reaches the same result from the decision.
    pub(crate) fn markers_appended(
        &mut self,
        transactional_id: &Arc<str>,
        attempt: u64,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let Some(transaction) = self.transactions.get_mut(transactional_id) else { return };
        // Another writer's sync may already have made the markers durable.
        if transaction.attempt.take_if(|running| *running == attempt).is_none() {
            return;
        }
        let partitions = transaction.partitions.keys().cloned().collect();
        let markers = CommitMarkers { producer: transaction.producer(), partitions };
        transaction.unsynced = Some(Box::new(UnsyncedCommit::appended(markers, attempt, now.monotonic)));
        transaction.complete(now);
        self.schedule(transactional_id);
        self.serve_waiting(transactional_id, now, actions);
    }

    /// Starts the sync of an unsynced commit's markers, if they are appended.
    pub(super) fn sync_markers(&mut self, transactional_id: &Arc<str>, actions: &mut Vec<Action>) {
        let unsynced = self.transactions.get_mut(transactional_id).and_then(|one| one.unsynced.as_deref_mut());
        if let Some(partitions) = unsynced.and_then(UnsyncedCommit::begin_sync) {
            actions.push(Action::Effect(Effect::Sync(partitions)));
            self.schedule(transactional_id);
        }
    }

    /// Syncs an unsynced commit's markers, and first writes them if they may be missing.
    pub(super) fn finish_unsynced(&mut self, transactional_id: &Arc<str>, actions: &mut Vec<Action>) {
        let Some(transaction) = self.transactions.get_mut(transactional_id) else { return };
        let Some(unsynced) = &mut transaction.unsynced else { return };
        if unsynced.is_appended() {
            return self.sync_markers(transactional_id, actions);
        }
        self.last_attempt += 1;
        unsynced.begin_attempt(self.last_attempt);
        let CommitMarkers { producer, partitions } = unsynced.markers().clone();
        actions.push(Action::Effect(Effect::WriteMarkers(Markers {
            transactional_id: Arc::clone(transactional_id),
            attempt: self.last_attempt,
            producer,
            is_epoch_bumped: true,
            commit: true,
            partitions,
        })));
        self.schedule(transactional_id);
    }

    /// Continues the work that has waited for an unsynced commit, or plans another attempt for the `missing` markers.
    pub(super) fn unsynced_markers_written(
        &mut self,
        transactional_id: &Arc<str>,
        missing: Vec<TopicPartition>,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let Some(transaction) = self.transactions.get_mut(transactional_id) else { return };
        let Some(unsynced) = &mut transaction.unsynced else { return };
        if !missing.is_empty() {
            unsynced.attempt_failed(missing, now.monotonic.after(MARKERS_RETRY));
            refuse_waiting(transaction, actions);
            return self.schedule(transactional_id);
        }
        transaction.unsynced = None;
        if !transaction.state.is_prepared() {
            if transaction.state.is_idle() {
                self.write(transactional_id, Then::Nothing, actions);
            }
            self.serve_waiting(transactional_id, now, actions);
        } else if transaction.is_settled() && transaction.attempt.is_none() && transaction.due_at.is_none() {
            self.write_markers(transactional_id, actions);
        }
        self.schedule(transactional_id);
    }
}
