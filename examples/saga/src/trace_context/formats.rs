//! Which headers are read and written: `OTEL_PROPAGATORS`, which the Rust SDK leaves to its user.

use std::sync::LazyLock;

use super::b3;

/// Each name, the headers it reads, and those it writes.
const KNOWN: [(&str, &[&str], &[&str]); 5] = [
    ("tracecontext", &["traceparent", "tracestate"], &["traceparent", "tracestate"]),
    ("baggage", &["baggage"], &["baggage"]),
    ("b3", &b3::FIELDS, &["b3"]),
    ("b3multi", &b3::FIELDS, &["x-b3-traceid", "x-b3-spanid", "x-b3-sampled"]),
    ("none", &[], &[]),
];

/// What the environment asks for.
pub(super) static CHOSEN: LazyLock<Formats> =
    LazyLock::new(|| Formats::named(&std::env::var("OTEL_PROPAGATORS").unwrap_or_default()));

/// Where it asks for nothing that is known: W3C and B3 in, W3C out.
pub(super) static DEFAULT: LazyLock<Formats> = LazyLock::new(|| Formats {
    written: Formats::named("tracecontext,baggage").written,
    ..Formats::named("tracecontext,baggage,b3")
});

/// Names of headers, in lower case.
#[derive(Clone, Default)]
pub(super) struct Formats {
    pub(super) read: Vec<&'static str>,
    /// In the order in which they are written.
    pub(super) written: Vec<&'static str>,
    /// What was asked for and is not built in.
    pub(super) unknown: Vec<String>,
}

impl Formats {
    /// Of a list with commas.
    pub(super) fn named(list: &str) -> Formats {
        let mut names: Vec<_> = list.split(',').map(|name| name.trim().to_ascii_lowercase()).collect();
        let mut chosen: Option<Formats> = None;
        for (_, read, written) in KNOWN.iter().filter(|(known, ..)| names.iter().any(|name| name == known)) {
            let chosen = chosen.get_or_insert_default();
            chosen.read.extend(*read);
            chosen.written.extend(*written);
        }
        names.retain(|name| !name.is_empty() && KNOWN.iter().all(|(known, ..)| name != known));
        Formats { unknown: names, ..chosen.unwrap_or_else(|| DEFAULT.clone()) }
    }
}
