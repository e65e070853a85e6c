//! Finds out from a subscription's tables whether a worker is running.

use serde::{Deserialize, Serialize};

use super::database::Database;
use super::worker_version::RUNNING_SECONDS;

/// The state of a subscription's workers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workers {
    /// A worker has just sent its heartbeat.
    Running,
    /// Workers have run, and their heartbeats have ended.
    Stopped,
    /// No worker has ever sent a heartbeat, and no event has been handled.
    NeverStarted,
    /// No worker has sent a heartbeat, but a program that sends none may have handled events.
    #[default]
    Unknown,
}

impl Workers {
    /// Whether a worker is running, if that is known.
    pub fn is_running(self) -> Option<bool> {
        match self {
            Self::Running => Some(true),
            Self::Stopped | Self::NeverStarted => Some(false),
            Self::Unknown => None,
        }
    }

    /// A sentence for an operator, unless a worker is running.
    pub fn warning(self) -> Option<&'static str> {
        match self {
            Self::Running => None,
            Self::Stopped => Some("no worker is running, so events wait until one starts"),
            Self::NeverStarted => Some("no worker has started yet, so events wait until one does"),
            Self::Unknown => Some("pillion cannot tell whether a worker is running, because none has sent a heartbeat"),
        }
    }
}

/// A query for the name of a [`Workers`]. A worker that takes every type requests none, and only notes its version.
/// Without any heartbeat, a program may be taking events if more of them have left the table than were discarded.
pub(super) fn query(database: &Database<'_>) -> String {
    database.sql(&format!(
        "SELECT CASE
            WHEN requested_at IS NOT NULL THEN CASE WHEN requested_at > now() - {{running_time}} THEN 'running' ELSE 'stopped' END
            WHEN noted_at > extract(epoch FROM now()) - {RUNNING_SECONDS} THEN 'running'
            WHEN noted_at > 0 THEN 'stopped'
            WHEN coalesce((SELECT min(seq) - 1 FROM {{table}}), (SELECT highest_seq FROM {{table_owner}}), 0)
                > (SELECT count(*) FROM {{table_skipped}} WHERE discard IS NOT NULL) THEN 'unknown'
            ELSE 'never-started' END
         FROM (SELECT last_value / 1000 FROM {{table_worker_version}}) version (noted_at) LEFT JOIN {{table_workers}} ON true"
    ))
}
