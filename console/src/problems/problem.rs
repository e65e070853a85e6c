//! One problem, as every output shows it.

use std::fmt;
use std::time::Duration;

use pillion_trace_context::redact;
use serde::{Deserialize, Serialize};

use super::codes::Code;
use super::pages::PageLink;
use super::{SUBSCRIPTION_PREFIX, commands};

const NAME_BYTES_MAX: usize = 300;
const DETAIL_BYTES_MAX: usize = 3000;

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Events are stuck or lost.
    Critical,
    /// Someone should act before that happens.
    Warning,
}

impl Severity {
    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// The part that has a problem.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Subject {
    /// Such as `broker`, `connector` or `group`.
    pub kind: String,
    /// `None` if there is only one of its kind, or if the viewer may not see it.
    pub name: Option<String>,
}

impl Subject {
    /// The only part of its kind.
    pub fn only(kind: &str) -> Self {
        Self { kind: kind.to_owned(), name: None }
    }

    /// One of several parts.
    pub fn named(kind: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), name: Some(shortened(name, NAME_BYTES_MAX)) }
    }

    /// Completes the commands in a text about this part. `NAME` stands for its name.
    pub fn complete(&self, text: &str) -> String {
        let mut text = text.to_owned();
        if let Some(name) = &self.name {
            text = commands::filled(&text, "NAME", name);
            if self.kind == "connector" {
                text = commands::for_connector(&text, name);
            }
        }
        commands::with_files(&text)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            // The JSON and the metrics keep the name of the subscription's internal group.
            Some(name) if self.kind == "group" && name.starts_with(SUBSCRIPTION_PREFIX) => {
                write!(formatter, "subscription {}", &name[SUBSCRIPTION_PREFIX.len()..])
            }
            Some(name) => write!(formatter, "{} {name}", self.kind),
            None => formatter.write_str(&self.kind),
        }
    }
}

/// Something that needs a person.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The name of a [`Code`].
    pub code: String,
    /// Its current severity.
    pub severity: Severity,
    /// The part that has it.
    pub subject: Subject,
    /// The state of the subject, without names or data.
    pub summary: String,
    /// The cause.
    pub detail: String,
    /// The action to take, in full sentences.
    pub fix: String,
    /// For a loss, the argument of `pillion dismiss`. Other problems end with their cause.
    pub loss_id: Option<String>,
    /// The console's page with buttons for the fix. Only the console's own response has it.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) page: Option<PageLink>,
    #[serde(skip)]
    pub(super) delay: Option<Delay>,
    #[serde(skip)]
    pub(super) reveals: Reveals,
}

/// The time for which a condition must last to count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Delay {
    pub(super) time: Duration,
    /// The time starts again whenever this number changes.
    pub(super) progress: u64,
    /// Whether it is a warning meanwhile, or not listed.
    pub(super) warns_meanwhile: bool,
}

/// The things in a problem that need permissions of their own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Reveals {
    pub(super) topic: Option<String>,
    pub(super) group: Option<String>,
}

impl Code {
    /// A problem of this kind, with its highest severity. Credentials are removed from `detail`.
    pub fn of(&self, subject: &Subject, detail: impl AsRef<str>) -> Problem {
        Problem {
            code: self.name.to_owned(),
            severity: self.severity,
            subject: subject.clone(),
            summary: self.summary.to_owned(),
            detail: subject.complete(&shortened(&redact::text(detail.as_ref()), DETAIL_BYTES_MAX)),
            fix: subject.complete(self.fix),
            loss_id: None,
            page: None,
            delay: None,
            reveals: Reveals::default(),
        }
    }
}

impl Problem {
    /// The summary, the cause and the fix, without the subject.
    pub fn message(&self) -> String {
        format!("{}: {}. {}", self.summary, self.detail.trim_end_matches('.'), self.fix)
    }

    /// Lowers it to a warning unless `is_critical`.
    #[must_use]
    pub fn critical_if(self, is_critical: bool) -> Self {
        if is_critical { self } else { Self { severity: Severity::Warning, ..self } }
    }

    /// Replaces the usual summary.
    #[must_use]
    pub fn with_summary(self, summary: &'static str) -> Self {
        Self { summary: summary.to_owned(), ..self }
    }

    /// Replaces the usual fix.
    #[must_use]
    pub fn with_fix(self, fix: impl Into<String>) -> Self {
        Self { fix: self.subject.complete(&fix.into()), ..self }
    }

    /// Replaces a placeholder in the commands of the fix.
    pub(super) fn filled(self, placeholder: &str, value: &str) -> Self {
        Self { fix: commands::filled(&self.fix, placeholder, value), ..self }
    }

    /// Lists it once it has lasted for `time` without a change of `progress`.
    pub(super) fn after(self, time: Duration, progress: u64) -> Self {
        Self { delay: Some(Delay { time, progress, warns_meanwhile: false }), ..self }
    }

    /// As [`after`](Self::after), but it is a warning until then.
    pub(super) fn warning_for(self, time: Duration, progress: u64) -> Self {
        Self { delay: Some(Delay { time, progress, warns_meanwhile: true }), ..self }
    }

    pub(super) fn until_dismissed(self, id: &str) -> Self {
        let fix = commands::with_files(&format!("{} Then run `pillion dismiss {id}`.", self.fix));
        Self { fix, loss_id: Some(id.to_owned()), ..self }
    }

    /// Shows its subject and cause only to users who may describe this topic and group.
    pub(super) fn revealing(self, topic: Option<&str>, group: Option<&str>) -> Self {
        Self { reveals: Reveals { topic: topic.map(str::to_owned), group: group.map(str::to_owned) }, ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.subject, self.message())
    }
}

/// A duration in a problem's detail.
pub(crate) fn age(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} minutes", seconds / 60),
        seconds @ ..172_800 => format!("{} hours", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// The [`age`] of a time in milliseconds since 1970.
pub(super) fn age_of(time_ms: i64, now_ms: i64) -> String {
    age(time_since(time_ms, now_ms))
}

/// It is zero for a time in the future.
pub(super) fn time_since(time_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(now_ms.saturating_sub(time_ms).try_into().unwrap_or(0))
}

fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(bytes_max)])
    }
}
