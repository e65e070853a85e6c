//! The memory of groups, share partitions and transactional ids, over all shards of all coordinators.
//!
//! New state is refused before existing state is: see [`Growth`]. Open transactions have an account of their own, and
//! members a guaranteed share, so both keep working however much is stored.

use std::sync::Arc;

use crate::accounting::{Account, WarningRate};

/// The percentage of the pool for open transactions.
const TRANSACTIONS_PERCENT: usize = 25;

/// The percentage of the stored account that members may use even if other state has filled it.
const MEMBERS_PERCENT: usize = 20;

const TRANSACTIONS_FULL: &str = "open transactions have filled their share of the broker's memory. Use fewer partitions in \
    each transaction, or raise memory.budget.bytes";

/// The reason and the remedy for a refusal, where `$user` takes the most memory.
macro_rules! shortage {
    ($user:literal, $remedy:literal) => {
        concat!(
            "the broker's memory for groups and transactions is full, mostly of ",
            $user,
            ". ",
            $remedy,
            ", or raise memory.budget.bytes"
        )
    };
}

/// The memory of a group's share partition with few records in flight.
pub(crate) fn share_partition_bytes(group_id: &str) -> usize {
    1_536 + group_id.len()
}

/// A handle to the coordinators' accounts. The default has no limits.
#[derive(Debug, Clone, Default)]
pub(crate) struct CoordinatorMemory {
    /// The sum of the next five parts.
    pub(crate) stored: Account,
    /// Groups without their members, and committed offsets.
    pub(crate) groups: Account,
    /// Members with their subscriptions, assignments and share sessions.
    pub(crate) members: Account,
    pub(crate) share_partitions: Account,
    pub(crate) transactional_ids: Account,
    /// Group configs, ACLs and quotas.
    pub(crate) settings: Account,
    /// The partitions and pending offsets of open transactions.
    pub(crate) transactions: Account,
    refusals: Arc<WarningRate>,
}

/// The kind of state that needs more memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    /// A new group or transactional id. It may fill 80 % of the stored account.
    New,
    /// A new offset, share topic or share partition of an existing group. It may fill 90 %.
    Addition,
    /// A new member or share session of an existing group. It may fill 95 %, or the members' own share.
    Member,
    /// A larger subscription or assignment of existing members. It may fill the whole account, or the members' share.
    Replacement,
    /// More runs of a share partition's records in flight. They may fill the whole account. The members' share
    /// does not count, because members may have taken it beyond the account's limit.
    Acknowledgement,
    /// A partition or a pending offset of an open transaction.
    Transaction,
}

impl CoordinatorMemory {
    /// Divides a pool of `bytes`; `None` for no limits.
    pub(crate) fn new(bytes: Option<usize>) -> Self {
        let share = |percent: usize| Account::new(bytes.map(|bytes| bytes / 100 * percent));
        let stored = share(100 - TRANSACTIONS_PERCENT);
        Self {
            groups: stored.part(),
            members: stored.part(),
            share_partitions: stored.part(),
            transactional_ids: stored.part(),
            settings: stored.part(),
            stored,
            transactions: share(TRANSACTIONS_PERCENT),
            refusals: Arc::default(),
        }
    }

    /// Whether there is room for `bytes` more.
    pub(crate) fn has_room(&self, growth: Growth, bytes: usize) -> bool {
        let is_guaranteed = || self.members.has_own_room(bytes, MEMBERS_PERCENT);
        match growth {
            Growth::New => self.stored.has_room(bytes, 80),
            Growth::Addition => self.stored.has_room(bytes, 90),
            Growth::Member => self.stored.has_room(bytes, 95) || is_guaranteed(),
            Growth::Replacement => self.stored.has_room(bytes, 100) || is_guaranteed(),
            Growth::Acknowledgement => self.stored.has_room_beside(bytes, &self.members, MEMBERS_PERCENT),
            Growth::Transaction => self.transactions.has_room(bytes, 100),
        }
    }

    /// As [`CoordinatorMemory::has_room`]. Without room, it logs that `what` is refused.
    pub(crate) fn admits(&self, growth: Growth, bytes: usize, what: &str) -> bool {
        let has_room = self.has_room(growth, bytes);
        if !has_room && self.refusals.is_due() {
            let (account, reason) = match growth {
                Growth::Transaction => (&self.transactions, TRANSACTIONS_FULL),
                _ => (&self.stored, self.shortage()),
            };
            tracing::warn!(used = account.used(), needed = bytes, "refusing {what}: {reason}");
        }
        has_room
    }

    /// The message for a refusal, which names the state that takes the most of the stored account.
    pub(crate) fn shortage(&self) -> &'static str {
        let parts = [
            (&self.settings, shortage!("ACLs, quotas and group configs", "Delete unused ones")),
            (
                &self.transactional_ids,
                shortage!("transactional ids", "Reuse ids, lower transactional.id.expiration.ms"),
            ),
            (&self.share_partitions, shortage!("share groups' partitions", "Delete unused share groups")),
            (&self.members, shortage!("group members", "Run fewer consumers")),
            (&self.groups, shortage!("groups and their offsets", "Delete unused groups")),
        ];
        parts.into_iter().max_by_key(|(part, _)| part.used()).map_or("", |(_, message)| message)
    }
}
