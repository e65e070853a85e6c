//! The command-line tools on large, compressed and unusual records.

use std::process::Stdio;

use anyhow::{Context, Result};
use bytes::Bytes;
use pillion_client::{Client, ClientConfig, Compression, Header, ProducerConfig, ProducerRecord};
use pillion_test_kit::{Pillion, Process, Running};
use tokio::io::{AsyncBufReadExt, BufReader};

/// A broker whose topic `t` has `partitions`, with `records` compressed by zstd.
async fn filled(partitions: i32, records: impl IntoIterator<Item = ProducerRecord>) -> Result<Running> {
    let broker = Pillion::server("broker").start().await?;
    broker.cli(&format!("topic create t --partitions {partitions}")).succeed().await?;
    let bootstrap_servers = vec![broker.address().to_owned()];
    let client = Client::connect(ClientConfig { bootstrap_servers, ..ClientConfig::default() }).await?;
    let producer = client.producer(ProducerConfig { compression: Compression::Zstd, ..ProducerConfig::default() });
    for record in records {
        producer.send(record).await?.await?;
    }
    client.shutdown().await;
    Ok(broker)
}

fn record(partition: i32, value: impl Into<Bytes>) -> ProducerRecord {
    ProducerRecord { topic: "t".into(), partition: Some(partition), value: Some(value.into()), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn consume_stays_small_on_many_highly_compressed_partitions() -> Result<()> {
    const RECORDS: i32 = 160;
    let value = Bytes::from(vec![b'x'; 900_000]);
    let broker = filled(16, (0..RECORDS).map(|number| record(number % 16, value.clone()))).await?;
    let mut child = broker.cli("consume t -f %S\\n").command()?.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("its output is piped")?).lines();
    for _ in 0..RECORDS {
        assert_eq!(lines.next_line().await?.as_deref(), Some("900000"));
    }
    // The code of a debug build is most of its resident memory, and varies with the page cache.
    let process = Process::new(child.id().context("it runs")?);
    let code = process.resident_bytes()?.saturating_sub(process.approximate_own_bytes()?);
    let kilobytes = process.peak_resident_bytes()?.saturating_sub(code) >> 10;
    assert!(kilobytes < 32 << 10, "{kilobytes} kB for 144 MB of records");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_headers_are_skipped_unless_they_are_printed() -> Result<()> {
    let headers = vec![Header { key: "".into(), value: None }; 100_001];
    let broker = filled(1, [ProducerRecord { headers, ..record(0, "value") }]).await?;
    let (code, printed, error) = broker.cli("consume t -e").output().await?;
    assert_eq!((code, printed.as_str()), (0, "value\n"), "{error}");
    let (code, _, error) = broker.cli("consume t -e --json").output().await?;
    assert!(code == 1 && error.contains("offset 0 of t-0") && error.contains("--from"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pretty_keeps_numbers_and_key_order_and_a_pipe_gets_exact_bytes() -> Result<()> {
    let value = "{\"z\":9007199254740993,\"a\":[123456789012345678.910,1E400,-0],\"z\":\"\\u00e9\u{9b}\"}";
    let broker = filled(1, [record(0, value), record(0, "\u{1b}[2J")]).await?;
    let (_, piped, _) = broker.cli("consume t -e").output().await?;
    assert_eq!(piped, format!("{value}\n\u{1b}[2J\n"));
    let (_, pretty, _) = broker.cli("consume t -e --pretty").output().await?;
    let compact: String = pretty.split_whitespace().collect();
    assert!(compact.contains(&value.replace('\u{9b}', "\\u{9b}")) && !pretty.contains('\u{1b}'), "{pretty}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_listed_and_shown_in_the_order_of_their_times() -> Result<()> {
    let at = |partition, timestamp| ProducerRecord { timestamp_ms: Some(timestamp), ..record(partition, "no letter") };
    let broker = filled(2, [at(0, 3_000), at(1, 2_000), at(0, 1_000)]).await?;
    let (_, listed, error) = broker.cli("dead-letter list --topic t").output().await?;
    let places: Vec<_> = listed.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(places, ["POSITION", "0:1", "1:0", "0:0"], "{error}");

    let (code, shown, error) = broker.cli("dead-letter show 0:0 1:0 1:7 --topic t").output().await?;
    let titles: Vec<_> = shown.lines().filter_map(|line| line.split_once("  1970").map(|(title, _)| title)).collect();
    assert_eq!((code, titles), (1, vec!["t[1] @ 0", "t[0] @ 0"]));
    assert!(error.contains("no record at 1:7"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_message_escapes_the_names_it_repeats() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    let (code, _, error) = broker.cli("group describe a\u{1b}[2J").output().await?;
    assert!(code == 1 && error.contains("a\\u{1b}[2J") && !error.contains('\u{1b}'), "{error:?}");
    Ok(())
}
