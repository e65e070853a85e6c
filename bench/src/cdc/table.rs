//! The table: each figure of the connector, for all sides.

use super::backlog::Shape;
use super::{kill, latency, life};
use crate::figures::number;
use crate::suite::results::{Results, Side};
use crate::suite::table::aligned;

/// What is to be known before the table is read.
pub(super) const FOOTNOTES: &str = "\
Rows have 500 bytes of payload. Everything runs on this machine: Postgres, connector, broker and consumer, which reads
committed records of a topic of one partition. Each broker has its default settings: pillion syncs before it acknowledges, Kafka
does not. Walsender: pg_recvlogical to /dev/null. Rates count from when the walsender streams until the consumer has all
rows, CPU is connector and broker, user and system. Latency counts from the commit's acknowledgement.";

/// One figure of one load.
struct Row {
    work: String,
    load: String,
    figure: &'static str,
    unit: &'static str,
}

const SIDES: [Side; 4] = [Side::Walsender, Side::Pillion, Side::Kafka, Side::Debezium];
const HEAD: [&str; 6] = ["work", "walsender", "pillion", "pillion → Kafka", "Debezium → Kafka", "pillion / walsender"];

/// The rows that something was measured for.
pub(super) fn render(results: &Results) -> String {
    let lines: Vec<_> = rows().iter().filter_map(|row| line(row, results)).collect();
    aligned(&HEAD.map(str::to_owned), &lines)
}

fn line(row: &Row, results: &Results) -> Option<[String; 6]> {
    let [walsender, ours, kafka, debezium] = SIDES.map(|side| results.median(side, &row.load, row.figure));
    let ours = ours?;
    let text =
        |value: Option<f64>| value.map_or_else(|| "–".to_owned(), |value| format!("{} {}", number(value), row.unit));
    let ratio = walsender.map_or_else(|| "–".to_owned(), |walsender| format!("{}×", number(ours / walsender)));
    Some([row.work.clone(), text(walsender), text(Some(ours)), text(kafka), text(debezium), ratio])
}

fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add = |work: &str, load: &str, figure, unit| {
        rows.push(Row { work: work.to_owned(), load: load.to_owned(), figure, unit });
    };
    for shape in Shape::ALL {
        let name = shape.name();
        add(name, name, "rows_per_s", "rows/s");
        add("… then until the slot is confirmed", name, "confirmed_after_s", "s");
        add("… connector and broker", name, "cpu_us_each", "CPU µs a row");
        add("… walsender", name, "walsender_cpu_us_each", "CPU µs a row");
        add("… connector's peak", name, "connector_peak_mb", "MB");
        add("… broker's peak", name, "broker_peak_mb", "MB");
    }
    for rate in latency::RATES {
        let name = latency::name(rate);
        add(&name, &name, "commit_to_consumer_p50_us", "µs p50");
        add("… a lone transaction of that broker", &name, latency::OWN_TRANSACTION, "µs p50");
        add("…", &name, "commit_to_consumer_p99_us", "µs p99");
        add("… connector and broker", &name, "cpu_us_each", "CPU µs a row");
    }
    let name = life::NAME;
    add("start to streaming", name, "start_to_streaming_ms", "ms");
    add("start to a row that waits", name, "start_to_first_row_ms", "ms");
    add("connector idle", name, "connector_idle_mb", "MB");
    add("broker idle", name, "broker_idle_mb", "MB");
    add("Postgres accepts again to streaming", name, "restart_to_streaming_ms", "ms");
    add("… to a new row at the consumer", name, "restart_to_row_ms", "ms");
    add("kill -9 to the standby's first row", name, "standby_to_row_ms", "ms");
    for (work, figure) in [("lost", "lost"), ("repeated", "repeated"), ("order stepped back", "steps_back")] {
        add(&format!("{}: {work}", kill::NAME), kill::NAME, figure, "rows");
    }
    rows
}
