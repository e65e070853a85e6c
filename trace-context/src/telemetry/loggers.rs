//! Loggers as Kafka has them: a module's name and the least level of which it writes lines, changed while the program runs.
//!
//! What is changed lies over the filter that the program started with, or was told to reload: it stays until it is taken
//! back or the program ends. A logger without a level of its own has that of the longest name that its name begins with,
//! and at last that of [`ROOT`]. Pure but for [`LEVELS`].

use std::collections::BTreeMap;

use parking_lot::Mutex;
use thiserror::Error;
use tracing_subscriber::filter::LevelFilter;

/// The logger of whatever has no level of its own.
pub const ROOT: &str = "root";

/// What holds where a filter names no level for everything, as `tracing-subscriber` has it.
const UNSAID: LevelFilter = LevelFilter::ERROR;

/// Levels that may be changed at once; more are refused.
const CHANGED_MAX: usize = 200;

/// Characters of a logger's name; longer ones are refused.
const NAME_MAX: usize = 200;

/// The loggers listed, which are modules that write lines. Any module of these crates can be named.
const KNOWN: [&str; 34] = [
    "pillion",
    "pillion::embedded_postgres",
    "pillion::reloading",
    "pillion::sidecar",
    "pillion_broker",
    "pillion_broker::api::connection",
    "pillion_broker::api::handlers",
    "pillion_broker::api::network",
    "pillion_broker::config",
    "pillion_broker::coordinator::groups",
    "pillion_broker::coordinator::runtime",
    "pillion_broker::coordinator::transactions",
    "pillion_broker::metadata::catalogue",
    "pillion_broker::metadata::checkpoints",
    "pillion_broker::partition",
    "pillion_broker::partition::sync",
    "pillion_broker::server::kafka_directory",
    "pillion_broker::server::leftovers",
    "pillion_broker::server::maintenance",
    "pillion_broker::server::start",
    "pillion_broker::state",
    "pillion_broker::storage::log",
    "pillion_cdc",
    "pillion_cdc::connector",
    "pillion_cdc::source::polling",
    "pillion_cdc::source::replication",
    "pillion_cdc::source::snapshot",
    "pillion_client",
    "pillion_client::group",
    "pillion_client::metadata",
    "pillion_client::producer",
    "pillion_client::transaction",
    "pillion_console",
    "pillion_trace_context",
];

/// The process's levels.
static LEVELS: Mutex<Levels> = Mutex::new(Levels::new());

/// A change of a logger: another level, or back to the one it had (`None`).
pub type LoggerChange = (String, Option<LevelFilter>);

/// Why a logger is not changed.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum LoggerError {
    /// No module is called that.
    #[error("unknown logger {name}; use root or a module name, such as pillion_broker::storage::log")]
    Unknown {
        /// The name.
        name: String,
    },
    /// Everything else falls back to the root's level.
    #[error("the root logger's level cannot be deleted; set another level instead")]
    RootNeedsLevel,
    /// As many as may be are changed already.
    #[error("at most {CHANGED_MAX} loggers can have their own level; reset some of them first")]
    TooMany,
    /// The filter that came of it was refused.
    #[error("cannot apply the log levels: {reason}")]
    Filter {
        /// What is wrong with it.
        reason: String,
    },
}

/// Every logger, by name, with the level in force.
#[must_use]
pub fn loggers() -> Vec<(String, LevelFilter)> {
    LEVELS.lock().list()
}

/// Changes all of these loggers or none; with `validate_only` none in any case.
///
/// # Errors
/// For the first change that cannot be made.
pub fn change_loggers(changes: &[LoggerChange], validate_only: bool) -> Result<(), LoggerError> {
    let mut levels = LEVELS.lock();
    let changed = levels.with(changes)?;
    if !validate_only {
        super::replace_filters(&changed.filter()).map_err(|reason| LoggerError::Filter { reason })?;
        *levels = changed;
    }
    Ok(())
}

/// Puts another filter below the changes.
///
/// # Errors
/// What is wrong with it, in words; the one before stays.
pub(super) fn rebase(filter: &str) -> Result<(), String> {
    let mut levels = LEVELS.lock();
    let changed = Levels { base: filter.to_owned(), changed: levels.changed.clone() };
    super::replace_filters(&changed.filter())?;
    *levels = changed;
    Ok(())
}

/// Says which filter the program started with.
pub(super) fn begin(filter: &str) {
    filter.clone_into(&mut LEVELS.lock().base);
}

/// A filter and what lies over it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Levels {
    base: String,
    changed: BTreeMap<String, LevelFilter>,
}

impl Levels {
    const fn new() -> Self {
        Self { base: String::new(), changed: BTreeMap::new() }
    }

    fn with(&self, changes: &[LoggerChange]) -> Result<Self, LoggerError> {
        let mut levels = self.clone();
        for (name, level) in changes {
            if !is_logger(name) {
                return Err(LoggerError::Unknown { name: name.chars().take(NAME_MAX).collect() });
            }
            match level {
                Some(level) => levels.changed.insert(name.clone(), *level),
                None if name == ROOT => return Err(LoggerError::RootNeedsLevel),
                None => levels.changed.remove(name),
            };
        }
        if levels.changed.len() > CHANGED_MAX { Err(LoggerError::TooMany) } else { Ok(levels) }
    }

    /// One filter of both: of two directives for one target the later one counts.
    fn filter(&self) -> String {
        let changed = self.changed.iter().map(|(name, level)| match name.as_str() {
            ROOT => level.to_string(),
            name => format!("{name}={level}"),
        });
        std::iter::once(self.base.clone()).filter(|base| !base.is_empty()).chain(changed).collect::<Vec<_>>().join(",")
    }

    fn list(&self) -> Vec<(String, LevelFilter)> {
        let mut said: BTreeMap<String, LevelFilter> = self.base.split(',').filter_map(directive).collect();
        said.extend(self.changed.clone());
        let mut names: Vec<String> = KNOWN.iter().map(|name| (*name).to_owned()).collect();
        names.extend(said.keys().cloned().chain([ROOT.to_owned()]));
        let root = said.remove(ROOT).unwrap_or(UNSAID);
        let in_force = |name: &str| {
            let above = said.iter().filter(|(other, _)| name.starts_with(*other));
            above.max_by_key(|(other, _)| other.len()).map_or(root, |(_, level)| *level)
        };
        let levels: BTreeMap<String, LevelFilter> =
            names.into_iter().map(|name| (name.clone(), in_force(&name))).collect();
        levels.into_iter().collect()
    }
}

/// A filter's directive, where it is about a module and not about spans.
fn directive(text: &str) -> Option<(String, LevelFilter)> {
    let text = text.trim();
    if text.is_empty() || text.contains(['[', '{']) {
        return None;
    }
    match text.split_once('=') {
        Some((target, level)) => Some((target.to_owned(), level.parse().ok()?)),
        None => Some(text.parse().map_or((text.to_owned(), LevelFilter::TRACE), |level| (ROOT.to_owned(), level))),
    }
}

fn is_logger(name: &str) -> bool {
    let is_path = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b':');
    let crate_name = name.split("::").next().unwrap_or_default();
    name == ROOT || (is_path && name.len() <= NAME_MAX && KNOWN.contains(&crate_name))
}

#[cfg(test)]
mod tests;
