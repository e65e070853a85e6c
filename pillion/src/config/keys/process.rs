//! Keys of the process itself, whatever runs in it.

use pillion_console::{ConsoleConfig, ConsoleOptions};

use super::{Change, Key, LOG_LEVEL, Part};

/// The rows.
pub(super) const KEYS: &[Key] = &[
    Key {
        name: LOG_LEVEL,
        part: Part::Process,
        kind: "text",
        expected: "error, warn, info, debug or trace, optionally followed by comma-separated MODULE=LEVEL",
        default: Some("info"),
        change: Change::OnReload,
        purpose: "the log filter, such as info,pillion_cdc=debug; PILLION_LOG and RUST_LOG take precedence",
    },
    Key {
        name: ConsoleConfig::LISTEN,
        part: Part::Process,
        kind: "text",
        expected: "HOST:PORT (port 0 picks a free port), or none",
        default: Some(ConsoleConfig::DEFAULT_LISTEN),
        change: Change::AtStart,
        purpose: "the address for metrics, health checks and the web console; loopback only by default, because there is no authentication; if the default port is in use, a free port is chosen",
    },
    Key {
        name: ConsoleOptions::METRICS_LISTEN,
        part: Part::Process,
        kind: "text",
        expected: "HOST:PORT (port 0 picks a free port), or none",
        default: Some("none"),
        change: Change::AtStart,
        purpose: "the address of a second listener that serves only /healthz, /readyz and /metrics, for probes and Prometheus",
    },
    Key {
        name: ConsoleOptions::ALLOWED_HOSTS,
        part: Part::Process,
        kind: "text",
        expected: "host names separated by commas; *.example.com matches subdomains, and * every name",
        default: None,
        change: Change::AtStart,
        purpose: "the Host names that both listeners accept in addition to localhost and IP addresses; without it, only a listener on a loopback address checks the name",
    },
    Key {
        name: ConsoleConfig::ALLOW_WRITES,
        part: Part::Process,
        kind: "boolean",
        expected: "true or false",
        default: Some("false"),
        change: Change::AtStart,
        purpose: "whether the web console may produce records, replay dead letters, create, configure and delete topics, reset offsets and pause connectors",
    },
    Key {
        name: ConsoleConfig::TRACE_URL,
        part: Part::Process,
        kind: "text",
        expected: "an http or https URL with {traceId} in it",
        default: None,
        change: Change::AtStart,
        purpose: "the link target for trace ids in the web console, such as http://localhost:16686/trace/{traceId}",
    },
    Key {
        name: ConsoleConfig::SAGAS_URL,
        part: Part::Process,
        kind: "text",
        expected: "an http URL without user or query, such as http://localhost:8081",
        default: None,
        change: Change::AtStart,
        purpose: "the service whose sagas the web console shows; it must serve GET /sagas?state=… and GET /orders/{id} like the example's order service; without it, no sagas are shown",
    },
];
