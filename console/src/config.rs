//! The console's settings, by their dotted names.

use std::net::SocketAddr;

use hyper::Uri;
use pillion_settings::{Description, Parser, Setting, Table, exact_boolean, field, text};
use pillion_trace_context::redact;
use thiserror::Error;

use crate::options;

/// The console's settings. This struct gains no fields: a new option goes into [`crate::ConsoleOptions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleConfig {
    /// `ui.listen`: where it listens; `None` for `none`, which switches it off. Default 127.0.0.1:9180: this machine only.
    pub listen: Option<String>,
    /// Whether somebody chose `listen`. The default gives way when it is taken; what was chosen does not.
    pub is_listen_given: bool,
    /// `ui.allow.writes`: whether the console may produce records, replay dead letters, manage topics, reset offsets
    /// and pause connectors. Default no.
    pub allow_writes: bool,
    /// `ui.trace.url`: where a trace is shown, with `{traceId}` in the place of its id, as
    /// `http://localhost:16686/trace/{traceId}`. Default none: ids are shown without a link.
    pub trace_url: Option<String>,
    /// `ui.sagas.url`: base address, without a slash at its end, of the service that answers `GET /sagas?state=…` and
    /// `GET /orders/{id}`, as `http://localhost:8081`. Default none: the page's sagas explain what they are for.
    pub sagas_url: Option<String>,
}

/// A setting that cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConsoleConfigError {
    /// Not a setting of the console.
    #[error("`{0}` is not a console setting")]
    Unknown(String),
    /// A value that is not taken.
    #[error("`{value}`: expected {expected}")]
    Value {
        /// What was given, with the credentials of a URL masked.
        value: String,
        /// What it may be.
        expected: &'static str,
    },
}

type Row = Setting<ConsoleConfig>;

#[rustfmt::skip]
static SETTINGS: Table<ConsoleConfig> = Table::new(|| vec![
    Row::new(ConsoleConfig::LISTEN, address().or_none("none"), ConsoleConfig::DEFAULT_LISTEN, field!(listen),
        "the address for metrics, health checks and the web console; loopback only by default; if the default port is in use, a free port is chosen"),
    Row::new(ConsoleConfig::ALLOW_WRITES, exact_boolean().verbatim(), "false", field!(allow_writes),
        "whether the web console may produce records, replay dead letters, create, configure and delete topics, reset offsets, pause connectors, and retry or discard events"),
    Row::new(ConsoleConfig::TRACE_URL, text("an http or https URL with {traceId} in it").verbatim().matching(is_trace_url).or_none(""),
        "", field!(trace_url),
        "the link target for trace ids in the web console, such as http://localhost:16686/trace/{traceId}"),
    Row::new(ConsoleConfig::SAGAS_URL, base_address().or_none(""), "", field!(sagas_url),
        "the service whose sagas the web console shows; it must serve GET /sagas?state=… and GET /orders/{id} like the example's order service; without it, no sagas are shown"),
]);

/// The console's settings, in the order of the manual.
pub fn console_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions().take(1).chain(options::SETTINGS.descriptions()).chain(SETTINGS.descriptions().skip(1))
}

impl Default for ConsoleConfig {
    fn default() -> Self {
        let blank =
            Self { listen: None, is_listen_given: false, allow_writes: false, trace_url: None, sagas_url: None };
        SETTINGS.with_defaults(blank)
    }
}

impl ConsoleConfig {
    /// Where it listens unless told otherwise.
    pub const DEFAULT_LISTEN: &'static str = "127.0.0.1:9180";
    /// Where it listens.
    pub const LISTEN: &'static str = "ui.listen";
    /// Whether it may change anything.
    pub const ALLOW_WRITES: &'static str = "ui.allow.writes";
    /// Where traces are shown.
    pub const TRACE_URL: &'static str = "ui.trace.url";
    /// Who knows of sagas.
    pub const SAGAS_URL: &'static str = "ui.sagas.url";
    /// The names of these settings. [`crate::ConsoleOptions`] has the others.
    pub const KEYS: [&'static str; 4] = [Self::LISTEN, Self::ALLOW_WRITES, Self::TRACE_URL, Self::SAGAS_URL];

    /// Takes a text as the value of a setting.
    ///
    /// # Errors
    /// [`ConsoleConfigError`]; nothing is changed then.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConsoleConfigError> {
        set(&SETTINGS, self, key, value)?;
        self.is_listen_given |= key == Self::LISTEN;
        Ok(())
    }
}

pub(crate) fn set<C>(
    table: &'static Table<C>,
    config: &mut C,
    key: &str,
    value: &str,
) -> Result<(), ConsoleConfigError> {
    let row = table.find(key).ok_or_else(|| ConsoleConfigError::Unknown(key.to_owned()))?;
    let shown = || if row.is_secret() { redact::MASK.to_owned() } else { redact::url(value) };
    row.set(config, value).map(drop).map_err(|_| ConsoleConfigError::Value { value: shown(), expected: row.reported() })
}

pub(crate) fn address() -> Parser<String> {
    let parser = text("HOST:PORT (port 0 picks a free port), or none").verbatim().matching(is_address);
    parser.reporting("HOST:PORT (port 0 picks a free one), or none")
}

fn base_address() -> Parser<String> {
    let parser = text("an http URL without user or query, such as http://localhost:8081").verbatim();
    parser.matching(is_base_address).map(|url| url.trim_end_matches('/').to_owned())
}

fn is_address(value: &str) -> bool {
    let is_named = |(host, port): (&str, &str)| !host.is_empty() && !host.contains(':') && port.parse::<u16>().is_ok();
    value.parse::<SocketAddr>().is_ok() || value.rsplit_once(':').is_some_and(is_named)
}

/// Nothing but a web page: the page makes a link of it.
fn is_trace_url(value: &str) -> bool {
    (value.starts_with("http://") || value.starts_with("https://")) && value.contains("{traceId}")
}

/// An address to put a path behind: by plain HTTP, and nothing in it that the page must not show.
fn is_base_address(value: &str) -> bool {
    let is_http = |uri: &Uri| uri.scheme_str() == Some("http") && uri.host().is_some_and(|host| !host.is_empty());
    !value.contains(['@', '#']) && value.parse::<Uri>().is_ok_and(|uri| is_http(&uri) && uri.query().is_none())
}

#[cfg(test)]
mod tests;
