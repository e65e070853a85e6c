//! A subscription's settings.

use std::time::Duration;

use pillion_client::SecurityConfig;
use pillion_settings::Kind::{List, Text};
use pillion_settings::{Description, Form, Parser, Setting, Table, choice, exact_boolean, field, number, text};
use regex_lite::Regex;

use super::senders::Senders;
use crate::config::{DEFAULT_BOOTSTRAP, OnFailure};
use crate::postgres::{PostgresUrl, TableName};
use crate::router::is_topic_name;

/// Leaves room for the longest suffix within PostgreSQL's 63 bytes.
const TABLE_NAME_BYTES_MAX: usize = 47;

/// The shortest default time for which delivered events are remembered. It covers the outboxes of other processes.
pub const DEFAULT_ID_RETENTION_MIN: Duration = Duration::from_secs(21 * 24 * 3600);
/// The longest limited time for which they are remembered, which is a hundred years.
pub const ID_RETENTION_MAX: Duration = Duration::from_secs(3_153_600_000);

/// The settings of one subscription.
#[derive(Debug, Clone)]
pub struct SubscriptionConfig {
    /// The name of its section.
    pub name: String,
    /// The database that receives the events.
    pub postgres: PostgresUrl,
    /// The cluster that has the topics.
    pub bootstrap_servers: Vec<String>,
    /// TLS and SASL towards that cluster.
    pub security: SecurityConfig,
    /// The topics that are subscribed by name.
    pub topics: Vec<String>,
    /// A regular expression for the whole names of further topics.
    pub pattern: Option<String>,
    /// The table of events.
    pub table: TableName,
    /// The number of events in the table at which delivery waits.
    pub pending_max: u64,
    /// The size of their keys, payloads and headers at which delivery waits.
    pub table_bytes_max: u64,
    /// Whether `pillion dev` has added it, so that it may have no worker.
    pub is_implicit: bool,
    /// Whether its database is that of `pillion dev`, whose tables are filled again after a reset.
    pub is_disposable: bool,
    /// Whether the cluster is pillion's own broker, which decides the advice for positions from another cluster.
    pub uses_own_broker: bool,
    /// The connectors that it waits for after a restore of a database.
    pub senders: Senders,
    pub(super) starts_at_end: bool,
    pub(super) id_header: Option<String>,
    /// `None` keeps the ids for ever.
    pub(super) id_retention: Option<Duration>,
    pub(super) record_bytes_max: usize,
    pub(super) on_failure: OnFailure,
    pub(crate) auto_init: bool,
}

type Row = Setting<SubscriptionConfig>;

#[rustfmt::skip]
static SETTINGS: Table<SubscriptionConfig> = Table::new(|| vec![
    Row::new("topics", topics(), "", field!(topics), "the topics to deliver; a missing one is waited for"),
    Row::new("topics.pattern", pattern().optional().form(Form::Patterns), "", field!(pattern),
        "the patterns for the whole names of further topics; they match no name that starts with two underscores"),
    Row::new("table", table(), "public.received_events", field!(table),
        "the table that receives the events; its name is the prefix of the other tables and of the functions"),
    Row::new("auto.offset.reset", choice(&[("earliest", false), ("latest", true)]), "earliest", field!(starts_at_end),
        "the start in a topic that exists when it is first subscribed; later topics and partitions are read from their start"),
    Row::new("deduplicate.header", text("a header name, or none").matching(|it| !it.is_empty()).or_none("none"), "id", field!(id_header),
        "the header with the event's id; a record that repeats the topic, key, id, type and payload of an earlier one is skipped"),
    Row::new("deduplicate.retention.ms", id_retention(), "-1", field!(id_retention),
        "the time for which delivered events are remembered; if every outbox is pruned, the default is three times the longest outbox.retention.ms, and at least 21 days"),
    Row::new("max.pending", number(1..=1_000_000_000), "1000000", field!(pending_max),
        "the number of events in the table at which delivery waits for the handlers"),
    Row::new("max.table.bytes", number(1024..=1 << 50), "1073741824", field!(table_bytes_max),
        "the size of the keys, payloads and headers in the table at which delivery waits for the handlers"),
    Row::new("max.record.bytes", number(1024..=1 << 26), "2097152", field!(record_bytes_max),
        "the maximum size of a decompressed record; a larger one stops the subscription"),
    Row::new("on.failure", choice(&[("stop", OnFailure::Stop), ("pause", OnFailure::Pause)]), "pause", field!(on_failure),
        "the action after a fatal error: stop exits; pause reports the error and retries the subscription"),
    Row::new("auto.init", exact_boolean(), "false", field!(auto_init),
        "whether to create missing tables and functions, and to update the functions; default: the top-level value"),
]);

/// The settings that only a subscription's section has, in the order of the manual.
pub fn subscription_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions()
}

impl SubscriptionConfig {
    /// The defaults, which have no topic.
    pub fn new(name: &str, postgres: PostgresUrl) -> Self {
        SETTINGS.with_defaults(Self {
            name: name.to_owned(),
            postgres,
            bootstrap_servers: vec![DEFAULT_BOOTSTRAP.to_owned()],
            security: SecurityConfig::default(),
            topics: Vec::new(),
            pattern: None,
            table: TableName { schema: String::new(), name: String::new() },
            pending_max: 0,
            table_bytes_max: 0,
            is_implicit: false,
            is_disposable: false,
            uses_own_broker: false,
            senders: Senders::default(),
            starts_at_end: false,
            id_header: None,
            id_retention: None,
            record_bytes_max: 0,
            on_failure: OnFailure::Pause,
            auto_init: false,
        })
    }

    /// Sets one of [`subscription_settings`].
    ///
    /// # Errors
    /// A description of the valid values.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let row = SETTINGS.find(key).ok_or("unknown key")?;
        row.set(self, value).map(drop).map_err(|_| format!("expected {}", row.reported()))
    }

    /// The client id, and the consumer group to which the offsets are copied for lag monitoring.
    pub fn group(&self) -> String {
        format!("pillion-subscription-{}", self.name)
    }

    /// Whether it recognizes an event that is published again.
    pub fn skips_repeats(&self) -> bool {
        self.id_header.is_some()
    }

    /// A test of whether the subscription includes a topic.
    pub fn topic_filter(&self) -> impl Fn(&str) -> bool + use<> {
        let selection = regex_lite::Regex::new(&self.selection());
        move |topic| selection.as_ref().is_ok_and(|it| it.is_match(topic))
    }

    /// The time for which checkpoints and the fingerprints of ignored events are kept. No rebuilt topic needs them.
    pub(super) fn history_retention(&self) -> Duration {
        self.id_retention.unwrap_or(DEFAULT_ID_RETENTION_MIN)
    }

    /// One regular expression for all subscribed topics.
    pub(super) fn selection(&self) -> String {
        let names = self.topics.iter().map(|name| regex_lite::escape(name));
        format!("^(?:{})$", names.chain(self.pattern.clone()).collect::<Vec<_>>().join("|"))
    }
}

fn id_retention() -> Parser<Option<Duration>> {
    let milliseconds = number::<u64>(1000..=ID_RETENTION_MAX.as_millis() as i128);
    milliseconds.expecting("1000 or more, or -1 for ever").duration(1).or_none("-1")
}

fn topics() -> Parser<Vec<String>> {
    Parser::new(List, "comma-separated topic names", |list| {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        let names: std::collections::BTreeSet<_> = names.collect();
        names.into_iter().map(|name| is_topic_name(name).then(|| name.to_owned())).collect()
    })
    .reporting("comma-separated topic names; use topics.pattern for a regular expression")
}

fn pattern() -> Parser<String> {
    Parser::new(List, "comma-separated regular expressions", |list| {
        Some(alternatives(list)).filter(|it| !it.is_empty() && Regex::new(it).is_ok())
    })
    .reporting("a regular expression, or several with commas between")
    .shown(String::clone)
}

/// Joins a list into one expression. No topic's name has a comma, a semicolon or a space, so outside brackets they are separators.
fn alternatives(list: &str) -> String {
    let (mut depth, mut is_in_class, mut is_escaped) = (0_u32, false, false);
    let is_separator = |character: char| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match character {
            _ if was_escaped => {}
            '\\' => is_escaped = true,
            '[' | ']' => is_in_class = character == '[',
            _ if is_in_class => {}
            '(' | '{' => depth += 1,
            ')' | '}' => depth = depth.saturating_sub(1),
            _ => return depth == 0 && (matches!(character, ',' | ';' | '|') || character.is_whitespace()),
        }
        false
    };
    // The flag `x` gives spaces and line breaks another meaning.
    if list.starts_with("(?x") {
        // A final comment must not hide the bracket that later encloses the expression.
        return if list.contains('#') { format!("{}\n", list.trim_end()) } else { list.to_owned() };
    }
    Vec::from_iter(list.split(is_separator).filter(|entry| !entry.is_empty())).join("|")
}

/// The names appear in function bodies and comments, so they have no character that could end one.
fn table() -> Parser<TableName> {
    Parser::new(Text, "[schema.]table of letters, digits, _ and -, with a table name of at most 47 bytes", |text| {
        let is_plain = text.chars().all(|character| character.is_alphanumeric() || "._-".contains(character));
        text.parse().ok().filter(|table: &TableName| is_plain && table.name.len() <= TABLE_NAME_BYTES_MAX)
    })
}
