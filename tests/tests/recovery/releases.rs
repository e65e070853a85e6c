//! Data directories of earlier releases, started by this build: `make test-upgrade`.
//!
//! releases/VERSION.tar.gz holds what a release wrote before it was killed: topics, offsets of a group, transactions that
//! ended both ways and one that is open, a compacted topic, a log whose start was moved; and `expected/`, what that
//! release read of it. `make release-data` writes the one of this build; docs/contributing/releasing.md says when.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, Running, succeed, tool, wait_for};
use rdkafka::ClientConfig;
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use serde_json::Value;
use tokio::task::block_in_place;

use super::scene::{read, verify};

const TIMEOUT: Duration = Duration::from_secs(30);
/// All that is in a record.
const WHOLE: &str = "%p %o %T %k %s %h\\n";
const TOPICS: [&str; 4] = ["orders", "latest", "payments", "trimmed"];
/// However old a release is: no record or offset is forgotten for its age. Transactional ids are, after 24 days.
const AGELESS: [&str; 3] =
    ["offsets.retention.minutes=100000000", "transactional.id.expiration.ms=2147483647", "log.retention.ms=-1"];

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery/releases")
}

fn transactional(broker: &Running, id: &str) -> Result<FutureProducer> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.address()).set("transactional.id", id);
    // Open until somebody ends it: the longest a broker allows.
    let producer: FutureProducer = config.set("transaction.timeout.ms", "900000").create()?;
    block_in_place(|| producer.init_transactions(TIMEOUT))?;
    Ok(producer)
}

async fn send(producer: &FutureProducer, value: &str) -> Result<()> {
    producer.begin_transaction()?;
    let record = FutureRecord::<str, str>::to("payments").key("account").payload(value);
    producer.send(record, TIMEOUT).await.map_err(|(error, _)| error)?;
    Ok(())
}

/// Topics with all codecs, a group in the middle of one, and one that is due for compaction.
async fn fill(broker: &Running) -> Result<()> {
    let numbered = |name: &str, count: usize| -> String {
        (0..count).map(|number| format!("{}:{name} {number}\n", number % 7)).collect()
    };
    broker.cli("topic create orders --partitions 3 --config retention.ms=-1").succeed().await?;
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        broker.cli("produce orders -K : -H source=fixture -z").arg(codec).input(numbered(codec, 40)).succeed().await?;
    }
    broker.cli("consume orders --group readers --count 50").succeed().await?;
    let create = broker.cli("topic create latest --config cleanup.policy=compact --config segment.bytes=1000");
    create.args(["--config", "min.cleanable.dirty.ratio=0.01"]).succeed().await?;
    for round in ["first", "second", "third"] {
        broker.cli("produce latest -K :").input(numbered(round, 30)).succeed().await?;
    }
    broker.cli("produce latest -K : -Z").input("3:\n").succeed().await?;
    broker.cli("topic create trimmed --config retention.ms=-1").succeed().await?;
    broker.cli("produce trimmed").input(numbered("kept", 20)).succeed().await?;
    broker.cli("topic records delete trimmed --partition 0 --before 12").succeed().await?;
    Ok(())
}

/// Transactions that end both ways, and one that stays open.
async fn transact(broker: &Running) -> Result<()> {
    let teller = transactional(broker, "teller")?;
    for (value, commits) in [("first", true), ("aborted", false), ("second", true)] {
        send(&teller, value).await?;
        let end = || if commits { teller.commit_transaction(TIMEOUT) } else { teller.abort_transaction(TIMEOUT) };
        block_in_place(end)?;
    }
    let cashier = transactional(broker, "cashier")?;
    send(&cashier, "open").await?;
    // Its end would abort what it has open.
    std::mem::forget(cashier);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes releases/VERSION.tar.gz: once for each release, `make release-data`"]
async fn writes_the_directory_of_this_release() -> Result<()> {
    let archive = folder().join(concat!(env!("CARGO_PKG_VERSION"), ".tar.gz"));
    ensure!(!archive.exists(), "{} is there; a release's directory is written once", archive.display());
    let work = tempfile::tempdir()?;
    let data = work.path().join("data");
    let settings =
        ["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2", "log.cleaner.backoff.ms=100"];
    let mut broker = Pillion::server("broker").data(&data).set(settings).start().await?;
    fill(&broker).await?;
    // What a clean stop has made durable is compacted.
    broker.terminate().await?;
    broker = Pillion::server("broker").data(&data).set(settings).start().await?;
    wait_for("a compaction", || async {
        let records = read(&broker, "latest", "%o\\n").await?;
        Ok((records.len() < 50).then_some(()))
    })
    .await?;
    transact(&broker).await?;
    let expected = work.path().join("expected");
    fs::create_dir(&expected)?;
    for topic in TOPICS {
        fs::write(expected.join(topic), read(&broker, topic, WHOLE).await?.join("\n"))?;
    }
    fs::write(expected.join("readers"), broker.cli("group describe readers --json").succeed().await?)?;
    broker.kill().await?;
    fs::create_dir_all(folder())?;
    succeed(tool("tar").arg("-czf").arg(&archive).arg("-C").arg(work.path()).args(["data", "expected"])).await?;
    let bytes = fs::metadata(&archive)?.len();
    ensure!(bytes < 200_000, "{bytes} bytes are too many to keep");
    println!("{}: {bytes} bytes", archive.display());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_releases_directory_is_served_whole() -> Result<()> {
    let archives = fs::read_dir(folder())?.collect::<std::io::Result<Vec<_>>>()?;
    ensure!(!archives.is_empty(), "no release is kept in {}", folder().display());
    for archive in archives {
        served(&archive.path()).await.with_context(|| archive.path().display().to_string())?;
    }
    Ok(())
}

async fn served(archive: &Path) -> Result<()> {
    let work = tempfile::tempdir()?;
    succeed(tool("tar").arg("-xzf").arg(archive).arg("-C").arg(work.path())).await?;
    let data = work.path().join("data");
    let (is_sound, said) = verify(&data).await?;
    ensure!(is_sound, "{said}");
    // Twice: what this build has recovered and written, it starts from as well.
    for start in ["the first start", "the second start"] {
        let mut broker = Pillion::server("broker").data(&data).set(AGELESS).start().await?;
        same(&broker, &work.path().join("expected")).await.context(start)?;
        broker.terminate().await?;
    }
    let broker = Pillion::server("broker").data(&data).set(AGELESS).start().await?;
    goes_on(&broker).await?;
    let (is_sound, said) = verify(&data).await?;
    ensure!(is_sound, "{said}");
    Ok(())
}

/// Topics, settings, records and the group's offsets are what the release had.
async fn same(broker: &Running, expected: &Path) -> Result<()> {
    for topic in TOPICS {
        let records = read(broker, topic, WHOLE).await?.join("\n");
        ensure!(records == fs::read_to_string(expected.join(topic))?, "{topic} has other records:\n{records}");
    }
    for (topic, setting) in [("orders", "retention.ms=-1"), ("latest", "cleanup.policy=compact")] {
        let described = broker.cli("topic describe").arg(topic).succeed().await?;
        ensure!(described.contains(setting), "{topic} has lost {setting}:\n{described}");
    }
    // A partition without a committed offset stores nothing, and earlier releases did not list it.
    let offsets = |text: &str| -> Result<Value> {
        let mut partitions: Vec<Value> =
            serde_json::from_value(serde_json::from_str::<Value>(text)?[0]["partitions"].take())?;
        partitions.retain(|partition| !partition["committedOffset"].is_null());
        Ok(partitions.into())
    };
    let described = broker.cli("group describe readers --json").succeed().await?;
    let released = offsets(&fs::read_to_string(expected.join("readers"))?)?;
    ensure!(includes(&offsets(&described)?, &released), "the group is another: {described}");
    Ok(())
}

/// Whether two documents are equal, apart from fields that were added since the release.
pub(crate) fn includes(current: &Value, released: &Value) -> bool {
    match (current, released) {
        (Value::Object(current), Value::Object(released)) => {
            released.iter().all(|(key, value)| current.get(key).is_some_and(|own| includes(own, value)))
        }
        (Value::Array(current), Value::Array(released)) => {
            current.len() == released.len() && current.iter().zip(released).all(|(own, value)| includes(own, value))
        }
        _ => current == released,
    }
}

/// The open transaction's producer comes back and commits; everything is written on.
async fn goes_on(broker: &Running) -> Result<()> {
    let cashier = transactional(broker, "cashier")?;
    send(&cashier, "third").await?;
    block_in_place(|| cashier.commit_transaction(TIMEOUT))?;
    let payments = read(broker, "payments", "%s\\n").await?;
    ensure!(payments == ["first", "second", "third"], "{payments:?}");
    for topic in ["orders", "latest", "trimmed"] {
        broker.cli("produce -k new").arg(topic).input("one more\n").succeed().await?;
        let records = read(broker, topic, "%s\\n").await?;
        ensure!(records.iter().any(|value| value == "one more"), "{topic}: {records:?}");
    }
    let rest = broker.cli("consume orders --group readers --count 151").succeed().await?;
    ensure!(rest.lines().count() == 151, "the group read {} records", rest.lines().count());
    Ok(())
}
