//! The state of a member that events change directly, and from which the state machine derives its decisions.

use super::election::Situation;
use super::event::Settings;
use super::integrity::{Integrity, Standing};
use super::peers::Peers;
use super::register::Register;
use super::row::Saved;
use super::status::ArbiterState;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Facts {
    pub(super) settings: Settings,
    pub(super) register: Register,
    pub(super) peers: Peers,
    pub(super) integrity: Integrity,
    /// The time for which the process has run, without its long pauses.
    pub(super) now_ms: u64,
    /// The identifier of the current log failure.
    pub(super) failure: Option<u64>,
    /// Whether that failure is only a full disk.
    is_full: bool,
    failure_count: u64,
    /// The earliest time for the next [`Action::Rebuild`], so that a broken disk does not keep the set busy.
    pub(super) rebuild_due_ms: u64,
    pub(super) reaches_sources: Option<bool>,
    pub(super) has_critical_problem: bool,
    /// The deadline of a shutdown.
    pub(super) stop_due_ms: Option<u64>,
}

impl Facts {
    pub(super) fn new(settings: Settings, saved: Option<Saved>) -> Self {
        let is_in_doubt = settings.has_lost_row || saved.as_ref().is_some_and(|saved| saved.is_in_doubt);
        let was_out_of_sync = saved.as_ref().is_some_and(|saved| !saved.row.is_electable(settings.member.node_id));
        let mut facts = Self {
            integrity: Integrity::new(is_in_doubt, was_out_of_sync),
            is_full: false,
            reaches_sources: None,
            has_critical_problem: false,
            settings,
            register: Register::new(saved),
            peers: Peers::default(),
            now_ms: 0,
            failure: None,
            failure_count: 0,
            rebuild_due_ms: 0,
            stop_due_ms: None,
        };
        facts.update_peers();
        facts
    }

    pub(super) fn situation(&self) -> Option<Situation<'_>> {
        Some(Situation {
            settings: &self.settings,
            row: &self.register.durable()?.row,
            peers: &self.peers,
            now_ms: self.now_ms,
            reaches_arbiter: self.register.is_current(),
            reaches_sources: self.reaches_sources,
            has_failed: self.failure.is_some(),
            is_leaving: self.stop_due_ms.is_some(),
            standing: if self.is_damaged() { Standing::InDoubt } else { self.integrity.standing() },
        })
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.failure.is_some() && !self.is_full
    }

    pub(super) fn fail(&mut self, is_full: bool) {
        if self.failure.is_none() || self.is_full != is_full {
            self.failure_count += 1;
            (self.failure, self.is_full) = (Some(self.settings.incarnation.wrapping_add(self.failure_count)), is_full);
        }
        if !is_full {
            self.integrity.forget_verification();
        }
    }

    /// Returns whether there is a new address to send the status to.
    pub(super) fn update_peers(&mut self) -> bool {
        let (own, timeout_ms) = (&self.settings.member, self.settings.session_timeout_ms);
        let row = self.register.durable().map(|saved| &saved.row);
        row.is_some_and(|row| self.peers.update(row, self.register.notices(), own, self.now_ms, timeout_ms))
    }

    pub(super) fn arbiter(&self) -> ArbiterState {
        match (self.register.state(), self.register.copies(&self.settings.member, &self.peers)) {
            (ArbiterState::Repairing { .. }, Some((_, missing))) => {
                ArbiterState::Repairing { missing: missing.iter().map(|member| member.node_id).collect() }
            }
            (state, _) => state.clone(),
        }
    }
}
