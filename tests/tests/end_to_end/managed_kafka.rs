//! Clusters that are slow or restrict their clients.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pillion_client::{Client, ClientConfig, ConfigResource, NewTopic, ProducerConfig, ProducerRecord};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{PATIENCE, Pillion, Program, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::cluster::{Cluster, Kind};
use pillion_tests::proxy::Restrictions;
use pillion_tests::reader::Reader;
use pillion_tests::writers;
use serde_json::Value;

const PARTITIONS: i32 = 4;

/// A database with an outbox, a broker behind a proxy, and a `read_committed` consumer.
struct Setup {
    postgres: Server,
    broker: Cluster,
    reader: Reader,
    /// Settings of every command.
    settings: Vec<&'static str>,
    rows: u32,
}

impl Setup {
    async fn start(settings: &[&'static str], restrictions: Restrictions) -> Result<Setup> {
        let (postgres, broker) = (Server::start().await?, Cluster::start(&Kind::first()?).await?);
        broker.proxy.restrict(restrictions);
        let reader = Reader::of(&broker.address(), PARTITIONS)?;
        let setup = Setup { postgres, broker, reader, settings: settings.to_vec(), rows: 0 };
        Pillion::new("outbox init --apply --postgres").arg(setup.postgres.url()).set(settings).succeed().await?;
        Ok(setup)
    }

    fn command(&self, arguments: &[&str], settings: &[&str]) -> Pillion {
        let addresses = ["--postgres", &self.postgres.url(), "--bootstrap", &self.broker.proxy.address().to_string()];
        let partitions = format!("topic.creation.default.partitions={PARTITIONS}");
        Pillion::default().args(arguments).args(addresses).set([partitions]).set(&self.settings).set(settings)
    }

    fn connector(&self, settings: &[&str]) -> Result<Program> {
        self.command(&["cdc"], settings).halting().set(["ui.listen=127.0.0.1:0"]).spawn()
    }

    async fn json(&self, arguments: &[&str], settings: &[&str]) -> Result<Value> {
        let (_, stdout, stderr) = self.command(arguments, settings).arg("--json").output().await?;
        Ok(serde_json::from_str::<Value>(&stdout).context(stderr)?[0].take())
    }

    /// Inserts rows with payloads of about `bytes` in one transaction.
    async fn insert(&mut self, rows: u32, bytes: usize) -> Result<()> {
        let payload = format!("jsonb_build_object('number', n, 'padding', repeat('x', {bytes}))");
        let new = Rows::of("order").key_sql("n % 16").payload_sql(&payload).numbered(self.rows + 1..=self.rows + rows);
        self.rows += rows;
        new.insert(&self.postgres.connect().await?).await
    }

    /// Waits until every row has arrived once and in order.
    async fn expect_all(&mut self, connector: &Program) -> Result<()> {
        let rows = writers::rows(&self.postgres.connect().await?).await?;
        self.reader.expect(&rows, PATIENCE).await.with_context(|| connector.log())
    }
}

async fn client(address: String) -> Result<Client> {
    Ok(Client::connect(ClientConfig { bootstrap_servers: vec![address], ..ClientConfig::default() }).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_too_large_for_a_slow_cluster_is_committed_in_parts() -> Result<()> {
    let slow = Restrictions { bytes_per_second: Some(1_000_000), ..Restrictions::default() };
    let mut setup = Setup::start(&["transaction.timeout.ms=2000"], slow).await?;
    setup.insert(600, 10_000).await?;
    let connector = setup.connector(&[])?;
    connector.log_with("smaller commits").await?;
    setup.expect_all(&connector).await
}

#[tokio::test(flavor = "multi_thread")]
async fn throttling_is_honoured_and_logged() -> Result<()> {
    let throttled = Restrictions { throttle_time_ms: 300, ..Restrictions::default() };
    let mut setup = Setup::start(&[], throttled).await?;
    setup.insert(10, 10).await?;
    let connector = setup.connector(&[])?;
    connector.log_with("the broker throttles Produce requests").await?;
    setup.expect_all(&connector).await?;

    let client = client(setup.broker.proxy.address().to_string()).await?;
    let (producer, started) = (client.producer(ProducerConfig::default()), Instant::now());
    for _ in 0..4 {
        producer.send(ProducerRecord { topic: "other".into(), ..ProducerRecord::default() }).await?.await?;
    }
    ensure!(started.elapsed() >= Duration::from_millis(900), "the producer did not pause");
    ensure!(client.throttle_time() == Duration::from_millis(1200), "{:?}", client.throttle_time());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_progress_topic_is_created_under_a_policy_and_is_as_durable_as_the_events() -> Result<()> {
    // As a service that lets its users set only these two, and wants several partitions.
    let policy = Restrictions {
        topic_policy: Some(|topic| {
            let is_allowed = |name: &str| ["cleanup.policy", "min.insync.replicas"].contains(&name);
            topic.num_partitions > 1 && topic.configs.iter().all(|config| is_allowed(&config.name))
        }),
        ..Restrictions::default()
    };
    let mut setup = Setup::start(&["topic.creation.default.min.insync.replicas=2"], policy).await?;
    let doctor = setup.json(&["doctor"], &[]).await?;
    ensure!(doctor["ready"] == true, "{doctor}");
    setup.insert(10, 10).await?;
    let connector = setup.connector(&[])?;
    setup.expect_all(&connector).await?;

    let admin = client(setup.broker.address()).await?.admin();
    let topics = admin.list_topics().await?;
    let progress = topics.iter().find(|topic| topic.name.starts_with("__pillion-progress-")).unwrap();
    let configs = admin.describe_configs(vec![ConfigResource::Topic(progress.name.clone())]).await?.remove(0).result?;
    let value = |name| configs.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref());
    assert_eq!((value("cleanup.policy"), value("min.insync.replicas")), (Some("compact"), Some("2")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_and_connector_agree_on_a_progress_topic_that_must_be_created_by_hand() -> Result<()> {
    let policy =
        Restrictions { topic_policy: Some(|topic| topic.name.starts_with("outbox.")), ..Restrictions::default() };
    let mut setup = Setup::start(&[], policy).await?;
    let doctor = setup.json(&["doctor"], &[]).await?;
    ensure!(doctor["ready"] == false && doctor.to_string().contains("progress.topic.prefix"), "{doctor}");
    let mut connector = setup.connector(&[])?;
    ensure!(!connector.ended().await?.success(), "{}", connector.log());
    let log = connector.log_with("Create it with cleanup.policy=compact").await?;

    let topic = log.split_whitespace().find(|word| word.starts_with("__pillion-progress-")).unwrap();
    let admin = client(setup.broker.address()).await?.admin();
    admin.create_topics(vec![NewTopic::new(topic)], PATIENCE).await?.remove(0).result?;
    let warning = "Change the topic's configuration to cleanup.policy=compact";
    let doctor = setup.json(&["doctor"], &[]).await?;
    ensure!(doctor["ready"] == true && doctor.to_string().contains(warning), "{doctor}");
    setup.insert(10, 10).await?;
    let connector = setup.connector(&[])?;
    connector.log_with(warning).await?;
    setup.expect_all(&connector).await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_and_connector_agree_on_a_transaction_timeout_that_the_broker_refuses() -> Result<()> {
    let setup = Setup::start(&["transaction.timeout.ms=900001"], Restrictions::default()).await?;
    let doctor = setup.json(&["doctor"], &[]).await?;
    ensure!(doctor["ready"] == false && doctor.to_string().contains("transaction.max.timeout.ms"), "{doctor}");
    let mut connector = setup.connector(&[])?;
    ensure!(!connector.ended().await?.success() && connector.log().contains("transaction.max.timeout.ms"));
    Ok(())
}

/// Changes the prefix from the default to another, to a third, and back to stale topics.
async fn change_prefixes(settings: &[&'static str]) -> Result<()> {
    let mut setup = Setup::start(settings, Restrictions::default()).await?;
    for (round, prefix) in ["__pillion-progress-", "a-", "b.v1.", "__pillion-progress-", "a-", "a-"].iter().enumerate()
    {
        let setting = format!("progress.topic.prefix={prefix}");
        if round > 0 && settings.is_empty() {
            let status = setup.json(&["outbox", "status"], &[&setting]).await?;
            let with_default = setup.json(&["outbox", "status"], &[]).await?;
            ensure!(status["progress"].is_object() && status["progress"] == with_default["progress"], "{status}");
        }
        setup.insert(20, 10).await?;
        let mut connector = setup.connector(&[&setting])?;
        setup.expect_all(&connector).await?;
        if (1..5).contains(&round) {
            connector.log_with("moved the progress").await?;
        }
        setup.insert(20, 10).await?;
        connector.kill().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_follows_a_changed_prefix() -> Result<()> {
    change_prefixes(&[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn polled_progress_follows_a_changed_prefix() -> Result<()> {
    change_prefixes(&["source.mode=polling", "snapshot=initial", "poll.interval.ms=20"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_exceeds_max_request_size() -> Result<()> {
    let limited = Restrictions { request_bytes_max: Some(100_000), ..Restrictions::default() };
    for delivery in ["delivery=exactly-once", "delivery=at-least-once"] {
        let mut setup = Setup::start(&["max.request.size=100000", "on.error=skip", delivery], limited).await?;
        // One row is clearly too large, and one only with the overhead of its request.
        setup.insert(1, 200_000).await?;
        setup.insert(1, 99_900).await?;
        setup.postgres.connect().await?.batch_execute("DELETE FROM outbox").await?;
        setup.insert(1000, 1000).await?;
        setup.insert(2, 99_000).await?;
        let connector = setup.connector(&[])?;
        setup.expect_all(&connector).await?;
        ensure!(setup.broker.proxy.violations() == 0, "{delivery}: {}", connector.log());
        connector.log_with("max.request.size").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_are_closed_and_opened_again() -> Result<()> {
    let mut setup = Setup::start(&["producer.connections.max.idle.ms=300"], Restrictions::default()).await?;
    let connector = setup.connector(&[])?;
    for _ in 0..2 {
        setup.insert(1, 10).await?;
        setup.expect_all(&connector).await?;
        let proxy = &setup.broker.proxy;
        wait_for("idle connections to close", || async { Ok((proxy.connections() == 0).then_some(())) }).await?;
    }
    ensure!(!connector.log().contains("waiting for the broker"), "{}", connector.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_read_again_when_the_address_leads_to_another_cluster() -> Result<()> {
    let mut setup = Setup::start(&[], Restrictions::default()).await?;
    let other = Cluster::start(&Kind::Pillion).await?;
    setup.insert(1, 10).await?;
    let mut connector = setup.connector(&[])?;
    setup.expect_all(&connector).await?;
    // A slot that was never confirmed may start without progress.
    connector.terminate().await?;
    let mut connector = setup.connector(&[])?;
    setup.insert(1, 10).await?;
    setup.expect_all(&connector).await?;

    setup.broker.proxy.redirect(other.address().parse()?);
    setup.insert(1, 10).await?;
    let status = connector.ended().await?;
    let log = connector.log();
    ensure!(!status.success() && log.contains("another Kafka cluster") && log.contains("--adopt-slot"), "{log}");
    let topics = client(other.address()).await?.admin().list_topics().await?;
    ensure!(topics.iter().all(|topic| !topic.name.starts_with("outbox.")), "{topics:?}");
    Ok(())
}
