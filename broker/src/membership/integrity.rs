//! The trust that a member can place in its own logs.

use serde::{Deserialize, Serialize};

use super::row::{NodeId, Row};

/// Whether a member's logs hold everything that it has acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Standing {
    /// There is evidence that they may not.
    InDoubt,
    /// Nothing speaks against it, but a restored volume or a disk that lied about a sync leaves no evidence.
    #[default]
    Unverified,
    /// This process has matched the logs of a leader, or has led.
    Verified,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Integrity {
    /// The epoch of the first current row that this process has read. No earlier process acknowledged in a later one.
    first_epoch: Option<i32>,
    verified_epoch: Option<i32>,
    /// It is stored, because a second start finds no evidence of what the first has removed.
    is_in_doubt: bool,
    /// Whether the row on the disk said at the start that this member is out of sync.
    was_out_of_sync: bool,
}

impl Integrity {
    pub(super) fn new(is_in_doubt: bool, was_out_of_sync: bool) -> Self {
        Self { is_in_doubt, was_out_of_sync, ..Self::default() }
    }

    pub(super) fn standing(&self) -> Standing {
        match self.first_epoch {
            Some(_) if self.verified_epoch >= self.first_epoch => Standing::Verified,
            _ if self.is_in_doubt => Standing::InDoubt,
            _ => Standing::Unverified,
        }
    }

    pub(super) fn has_reached_arbiter(&self) -> bool {
        self.first_epoch.is_some()
    }

    /// Takes in a row that the arbiter has confirmed. A disk that does not know of its member's return to the in-sync
    /// set is probably an older copy.
    pub(super) fn observe(&mut self, row: &Row, node_id: NodeId) {
        if self.first_epoch.is_none() {
            self.first_epoch = Some(row.epoch);
            self.is_in_doubt |= std::mem::take(&mut self.was_out_of_sync) && row.is_electable(node_id);
        }
    }

    /// Records a match with the leader of `epoch`. It counts only if that leader had not been deposed at the start.
    pub(super) fn verify(&mut self, epoch: i32) {
        if self.standing() != Standing::Verified {
            self.verified_epoch = self.verified_epoch.max(Some(epoch));
        }
    }

    pub(super) fn forget_verification(&mut self) {
        self.is_in_doubt = self.standing() == Standing::InDoubt;
        self.verified_epoch = None;
    }

    pub(super) fn doubt(&mut self) {
        (self.verified_epoch, self.is_in_doubt) = (None, true);
    }
}
