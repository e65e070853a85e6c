//! The memory of groups and transactional ids, over all shards of both coordinators.
//!
//! New state is refused before existing state is: see [`Growth`]. Open transactions have an account of their own, so
//! they keep working however much is stored.

use std::sync::Arc;

use crate::accounting::{Account, WarningRate};
use crate::config::MemoryBudget;

/// The percentage of the pool for open transactions.
const TRANSACTIONS_PERCENT: usize = 25;

/// A handle to the coordinators' accounts. The default has no limits.
#[derive(Debug, Clone, Default)]
pub(crate) struct CoordinatorMemory {
    /// Groups, members, committed offsets and transactional ids.
    pub(crate) stored: Account,
    /// The partitions and pending offsets of open transactions.
    pub(crate) transactions: Account,
    refusals: Arc<WarningRate>,
}

/// The kind of state that needs more memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Growth {
    /// A new group or transactional id. It may fill 80 % of the stored account.
    New,
    /// A new member or offset of an existing group. It may fill 90 %.
    Addition,
    /// A larger subscription or assignment of existing members. It may fill the whole account.
    Replacement,
    /// A partition or a pending offset of an open transaction.
    Transaction,
}

impl CoordinatorMemory {
    /// Divides a pool of `bytes`; `None` for no limits.
    pub(crate) fn new(bytes: Option<usize>) -> Self {
        let share = |percent: usize| Account::new(bytes.map(|bytes| bytes / 100 * percent));
        Self {
            stored: share(100 - TRANSACTIONS_PERCENT),
            transactions: share(TRANSACTIONS_PERCENT),
            refusals: Arc::default(),
        }
    }

    /// Whether there is room for `bytes` more. If not, it logs that `what` is refused.
    pub(crate) fn admits(&self, growth: Growth, bytes: usize, what: &str) -> bool {
        let (account, percent) = match growth {
            Growth::New => (&self.stored, 80),
            Growth::Addition => (&self.stored, 90),
            Growth::Replacement => (&self.stored, 100),
            Growth::Transaction => (&self.transactions, 100),
        };
        let has_room = account.has_room(bytes, percent);
        if !has_room && self.refusals.is_due() {
            let (users, remedy) = match growth {
                Growth::Transaction => ("open transactions", "Use fewer partitions in each transaction"),
                _ => ("groups and transactional ids", "Delete unused groups, lower transactional.id.expiration.ms"),
            };
            tracing::warn!(
                used = account.used(),
                needed = bytes,
                "refusing {what}: {users} have used their share of memory. {remedy}, or raise {}",
                MemoryBudget::KEY
            );
        }
        has_room
    }
}
