//! Kafka's settings that people tune at run time, of things that are not here: threads, throttles of replication.
//!
//! They are checked, kept and told, so that scripts keep working, and have no effect. None of them guards anything: what
//! would promise safety is refused instead.

use pillion_settings::Kind::{self, Int, Long};
use pillion_settings::{Change, Parser, Table, at_least};

use super::topic::fraction;
use super::{BrokerConfig, Setting};

/// The length is limited because values are stored as they were written, with any number of leading zeros.
fn kept<T: 'static>(
    name: &'static str,
    parser: Parser<T>,
    default: &'static str,
    documentation: &'static str,
) -> Setting {
    Setting::checked(name, parser.matching(|text| text.len() <= 256), default, documentation).applied(Change::Never)
}

fn count(kind: Kind, min: i128) -> Parser<i64> {
    at_least(kind, min).expecting(&format!("a number of at least {min}"))
}

/// The rows in the order of their names, with Kafka's defaults.
#[rustfmt::skip]
pub(super) static KEPT: Table<BrokerConfig> = Table::new(|| vec![
    kept("background.threads", count(Int, 1), "10", "no effect: threads are started on demand"),
    kept("follower.replication.throttled.rate", count(Long, 0), "", "no effect: replication is not throttled"),
    kept("leader.replication.throttled.rate", count(Long, 0), "", "no effect: replication is not throttled"),
    kept("log.cleaner.io.buffer.load.factor", fraction(), "0.9", "no effect: it tunes Apache Kafka's log cleaner"),
    kept("log.cleaner.io.buffer.size", count(Int, 0), "524288", "no effect: it tunes Apache Kafka's log cleaner"),
    kept("log.cleaner.threads", count(Int, 0), "1", "no effect: compaction uses one thread"),
    kept("num.io.threads", count(Int, 1), "8", "no effect: threads are started on demand"),
    kept("num.network.threads", count(Int, 1), "3", "no effect: threads are started on demand"),
    kept("num.replica.fetchers", count(Int, 1), "1", "no effect: a follower fetches all logs over one connection"),
    kept("replica.alter.log.dirs.io.max.bytes.per.second", count(Long, 0), "",
        "no effect: there is only one log directory"),
    kept("sasl.kerberos.min.time.before.relogin", at_least::<i64>(Long, i64::MIN.into()).expecting("a whole number"), "60000",
        "no effect: Kerberos is not supported"),
]);
