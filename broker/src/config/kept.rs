//! Kafka's settings that people tune at run time, of things that are not here: threads, throttles of replication.
//!
//! They are checked, kept and told, so that scripts keep working, and have no effect. None of them guards anything: what
//! would promise safety is refused instead.

use super::{Setting, TakesEffect};
use crate::config::topic::ConfigKind;

/// A setting with the default that Kafka has; empty for none.
macro_rules! kept {
    ($kind:ident $key:literal = $default:literal, $accepts:expr, $expected:literal, $documentation:literal) => {
        Setting {
            key: $key,
            kind: ConfigKind::$kind,
            expected: $expected,
            documentation: $documentation,
            takes_effect: TakesEffect::Never,
            apply: |_, value| value.trim().parse().ok().filter($accepts).filter(|_| is_short(value)).map(|_| ()),
            show: |_| $default.to_owned(),
        }
    };
}

/// Values are stored as they were written, and a number can have any count of leading zeros.
fn is_short(value: &str) -> bool {
    value.trim().len() <= 256
}

const THREADS: fn(&i32) -> bool = |number| *number >= 1;
const BYTES: fn(&i64) -> bool = |number| *number >= 0;

/// The rows, in the order of their names.
pub(super) const KEPT: &[Setting] = &[
    kept!(Int "background.threads" = "10", THREADS, "a number of at least 1", "no effect: threads are started on demand"),
    kept!(
        Long "follower.replication.throttled.rate" = "", BYTES, "a number of at least 0",
        "no effect: replication is not throttled"
    ),
    kept!(
        Long "leader.replication.throttled.rate" = "", BYTES, "a number of at least 0",
        "no effect: replication is not throttled"
    ),
    kept!(
        Double "log.cleaner.io.buffer.load.factor" = "0.9", |share: &f64| (0.0..=1.0).contains(share),
        "a number from 0 to 1", "no effect: it tunes Apache Kafka's log cleaner"
    ),
    kept!(
        Int "log.cleaner.io.buffer.size" = "524288", |bytes: &i32| *bytes >= 0, "a number of at least 0",
        "no effect: it tunes Apache Kafka's log cleaner"
    ),
    kept!(Int "log.cleaner.threads" = "1", |number: &i32| *number >= 0, "a number of at least 0", "no effect: compaction uses one thread"),
    kept!(Int "num.io.threads" = "8", THREADS, "a number of at least 1", "no effect: threads are started on demand"),
    kept!(Int "num.network.threads" = "3", THREADS, "a number of at least 1", "no effect: threads are started on demand"),
    kept!(Int "num.replica.fetchers" = "1", THREADS, "a number of at least 1", "no effect: a follower fetches all logs over one connection"),
    kept!(
        Long "replica.alter.log.dirs.io.max.bytes.per.second" = "", BYTES, "a number of at least 0",
        "no effect: there is only one log directory"
    ),
    kept!(
        Long "sasl.kerberos.min.time.before.relogin" = "60000", |_: &i64| true, "a whole number",
        "no effect: Kerberos is not supported"
    ),
];
