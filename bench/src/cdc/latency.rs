//! How long a row takes from its commit to a consumer of committed records, at a steady rate.
//!
//! Time counts from when Postgres has answered the commit to when the consumer has the answer with the record; a record
//! that is there earlier counts as 0.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::consumer::{Consumer, events};
use super::database::Database;
use super::relay::{Relay, Ways};
use super::scale::Scale;
use super::writers::Writers;
use crate::figures::Figures;
use crate::latency::Latencies;
use crate::load::Target;
use crate::load::transactions::TransactionsLoad;
use crate::runner::results::Side;

/// Under which all rates are found.
pub(super) const NAME: &str = "commit to consumer";
/// Rows a second.
pub(super) const RATES: [u64; 2] = [100, 1_000];

/// The figure of [`own_transaction`].
pub(super) const OWN_TRANSACTION: &str = "own_transaction_p50_us";

const SLOT: &str = "latency";
/// Rows that warm everything up.
const WARM_ROWS: u64 = 500;
const WARM_RATE: u64 = 1_000;
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The name of one rate's load.
pub(super) fn name(rate: u64) -> String {
    format!("{NAME}, {rate} rows/s")
}

/// Measures one rate.
///
/// # Errors
/// When rows do not come.
pub(super) fn measure(database: &Database, ways: &Ways, side: Side, rate: u64, scale: &Scale) -> Result<Figures> {
    database.make_slot(SLOT)?;
    let mut relay = Relay::start(ways, side, database, SLOT)?;
    let mut consumer = relay.consumer()?;
    relay.start_connector()?;
    database.wait_streaming(SLOT, || relay.check_running())?;
    let rows = rate * scale.paced_seconds;
    let warm_rows = if side == Side::Pillion { WARM_ROWS } else { WARM_RATE * scale.warm_seconds };
    let warm = Writers::start(database, 0..warm_rows, WARM_RATE)?;
    receive(&mut relay, &mut consumer, warm_rows)?;
    warm.end(database)?;

    let cpu = relay.cpu_time()?;
    let writers = Writers::start(database, warm_rows..warm_rows + rows, rate)?;
    let received = receive(&mut relay, &mut consumer, rows)?;
    let cpu = relay.cpu_time()?.saturating_sub(cpu);
    let mut latencies = Latencies::default();
    for (number, committed) in writers.end(database)? {
        let received = received.get(&number);
        ensure!(received.is_some(), "row {number} did not arrive");
        latencies.record(received.map_or(Duration::ZERO, |received| received.saturating_duration_since(committed)));
    }
    let mut figures = Figures::default();
    figures.add("rows", rows as f64);
    figures.add_latencies("commit_to_consumer", latencies);
    figures.add("cpu_us_each", cpu.as_secs_f64() * 1e6 / rows as f64);
    if side != Side::Debezium {
        figures.add(OWN_TRANSACTION, own_transaction(relay.address())?);
    }
    relay.stop(database)?;
    Ok(figures)
}

/// Microseconds that the broker takes for a transaction of one record when the one before is long complete, until
/// EndTxn is answered; Kafka's readers wait for its markers beyond that.
fn own_transaction(address: &str) -> Result<f64> {
    let load = TransactionsLoad {
        target: Target { bootstrap: address.to_owned(), server_pid: None },
        topic: "own-transactions".to_owned(),
        create: true,
        partitions: 1,
        producers: 1,
        records: 1,
        record_size: 500,
        older_protocol: false,
        pause_ms: 10,
        count: 200,
        seconds: 10.0,
        warmup: 20,
    };
    load.run()?.get("transaction_p50_us").context("no transaction was timed")
}

/// When each row came first, once so many have come.
fn receive(relay: &mut Relay, consumer: &mut Consumer, rows: u64) -> Result<HashMap<u64, Instant>> {
    let mut received = HashMap::with_capacity(rows as usize);
    let mut last = Instant::now();
    while (received.len() as u64) < rows {
        let more = consumer.poll(|header, batch| {
            let now = Instant::now();
            for event in events(header, batch)? {
                received.entry(event.number).or_insert(now);
            }
            Ok(())
        })?;
        if more > 0 {
            last = Instant::now();
        } else {
            relay.check_running()?;
            ensure!(last.elapsed() < SILENCE_MAX, "only {} of {rows} rows arrived", received.len());
        }
    }
    Ok(received)
}
