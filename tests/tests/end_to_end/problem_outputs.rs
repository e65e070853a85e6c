//! Every output shows the list of problems. The broker and the console run in the test, which sets their clock.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use pillion_broker::{Broker, BrokerConfig, RunningBroker};
use pillion_console::problems::{Problem, Severity, Subject, codes};
use pillion_console::{Console, ConsoleConfig, problems};
use pillion_test_kit::{PATIENCE, Pillion, http, wait_for};
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use serde_json::{Value, json};
use tempfile::TempDir;

struct Scene {
    console: Console,
    broker: RunningBroker,
    directory: TempDir,
}

impl Scene {
    async fn new() -> Result<Self> {
        let (directory, mut page) = (tempfile::tempdir()?, ConsoleConfig::default());
        page.set("ui.listen", "127.0.0.1:0")?;
        // These tests look ten minutes ahead, and are about other rules.
        page.set("ui.stuck.time.ms", "0")?;
        let console = Console::start(&page).await?.context("a console")?;
        let mut config = BrokerConfig::new(directory.path(), "127.0.0.1:0");
        config.set("log.min.free.bytes", "0")?;
        config.set("num.partitions", "1")?;
        config.set("log.retention.check.interval.ms", "200")?;
        let broker = Broker::start(config).await?;
        console.watched().broker_started(broker.observer());
        Ok(Self { console, broker, directory })
    }

    fn tool(&self, line: &str) -> Pillion {
        Pillion::new(&format!("{line} -b {}", self.broker.address()))
    }

    fn command(&self, line: &str) -> Pillion {
        self.tool(line).set([
            format!("ui.listen={}", self.console.address()),
            format!("log.dirs={}", self.directory.path().display()),
        ])
    }

    async fn get(&self, path: &str) -> Result<http::Answer> {
        http::get(&self.console.address().to_string(), path).await
    }

    /// The list if nothing changes for ten minutes.
    fn later(&self) -> Vec<Problem> {
        problems::check(self.console.watched(), Instant::now());
        problems::check(self.console.watched(), Instant::now() + Duration::from_secs(600))
    }

    /// A member of group `mailer` that has committed a new record of `topic`, and then reads no further.
    async fn stuck_member(&self, topic: &str) -> Result<StreamConsumer> {
        let consumer = self.member(topic).await?;
        consumer.commit_message(&consumer.recv().await?, CommitMode::Sync)?;
        Ok(consumer)
    }

    async fn member(&self, topic: &str) -> Result<StreamConsumer> {
        self.tool("topic create").arg(topic).succeed().await?;
        self.tool("produce").arg(topic).input("1\n").succeed().await?;
        let consumer: StreamConsumer = rdkafka::ClientConfig::new()
            .set("bootstrap.servers", self.broker.address().to_string())
            .set("group.id", "mailer")
            .set("auto.offset.reset", "earliest")
            .set("enable.auto.commit", "false")
            .create()?;
        consumer.subscribe(&[topic])?;
        Ok(consumer)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_code_reaches_every_output() -> Result<()> {
    let scene = Scene::new().await?;
    for severity in [Severity::Warning, Severity::Critical] {
        let declared = codes::ALL.iter().filter(|code| code.severity <= severity);
        let is_critical = severity == Severity::Critical;
        let problem = |code: &codes::Code| {
            code.of(&Subject::named("part", "x"), format!("cause of {}", code.name)).critical_if(is_critical)
        };
        let mut expected = Vec::from_iter(declared.map(problem));
        expected.sort_by_key(|it| it.code.clone());
        problems::report(scene.console.watched(), "test", expected.clone());

        let overview: Value = scene.get("/api/overview").await?.body;
        let (status, document) =
            (scene.command("status").succeed().await?, scene.command("status --json").json().await?);
        let (exit_code, doctor, _) = scene.command("doctor").output().await?;
        let checks: Value = serde_json::from_str(&scene.command("doctor --json").output().await?.1)?;
        for list in [&overview["problems"], &document["problemDetails"], &checks[0]["problemDetails"]] {
            assert_eq!(*list, json!(expected));
        }
        assert_eq!(document["problems"], json!(Vec::from_iter(expected.iter().map(ToString::to_string))));
        let (metrics, verdict) = (scene.get("/metrics").await?.text, scene.get("/problemz").await?);
        for problem @ Problem { code, .. } in &expected {
            let text = format!("x: {} [{code}]", problem.message());
            assert!(status.contains(&text) && doctor.contains(&text), "{text}\n{status}\n{doctor}");
            assert!(
                metrics.contains(&format!("pillion_problems{{code=\"{code}\",severity=\"{}\"}} 1", severity.name())),
                "{code}"
            );
            assert!(!verdict.text.contains(code));
        }
        assert_eq!((exit_code, verdict.status), if is_critical { (1, 503) } else { (0, 200) });
        assert_eq!(scene.get("/readyz").await?.status, 200);
    }
    Ok(scene.broker.shutdown().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_group_is_critical_only_while_its_members_subscribe_to_the_topic() -> Result<()> {
    let scene = Scene::new().await?;
    let until = async |expected: &[Severity]| {
        let is_listed = || scene.later().iter().map(|it| it.severity).eq(expected.iter().copied());
        wait_for("the group's problem", || async { Ok(is_listed().then_some(())) }).await
    };
    let member = scene.stuck_member("orders").await?;
    assert_eq!(scene.later(), []);
    scene.tool("produce orders").input("2\n").succeed().await?;
    until(&[Severity::Critical]).await?;
    drop(member);
    until(&[Severity::Warning]).await?;
    let member = scene.stuck_member("invoices").await?;
    assert_eq!(scene.later(), []);
    drop(member);
    Ok(scene.broker.shutdown().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_are_dismissed_through_the_console_or_the_data_directory() -> Result<()> {
    let scene = Scene::new().await?;
    let member = scene.stuck_member("orders").await?;
    scene.tool("topic alter orders --set retention.ms=1").succeed().await?;
    let directory = scene.directory.path().display();
    for way in [format!("--console {}", scene.console.address()), format!("--data-dir {directory}")] {
        scene.tool("produce orders").input("2\n").succeed().await?;
        let id = wait_for("the loss", || async { Ok(scene.later().into_iter().find_map(|it| it.loss_id)) }).await?;
        // The loss is recorded before the records go.
        let is_empty = || async { Ok(scene.tool("consume orders -e").succeed().await?.is_empty().then_some(())) };
        wait_for("the expiry", is_empty).await?;
        let blind = scene.tool(&format!("status --set ui.listen=none --set log.dirs={directory}")).succeed().await?;
        assert!(
            blind.contains("group mailer: records expired") && blind.contains(&format!("pillion dismiss {id}")),
            "{blind}"
        );
        scene.tool(&format!("dismiss {id} {way}")).succeed().await?;
        assert_eq!(scene.later(), []);
        scene.tool(&format!("dismiss {id} {way}")).fail().await?;
    }
    drop(member);
    Ok(scene.broker.shutdown().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_stalls_on_its_first_record_and_at_an_abandoned_transaction() -> Result<()> {
    let scene = Scene::new().await?;
    let stall = || async { Ok(scene.later().pop()) };
    let member = scene.member("orders").await?;
    let first = member.recv().await?;
    assert_eq!(wait_for("the first stall", stall).await?.severity, Severity::Warning);
    member.commit_message(&first, CommitMode::Sync)?;

    let producer: FutureProducer = rdkafka::ClientConfig::new()
        .set("bootstrap.servers", scene.broker.address().to_string())
        .set("transactional.id", "abandoned")
        .create()?;
    producer.init_transactions(PATIENCE)?;
    producer.begin_transaction()?;
    producer.send(FutureRecord::to("orders").key("k").payload("2"), PATIENCE).await.map_err(|(error, _)| error)?;
    assert_eq!(scene.later(), [], "no other record waits");
    scene.tool("produce orders").input("3\n").succeed().await?;
    let problem = wait_for("the second stall", stall).await?;
    assert!(problem.severity == Severity::Critical && problem.fix.contains("transaction"), "{problem}");
    drop(first);
    drop((member, producer));
    Ok(scene.broker.shutdown().await?)
}
