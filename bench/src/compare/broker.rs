//! The loads under which the brokers are compared. They have the shapes of `make bench`, with records of 1 KiB.

use std::thread;
use std::time::Duration;

use anyhow::Result;

use super::table::Load;
use crate::connection::Connection;
use crate::figures::Figures;
use crate::limits::settle;
use crate::load::fetch::FetchLoad;
use crate::load::produce::ProduceLoad;
use crate::load::roundtrip::RoundtripLoad;
use crate::memory::with_peaks;
use crate::server::{Durability, Server};

const RECORD_BYTES: usize = 1024;
/// A bulk load ends early if it has written this many records for each second that it was given.
const BULK_RECORDS_PER_SECOND: u64 = 250_000;
const ROUNDTRIPS_PER_SECOND: u64 = 625;
/// Brokers remove a deleted topic's files in the background, which must not disturb the next load.
const DELETE_TIME: Duration = Duration::from_secs(1);

/// Runs the loads of one durability on new topics.
pub(super) fn measure(
    server: &Server,
    durability: Durability,
    round: usize,
    seconds: u64,
) -> Result<Vec<(Load, Figures)>> {
    let (target, topic) = (server.target(), format!("bulk-{round}"));
    let records = BULK_RECORDS_PER_SECOND * seconds;
    let bulk = ProduceLoad {
        target: target.clone(),
        topic: topic.clone(),
        create: true,
        partitions: 1,
        record_size: RECORD_BYTES,
        batch_records: 100,
        in_flight: 5,
        connections: 1,
        acks: -1,
        records,
        seconds: seconds as f64,
        warmup: records / 40,
        rate: 0.0,
        traced: None,
    };
    settle((bulk.records + bulk.warmup) * RECORD_BYTES as u64);
    let mut results = vec![(Load::Bulk(durability), with_peaks(&[("broker", server.process())], || bulk.run())?)];
    settle(0);
    let seconds_of_half = seconds as f64 / 2.0;
    if durability == Durability::Synced {
        let topic = format!("single-{round}");
        let single =
            ProduceLoad { topic, batch_records: 1, connections: 8, seconds: seconds_of_half, warmup: 1_000, ..bulk };
        results.push((Load::Single, single.run()?));
        settle(0);
        let (topic, count) = (format!("roundtrip-{round}"), ROUNDTRIPS_PER_SECOND * seconds);
        let roundtrip = RoundtripLoad {
            target,
            topic,
            create: true,
            record_size: RECORD_BYTES,
            count,
            warmup: count / 5,
            rate: 0.0,
            traced: None,
        };
        results.push((Load::Roundtrip, roundtrip.run()?));
    } else {
        let fetch = FetchLoad {
            target,
            topic: topic.clone(),
            max_bytes: 1 << 20,
            connections: 1,
            records: u64::MAX,
            seconds: seconds_of_half,
            copy: false,
        };
        results.push((Load::Fetch, fetch.run()?));
    }
    Connection::open(server.address())?.delete_topic(&topic)?;
    thread::sleep(DELETE_TIME);
    Ok(results)
}
