//! The console within `memory.budget.bytes`.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use pillion_client::{
    CommittedOffset, Compression, GroupMetadata, Header, ProducerConfig, ProducerRecord, TransactionalConfig,
};
use pillion_test_kit::Process;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Broker, request};

/// The default budget in a container of 64 MiB.
const SHIPPED: &str = "memory.budget.bytes=40265280";
/// A budget in which the console cannot hold a batch of 600 KB.
const SMALL: &str = "memory.budget.bytes=16777216";

fn record(partition: i32, timestamp_ms: i64, value: impl Into<Bytes>) -> ProducerRecord {
    let (partition, timestamp_ms, value) = (Some(partition), Some(timestamp_ms), Some(value.into()));
    ProducerRecord { topic: "t".into(), partition, timestamp_ms, value, ..ProducerRecord::default() }
}

fn numbers(found: &Value, member: &str) -> Vec<i64> {
    found["records"].as_array().into_iter().flatten().filter_map(|record| record[member].as_i64()).collect()
}

impl Broker {
    /// Produces each record in a batch of its own.
    async fn produce(&self, compression: Compression, records: impl IntoIterator<Item = ProducerRecord>) -> Result<()> {
        let producer = self.client.producer(ProducerConfig { compression, ..ProducerConfig::default() });
        for record in records {
            producer.send(record).await?.await?;
        }
        Ok(())
    }

    /// The growth of the peak resident memory during `work`, in MiB.
    async fn growth(&self, work: impl Future<Output = Result<()>>) -> Result<u64> {
        let process = Process::new(self.pillion.process_id().context("it runs")?);
        let before = process.approximate_own_bytes()?;
        let (mut peak, mut work) = (before, std::pin::pin!(work));
        loop {
            tokio::select! {
                done = &mut work => return done.map(|()| (peak - before) >> 20),
                () = tokio::time::sleep(std::time::Duration::from_millis(1)) => {}
            }
            peak = peak.max(process.approximate_own_bytes()?);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_views_of_large_records_stay_within_the_budget() -> Result<()> {
    let broker = Broker::start(&[SHIPPED]).await?;
    broker.create(&["t"], 6).await?;
    let value = Bytes::from("x".repeat(900_000) + "needle");
    broker.produce(Compression::None, (0..48).map(|number| record(number % 6, number.into(), value.clone()))).await?;
    let views = async {
        let paths = ["/api/messages?topic=t&limit=10", "/api/message?topic=t&partition=0&offset=0"];
        for (status, body) in try_join_all(paths.iter().cycle().take(8).map(|path| broker.get(path))).await? {
            ensure!(status == 200 || (status == 503 && body.contains("memory.budget.bytes")), "{status} {body}");
        }
        let found = broker.json("/api/messages?topic=t&limit=4&value=needle").await?;
        assert_eq!(numbers(&found, "timestampMs"), [47, 46, 45, 44]);
        assert_eq!(found["records"][0]["value"], json!({ "text": "x".repeat(2048), "bytes": 900_006, "cut": true }));
        assert_eq!(broker.json(paths[1]).await?["value"]["cut"], false);
        let (_, downloaded) = broker.get("/api/message/download?topic=t&partition=0&offset=0&field=value").await?;
        ensure!(downloaded.as_bytes() == value, "{} bytes were downloaded", downloaded.len());
        Ok(())
    };
    // The allocator keeps freed memory per thread, so this is more than the pool.
    let growth = broker.growth(views).await?;
    ensure!(growth < 20, "{growth} MiB");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_record_larger_than_the_pool_is_searched_to_its_end() -> Result<()> {
    let broker = Broker::start(&[SHIPPED, "message.max.bytes=20000000"]).await?;
    broker.create(&["t"], 1).await?;
    let needle = "0123456789".repeat(500);
    let headers = vec![Header { key: "kind".into(), value: Some("large one".into()) }];
    // The needle spans two of the decoder's buffers.
    let large = ProducerRecord { headers, ..record(0, 1, "x".repeat((8 << 20) - 2_000) + &needle) };
    broker.produce(Compression::Zstd, [large, record(0, 2, "small")]).await?;
    for filter in [format!("value={needle}"), "header=kind=large".to_owned(), "header=kind".to_owned()] {
        let found = broker.json(&format!("/api/messages?topic=t&{filter}")).await?;
        assert_eq!((numbers(&found, "offset"), &found["tooLarge"]), (vec![0], &json!([])), "{:.20}", filter);
    }
    for filter in ["value=9x", "header=kin", "header=kind=small", "key=x"] {
        assert_eq!(broker.json(&format!("/api/messages?topic=t&{filter}")).await?["records"], json!([]), "{filter}");
    }
    let one = broker.json("/api/message?topic=t&partition=0&offset=0").await?;
    assert_eq!((&one["value"]["cut"], &one["headers"][0]["value"]["text"]), (&json!(true), &json!("large one")));
    let (status, body) = broker.get("/api/message/download?topic=t&partition=0&offset=0&field=value").await?;
    ensure!(status == 507 && body.contains("memory.budget.bytes"), "{status} {body:.200}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_do_not_fit_are_reported_and_the_others_are_shown() -> Result<()> {
    let broker = Broker::start(&[SMALL]).await?;
    broker.create(&["t"], 1).await?;
    broker
        .produce(Compression::None, [record(0, 1, "a"), record(0, 2, vec![b'x'; 600_000]), record(0, 3, "b")])
        .await?;
    broker.produce(Compression::Zstd, [record(0, 4, vec![b'x'; 3_000_000]), record(0, 5, "c")]).await?;
    let too_large = [1, 3].map(|offset| json!({ "partition": 0, "offset": offset, "lastOffset": offset }));
    for (from, offsets) in [("latest", vec![4, 2, 0]), ("earliest", vec![0, 2, 4])] {
        let found = broker.json(&format!("/api/messages?topic=t&from={from}")).await?;
        assert_eq!((numbers(&found, "offset"), &found["tooLarge"]), (offsets, &json!(too_large)), "{found}");
        ensure!(found["truncated"].as_str().is_some_and(|text| text.contains("memory.budget.bytes")), "{found}");
    }
    for offset in [1, 3] {
        let (status, body) = broker.get(&format!("/api/message?topic=t&partition=0&offset={offset}")).await?;
        ensure!(status == 507 && body.contains("memory.budget.bytes"), "{status} {body}");
    }
    broker.pillion.log_with("the batch of this record is too large").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_records_are_found_across_uneven_partitions_without_aborted_ones() -> Result<()> {
    let broker = Broker::start(&["transaction.state.log.num.partitions=1"]).await?;
    broker.create(&["t"], 3).await?;
    broker
        .produce(Compression::None, (0..40).map(|time| record(if time < 10 { time % 2 } else { 2 }, time.into(), "v")))
        .await?;
    let producer = broker.client.transactional_producer(TransactionalConfig::new("writer")).await?;
    for time in [40, 41, 42] {
        let transaction = producer.begin().await?;
        transaction.send(record(0, time, "v")).await?.await?;
        if time == 41 {
            transaction.abort().await?
        } else {
            transaction.commit().await?
        };
    }
    let found = broker.json("/api/messages?topic=t&limit=20").await?;
    assert_eq!(numbers(&found, "timestampMs"), Vec::from_iter((22..=40).chain([42]).rev()));
    let found = broker.json("/api/messages?topic=t&limit=200").await?;
    assert_eq!((numbers(&found, "offset").len(), &found["resume"]), (42, &Value::Null));
    for (offset, status) in [(5, 200), (6, 404), (7, 404), (9, 200), (99, 404)] {
        assert_eq!(
            broker.get(&format!("/api/message?topic=t&partition=0&offset={offset}")).await?.0,
            status,
            "{offset}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_past_the_budget_is_refused_while_probes_and_scrapes_are_served() -> Result<()> {
    let broker = Broker::start(&[SMALL, "ui.allow.writes=true"]).await?;
    broker.create(&["t"], 1).await?;
    // A request that waits for its body holds the memory of a search. The server asks for the body once it has that.
    let mut holding = TcpStream::connect(&broker.console).await?;
    let head = "POST /api/messages HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nx-pillion-console: 1\r\n\
                content-type: application/json\r\ncontent-length: 2\r\nexpect: 100-continue\r\n\r\n";
    holding.write_all(head.as_bytes()).await?;
    holding.read_u8().await?;
    let (status, body) = broker.get("/api/messages?topic=t").await?;
    ensure!(status == 503 && body.contains("memory.budget.bytes"), "{status} {body}");
    broker.pillion.log_with("raise memory.budget.bytes").await?;
    for path in ["/healthz", "/metrics", "/api/overview", "/api/topics", "/"] {
        assert_eq!(broker.get(path).await?.0, 200, "{path}");
    }
    holding.write_all(b"{}").await?;
    holding.read_to_end(&mut Vec::new()).await?;
    broker.json("/api/messages?topic=t").await?;
    // One byte more than a quarter of a search's memory, so that the server reads all of it.
    let body = "x".repeat(412_876);
    let (status, body) = request(&broker.console, "localhost", "/api/messages", Some(&body)).await?;
    ensure!(status == 413 && body.contains("memory.budget.bytes"), "{status} {body}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_metrics_are_bounded_by_size_and_say_what_they_omit() -> Result<()> {
    let broker = Broker::start(&[SHIPPED]).await?;
    let topics: Vec<String> = (0..600).map(|number| format!("{number:03}{}", "t".repeat(240))).collect();
    broker.create(&topics, 1).await?;
    for number in 0..30 {
        let group = GroupMetadata::outside(format!("{number:02}{}", "g".repeat(10_000)));
        let offset = |topic: &String| CommittedOffset {
            topic: topic.clone(),
            partition: 0,
            offset: 0,
            leader_epoch: -1,
            metadata: None,
        };
        broker.client.commit_offsets(&group, topics.iter().take(5).map(offset).collect()).await?;
    }
    let first = broker.json("/api/groups").await?;
    let shown = first["groups"].as_array().map_or(0, Vec::len);
    ensure!(first["total"] == 30 && (15..30).contains(&shown) && first["resume"] == *shown.to_string(), "{shown}");
    let rest = broker.json(&format!("/api/groups?resume={shown}")).await?;
    assert_eq!((rest["groups"].as_array().map(Vec::len), &rest["resume"]), (Some(30 - shown), &Value::Null));
    let page = broker.json("/api/topics?search=T&resume=598&limit=2").await?;
    assert_eq!((&page["total"], &page["topics"][1]["name"]), (&json!(601), &json!(topics[599])));
    let (_, metrics) = broker.get("/metrics").await?;
    ensure!(metrics.len() < 1_300_000 && metrics.contains("\npillion_broker_groups 30\n"), "{}", metrics.len());
    for (kind, series, all) in
        [("topics", "\npillion_topic_partitions{", 601), ("groups", "\npillion_group_members{", 30)]
    {
        let omitted = all - metrics.matches(series).count();
        ensure!(
            (1..all).contains(&omitted) && metrics.contains(&format!("\npillion_{kind}_without_series {omitted}\n"))
        );
    }
    ensure!(broker.get("/api/overview").await?.1.len() < 100_000);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_of_the_cluster_that_does_not_fit_is_refused() -> Result<()> {
    let broker = Broker::start(&[SMALL]).await?;
    broker.create(&["t"], 100).await?;
    let metadata = Some("m".repeat(3_000));
    let offset = |partition| CommittedOffset {
        topic: "t".into(),
        partition,
        offset: 0,
        leader_epoch: -1,
        metadata: metadata.clone(),
    };
    broker.client.commit_offsets(&GroupMetadata::outside("large"), (0..100).map(offset).collect()).await?;
    broker.client.commit_offsets(&GroupMetadata::outside("small"), vec![offset(0)]).await?;
    let (status, body) = broker.get("/api/group?name=large").await?;
    ensure!(status == 507 && body.contains("memory.budget.bytes"), "{status} {body}");
    assert_eq!(broker.json("/api/group?name=small").await?["topics"][0]["partitions"][0]["lag"], 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_timelines_of_many_topics_and_large_records_stay_within_the_budget() -> Result<()> {
    let broker = Broker::start(&[SHIPPED]).await?;
    let topics: Vec<String> = (0..300).map(|number| format!("u{number:03}")).chain(["t".to_owned()]).collect();
    broker.create(&topics, 1).await?;
    let keyed = |bytes| ProducerRecord { key: Some("42".into()), ..record(0, 1, vec![b'x'; bytes]) };
    for compression in [Compression::None, Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        broker.produce(compression, (0..6).map(|_| keyed(900_000))).await?;
    }
    let others = topics.iter().map(|topic| ProducerRecord { topic: topic.as_str().into(), ..keyed(3_000) });
    broker.produce(Compression::None, others).await?;
    let lookups = async {
        let responses = try_join_all((0..8).map(|_| broker.get("/api/timeline?q=42"))).await?;
        ensure!(responses.iter().any(|(status, _)| *status == 200));
        for (status, body) in responses {
            ensure!(status == 200 || (status == 503 && body.contains("memory.budget.bytes")), "{status} {body}");
        }
        Ok(())
    };
    let growth = broker.growth(lookups).await?;
    ensure!(growth < 20, "{growth} MiB");
    Ok(())
}
