//! The memory budget (`memory.budget.bytes`) and its division into pools.
//!
//! Each pool is a fixed share of the budget, so that one kind of load cannot take another's memory and a restart finds
//! the same limits. A pool only ever lowers a default: an explicit setting takes precedence.

mod cgroup;

use super::{BrokerConfig, SecurityProtocol};

/// Percentage of the cgroup's memory limit that becomes the default budget. The rest is left for code, stacks, allocator
/// overhead, kernel memory, the page cache and connectors in the same process.
const LIMIT_PERCENT: u64 = 60;

/// The smallest budget, which still has room for a full batch of 1 MiB in every pool that needs one.
pub(super) const BUDGET_BYTES_MIN: u64 = 8 << 20;

/// Percentage of the budget for connections that have not authenticated yet, if a listener is secured.
pub(super) const LOGIN_PERCENT: u64 = 3;
/// Percentage of the budget for the read buffers of TLS connections.
pub(super) const TLS_BUFFER_PERCENT: u64 = 3;
/// Percentage of the budget for TLS session state: 4 KiB for each connection that the request pool allows, the session
/// cache, and the buffers that records are encrypted and decrypted in.
const TLS_SESSION_PERCENT: u64 = 12;

/// The value of `memory.budget.bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BudgetSetting {
    /// A share of the cgroup's memory limit, if there is one.
    Auto,
    /// No budget.
    Unlimited,
    /// An explicit number of bytes.
    Bytes(u64),
}

impl BudgetSetting {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "-1" => Some(Self::Unlimited),
            text if text.eq_ignore_ascii_case("auto") => Some(Self::Auto),
            text => text.parse().ok().filter(|bytes| *bytes >= BUDGET_BYTES_MIN).map(Self::Bytes),
        }
    }

    pub(super) fn to_text(self) -> String {
        match self {
            Self::Auto => "auto".to_owned(),
            Self::Unlimited => "-1".to_owned(),
            Self::Bytes(bytes) => bytes.to_string(),
        }
    }

    pub(super) fn resolve(self) -> MemoryBudget {
        match self {
            Self::Auto => MemoryBudget::detect(),
            Self::Unlimited => MemoryBudget::of(None),
            Self::Bytes(bytes) => MemoryBudget::of(Some(bytes)),
        }
    }
}

/// A use of memory that outside input can grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryPool {
    /// Connections, request frames, decoded requests and responses.
    Requests,
    /// Decompression and compaction.
    Decompression,
    /// Topics and partitions.
    Topics,
    /// Consumer groups, committed offsets and transactional ids.
    Coordinators,
    /// The state of idempotent producers.
    Producers,
    /// The web console's searches and responses.
    Console,
}

impl MemoryPool {
    /// The pool's percentage of the budget. The percentages add up to 100.
    const fn percent(self) -> u64 {
        match self {
            Self::Requests => 30,
            Self::Decompression | Self::Topics => 20,
            Self::Coordinators => 12,
            Self::Producers => 3,
            Self::Console => 15,
        }
    }
}

/// The memory that outside input may make the process use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    bytes: Option<u64>,
    /// The percentage that secured listeners take. Every pool but [`MemoryPool::Requests`] shrinks to make room.
    security_percent: u64,
}

impl MemoryBudget {
    /// The name of the setting.
    pub const KEY: &'static str = "memory.budget.bytes";

    /// The default budget: a share of the memory limit of this process's cgroup, or none without a limit.
    #[must_use]
    pub fn detect() -> Self {
        Self::of(cgroup::memory_limit().map(|limit| (limit / 100 * LIMIT_PERCENT).max(BUDGET_BYTES_MIN)))
    }

    fn of(bytes: Option<u64>) -> Self {
        Self { bytes, security_percent: 0 }
    }

    /// Sets aside `reserved` bytes, as far as the smallest budget allows.
    pub(super) fn without(self, reserved: u64) -> Self {
        Self { bytes: self.bytes.map(|bytes| bytes.saturating_sub(reserved).max(BUDGET_BYTES_MIN)), ..self }
    }

    /// Sets aside the memory that a configuration's secured listeners need.
    pub(super) fn with_security(self, config: &BrokerConfig) -> Self {
        let security_percent = if config.has_listener(SecurityProtocol::uses_tls) {
            LOGIN_PERCENT + TLS_BUFFER_PERCENT + TLS_SESSION_PERCENT
        } else if config.has_listener(SecurityProtocol::uses_sasl) {
            LOGIN_PERCENT
        } else {
            0
        };
        Self { security_percent, ..self }
    }

    /// A percentage of the whole budget in bytes; `None` if there is no budget.
    pub(super) fn share(self, percent: u64) -> Option<usize> {
        self.bytes.map(|bytes| usize::try_from(bytes / 100 * percent).unwrap_or(usize::MAX))
    }

    /// The whole budget in bytes; `None` if there is none.
    #[must_use]
    pub fn bytes(self) -> Option<u64> {
        self.bytes
    }

    /// The size of a pool in bytes; `None` if there is no budget.
    #[must_use]
    pub fn pool(self, pool: MemoryPool) -> Option<usize> {
        let bytes = self.share(pool.percent())?;
        if pool == MemoryPool::Requests {
            return Some(bytes);
        }
        let others = (100 - MemoryPool::Requests.percent()) as usize;
        Some(bytes - bytes / others * self.security_percent as usize)
    }
}
