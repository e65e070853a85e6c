//! Tables whose records may differ from their rows, and the stages of their resynchronization.

use serde::{Deserialize, Serialize};

use super::SnapshotOptions;
use crate::postgres::TableName;

/// The cause and the fix for a table that cannot be snapshotted.
pub(crate) const NO_KEY: &str = "it has no primary key or unique index on published NOT NULL columns, other than masked or excluded ones outside the record key. Add one";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stale(pub(crate) Cause, pub(crate) Stage);

/// The event that the WAL does not carry. The stored names are short because every commit may carry thousands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Cause {
    /// The table is new to a topic that has records, or some of its changes were not captured.
    Gap,
    Key,
    Columns,
    Default,
    Rewritten,
    /// A rewrite that a change of a column explains.
    #[serde(rename(serialize = "rewritten"))]
    Retyped,
    Truncated,
    #[serde(rename = "attached")]
    PartitionAttached,
    #[serde(rename = "removed")]
    PartitionRemoved,
    Publication,
    Topic,
    /// A first snapshot ended early, and it had withheld changes.
    Unfinished,
    Request,
    /// The table has no fingerprint to compare with.
    Upgrade,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Stage {
    /// The rows are being published.
    Rows,
    /// The same, but `on.error` has handled one of them, which would now look deleted.
    SomeRows,
    /// The rows are published. Keys whose last record was committed before this LSN are being deleted.
    Deletes(u64),
    /// Nothing happens until an operator acts.
    Held(Hold),
}

/// The parts of a resynchronization that its causes call for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Work {
    Rows,
    /// The same, with a search for removed rows although none are expected.
    Checked,
    Deletes,
    Both,
}

/// The reason for which a table is only reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Hold {
    Mode,
    Size,
    Stopped,
    Skipped,
    NotUnique,
    OtherSource,
    Encoding,
    Unreadable,
    Retention,
    /// A truncate for which the options allow no complete deletes. A restart finds this reason again.
    #[serde(rename(serialize = "mode"))]
    IncompleteTruncate,
}

/// Why a table's records may differ from its rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Staleness {
    /// What happens next.
    pub state: StaleState,
    /// The cause, and the fix if an operator has to act.
    pub reason: String,
}

/// What happens next to a stale table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StaleState {
    /// The connector is resynchronizing it, or will when its turn comes.
    Resynchronizing,
    /// It stays stale until an operator acts.
    Reported,
    /// It is selected but cannot be captured, so its changes are not published. It is resynchronized once it can be.
    LeftOut,
}

impl StaleState {
    /// The name in metrics and in the console's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Resynchronizing => "resynchronizing",
            Self::Reported => "reported",
            Self::LeftOut => "left_out",
        }
    }
}

impl Cause {
    pub(super) fn work(self) -> Work {
        match self {
            Cause::Columns | Cause::Default | Cause::PartitionAttached => Work::Rows,
            Cause::Truncated | Cause::PartitionRemoved => Work::Deletes,
            Cause::Retyped => Work::Checked,
            _ => Work::Both,
        }
    }

    /// A report shows the cause with the highest rank, so that a routine one hides no other.
    pub(super) fn rank(self) -> u8 {
        match self {
            Cause::Publication => 0,
            Cause::Truncated | Cause::PartitionRemoved => 1,
            Cause::Key | Cause::Topic => 3,
            _ => 2,
        }
    }

    /// Whether the resynchronization starts at once, even if the brokers' free space is unknown.
    pub(super) fn is_urgent(self) -> bool {
        matches!(self, Cause::Gap | Cause::Topic | Cause::Request | Cause::Unfinished)
    }

    pub(crate) fn text(self) -> &'static str {
        match self {
            Cause::Gap => "the table was replaced, or was not captured for a time",
            Cause::Key => "the record key has changed",
            Cause::Columns => "a column, an enum label or a column option has changed",
            Cause::Default => "a column was added with values for the existing rows",
            Cause::Rewritten | Cause::Retyped => "the table or a partition was truncated or rewritten",
            Cause::Truncated => "the table or a partition was truncated",
            Cause::PartitionAttached => "a partition was attached with rows",
            Cause::PartitionRemoved => "a partition was detached or dropped",
            Cause::Publication => "the publication was altered, which matters only if it omitted changes for a time",
            Cause::Topic => "the topic was deleted or replaced",
            Cause::Unfinished => "the first snapshot was not completed",
            Cause::Upgrade => "the table was altered shortly before pillion was upgraded",
            Cause::Request => "a resynchronization was requested",
        }
    }
}

impl Stale {
    pub(crate) fn is_held(self) -> bool {
        matches!(self.1, Stage::Held(_))
    }

    /// The state for people. `has_key`: whether a snapshot can read the table.
    pub(crate) fn describe(self, table: &TableName, has_key: bool, options: &SnapshotOptions) -> Staleness {
        let (Stale(cause, stage), resync) = (self, format!("`pillion cdc resync {table}`"));
        let accept = format!("or accept that with `pillion cdc resync --dismiss {table}`");
        let missing = |reason: &str, fix: &str| format!("Deletes may be missing, because {reason}. {fix}, {accept}");
        let next = match stage {
            Stage::Rows | Stage::SomeRows if !has_key => {
                format!("The table cannot be resynchronized, because {NO_KEY}, {accept}")
            }
            Stage::Rows | Stage::SomeRows | Stage::Deletes(_) => {
                return Staleness { state: StaleState::Resynchronizing, reason: cause.text().to_owned() };
            }
            Stage::Held(Hold::Mode) => {
                format!(
                    "Run {resync}, which also publishes deletes for removed rows, {accept}. `pillion cdc snapshot {table}` publishes only the rows. With resync.mode=always, the connector resynchronizes by itself"
                )
            }
            Stage::Held(Hold::Size) => format!(
                "The table's records may not fit on the brokers' disks. Check their free space and run {resync}"
            ),
            Stage::Held(Hold::Stopped) => format!("Its snapshot was stopped. Run {resync}"),
            Stage::Held(Hold::Skipped) => format!(
                "skipped.operations withholds its deletes, or an error has left rows unpublished; the log names those. Remove the setting or correct the rows before you run {resync}, {accept}"
            ),
            Stage::Held(Hold::NotUnique) => missing("the record key is not unique", "Give it a unique index"),
            Stage::Held(Hold::OtherSource) => {
                missing("the topic has records of another source", "Give the table a topic of its own")
            }
            Stage::Held(Hold::Encoding) => missing(
                "the topic has keys in an earlier encoding, whose deletes could match live rows",
                "Remove the topic with `pillion topic delete TOPIC`, after which the connector fills a new one",
            ),
            Stage::Held(Hold::Unreadable) => missing(
                "the connector may not read the topic",
                &format!(
                    "Allow READ on it, as `pillion acl grant USER --connector --topic-prefix PREFIX` does, and run {resync}"
                ),
            ),
            Stage::Held(Hold::IncompleteTruncate) => {
                missing("snapshot.mode=no_data or skipped.operations withholds some records", &format!("Run {resync}"))
            }
            Stage::Held(Hold::Retention) => {
                missing("retention has removed records from the topic", &retention_fix(options, &resync))
            }
        };
        Staleness { state: StaleState::Reported, reason: format!("{}. {next}", cause.text()) }
    }
}

/// The advice for a topic whose expired records hide the keys of removed rows.
fn retention_fix(options: &SnapshotOptions, resync: &str) -> String {
    if options.needs_keyless_records {
        format!(
            "A compacted topic would refuse this connector's truncates. Run {resync} and remove such rows from your copies"
        )
    } else if options.owes_truncates {
        // A rebuilt sink would read the earlier truncates again.
        format!("Set its cleanup.policy=compact and run {resync}")
    } else {
        format!("Set its cleanup.policy=compact, run {resync} and rebuild its consumers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::CaptureOptions;

    fn advice(settings: &[(&str, &str)], cause: Cause, hold: Hold) -> String {
        let mut options = CaptureOptions::default();
        for (name, value) in settings {
            options.set(name, value).unwrap().unwrap();
        }
        Stale(cause, Stage::Held(hold)).describe(&"public.items".parse().unwrap(), true, &options.snapshot).reason
    }

    #[test]
    fn compaction_is_advised_only_if_the_connector_can_use_a_compacted_topic() {
        let truncates = ("skipped.operations", "none");
        for (settings, is_advised) in [
            (&[][..], true),
            (&[truncates], true),
            (&[truncates, ("snapshot.mode", "no_data")], false),
            (&[("snapshot.mode", "no_data"), truncates], false),
            (&[truncates, ("truncate.event.mode", "every-partition")], false),
            (&[("skipped.operations", "d")], false),
        ] {
            let text = advice(settings, Cause::Truncated, Hold::Retention);
            assert_eq!(text.contains("cleanup.policy=compact"), is_advised, "{text}");
        }
    }
}
