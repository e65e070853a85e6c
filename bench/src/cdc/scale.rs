//! How much of everything the suite does: for figures, or for a quick look.

/// How large and how long everything is.
#[derive(Debug, Clone)]
pub(super) struct Scale {
    /// Rows of every backlog.
    pub(super) backlog_rows: u64,
    /// Seconds of a steady load.
    pub(super) paced_seconds: u64,
    /// Seconds of 1,000 rows a second before it, where a JVM takes part: its compiler takes a core that long.
    pub(super) warm_seconds: u64,
    /// How often a connector is killed under load.
    pub(super) kills: u32,
}

impl Scale {
    /// What figures are taken from.
    pub(super) fn full() -> Self {
        Self { backlog_rows: 1_000_000, paced_seconds: 15, warm_seconds: 60, kills: 4 }
    }

    /// A quick look.
    pub(super) fn quick() -> Self {
        Self { backlog_rows: 200_000, paced_seconds: 4, warm_seconds: 5, kills: 2 }
    }
}
