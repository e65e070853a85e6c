//! `pillion outbox audit` and doctor's check of the stored progress, against a real database, broker and connector.

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Output, PATIENCE, Pillion, Program, Running, wait_for};
use pillion_test_postgres::Server;
use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use tokio_postgres::Client;

const TOPIC: &str = "outbox.event.order";

/// An outbox with integer ids, and a broker whose topics have one partition.
struct Outbox {
    postgres: Server,
    client: Client,
    broker: Running,
    settings: Vec<String>,
}

impl Outbox {
    async fn new(settings: &[&str]) -> Result<Outbox> {
        Outbox::on(Server::start().await?, "", settings).await
    }

    /// `partitioning` follows the table's columns in CREATE TABLE.
    async fn on(postgres: Server, partitioning: &str, settings: &[&str]) -> Result<Outbox> {
        let client = postgres.connect().await?;
        let table = "CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, type text,
            payload text, created_at timestamptz NOT NULL DEFAULT now())";
        client.batch_execute(&format!("{table} {partitioning}")).await?;
        let broker = Pillion::server("broker").set(["num.partitions=1"]).start().await?;
        let settings = settings.iter().map(|setting| format!("--set={setting}")).collect();
        Ok(Outbox { postgres, client, broker, settings })
    }

    /// Starts the connector and waits until it has stored its first progress.
    async fn connect(&self, flags: &[&str]) -> Result<Program> {
        let connector = Pillion::connector(&self.postgres.url(), self.broker.address()).halting().arg("--auto-init");
        let program = connector.set(["message.prefix=outbox"]).args(&self.settings).args(flags).spawn()?;
        program.log_with("replication started").await?;
        if self.settings.iter().any(|setting| setting.contains("polling")) {
            let has_progress = || async {
                let status: Value = serde_json::from_str(&self.run(&["outbox", "status", "--json"]).await?.1)?;
                Ok(status[0]["progress"].is_object().then_some(()))
            };
            wait_for("the first progress", has_progress).await.with_context(|| program.log())?;
        }
        Ok(program)
    }

    /// Inserts rows in one transaction, in a later millisecond than the previous commit.
    async fn insert(&self, ids: std::ops::RangeInclusive<u32>, aggregate: &str) -> Result<()> {
        self.client.batch_execute("SELECT pg_sleep(0.002)").await?;
        let (first, last) = ids.into_inner();
        let rows =
            format!("SELECT n, '{aggregate}', 'key', 'Placed', 'é' || n FROM generate_series({first}, {last}) n");
        Ok(self.client.batch_execute(&format!("INSERT INTO outbox {rows}")).await?)
    }

    /// Inserts rows that the stream never shows.
    async fn lose(&self, ids: std::ops::RangeInclusive<u32>, aggregate: &str) -> Result<()> {
        self.client.batch_execute("ALTER PUBLICATION pillion_outbox SET (publish = '')").await?;
        self.insert(ids, aggregate).await?;
        Ok(self.client.batch_execute("ALTER PUBLICATION pillion_outbox SET (publish = 'insert')").await?)
    }

    async fn command(&self, arguments: &[&str]) -> Result<Output> {
        let addresses = ["--postgres", &self.postgres.url(), "--bootstrap", self.broker.address()];
        Pillion::default().args(arguments).args(addresses).args(&self.settings).output().await
    }

    async fn run(&self, arguments: &[&str]) -> Result<Output> {
        tokio::select! {
            output = self.command(arguments) => output,
            Err(error) = self.keep_slot_moving() => Err(error),
        }
    }

    /// An idle connector confirms its position only every ten seconds. Emitted messages, which are not audited, spare
    /// the tests that wait.
    async fn keep_slot_moving(&self) -> Result<()> {
        let message = r#"{"id":"0","aggregatetype":"heartbeat","aggregateid":"0","type":"Beat","payload":""}"#;
        let emit = format!("SELECT pg_logical_emit_message(true, 'outbox', '{message}')");
        loop {
            self.client.batch_execute(&emit).await?;
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }

    /// Audits, and checks the exit code and the given fields.
    async fn expect(&self, flags: &[&str], code: i32, expected: Value) -> Result<()> {
        let (found, stdout, stderr) = self.run(&[&["outbox", "audit", "--json"], flags].concat()).await?;
        let document: Value = serde_json::from_str(&stdout).with_context(|| stderr.clone())?;
        for (field, value) in expected.as_object().context("an object")? {
            ensure!(document[0][field] == *value, "expected {expected} with {flags:?}: {stdout}{stderr}");
        }
        ensure!(found == code, "exit code {found} with {flags:?}: {stdout}{stderr}");
        Ok(())
    }

    /// Checks that doctor fails with the very reason for which the connector refuses to start, and that `fix` satisfies it.
    async fn expect_refusal(&self, reason: &str, fix: &str) -> Result<()> {
        for command in ["cdc", "doctor"] {
            self.until_idle().await?;
            let (code, stdout, stderr) = self.command(&[command]).await?;
            ensure!(code == 1 && format!("{stdout}{stderr}").contains(reason), "{command}: {stdout}{stderr}");
        }
        self.expect_ready(&["--set", fix]).await
    }

    async fn expect_ready(&self, flags: &[&str]) -> Result<()> {
        let (code, stdout, stderr) = self.command(&[&["doctor"], flags].concat()).await?;
        ensure!(code == 0 && !stdout.contains("not checked"), "{stdout}{stderr}");
        Ok(())
    }

    /// Waits until the database has noticed that the connector has stopped.
    async fn until_idle(&self) -> Result<()> {
        let query = "SELECT FROM pg_stat_activity WHERE application_name LIKE 'pillion%'";
        wait_for("no reader", || async { Ok(self.client.query(query, &[]).await?.is_empty().then_some(())) }).await
    }

    async fn until_delivered(&self, rows: u64) -> Result<()> {
        wait_for("delivery", || async { Ok(self.expect(&[], 0, json!({ "delivered": rows })).await.ok()) }).await
    }

    /// Writes a record with this `id` header in a transaction of another producer.
    fn produce(&self, id: &str, is_committed: bool) -> Result<()> {
        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", self.broker.address())
            .set("transactional.id", "another")
            .create()?;
        producer.init_transactions(PATIENCE)?;
        producer.begin_transaction()?;
        let headers = OwnedHeaders::new().insert(Header { key: "id", value: Some(id) });
        producer.send(BaseRecord::to(TOPIC).key("key").payload("").headers(headers)).map_err(|(error, _)| error)?;
        producer.flush(PATIENCE)?;
        Ok(if is_committed { producer.commit_transaction(PATIENCE) } else { producer.abort_transaction(PATIENCE) }?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_repeated_events_are_found_and_only_the_missing_are_repaired() -> Result<()> {
    let outbox = Outbox::new(&["on.error=dead-letter", "snapshot=never"]).await?;
    outbox.insert(1..=1, "order").await?;
    let mut connector = outbox.connect(&[]).await?;
    outbox.insert(2..=3, "order").await?;
    outbox.insert(4..=4, "not a topic").await?;
    let healthy = json!({ "rows": 4, "delivered": 2, "deadLettered": 1, "unverifiableReasons": { "beforeStart": 1 } });
    outbox.expect(&[], 0, healthy).await?;

    outbox.lose(5..=6, "order").await?;
    outbox.insert(7..=7, "order").await?;
    outbox.produce("5", false)?;
    let event = |id, records| json!({ "id": id, "topic": TOPIC, "records": records });
    outbox.expect(&[], 1, json!({ "missingEvents": [event("5", 0), event("6", 0)], "repeated": 0 })).await?;

    let (code, stdout, stderr) = outbox.run(&["outbox", "audit", "--repair"]).await?;
    assert!(code == 0 && stdout.contains("2 published") && stdout.contains("out of order"), "{stdout}{stderr}");
    outbox.insert(8..=8, "order").await?;
    outbox.expect(&["--repair"], 0, json!({ "delivered": 6, "missing": 0, "repaired": 0 })).await?;
    let consume = outbox.broker.cli("consume -o start --read-committed --exit-at-end").args([TOPIC, "-f", "%s "]);
    assert_eq!(consume.succeed().await?, "é2 é3 é7 é5 é6 é8 ");

    outbox.expect(&["--since", "1h"], 1, json!({ "missingEvents": [event("1", 0)] })).await?;
    outbox.expect(&["--since", "2999-01-01"], 0, json!({ "rows": 0 })).await?;
    outbox.produce("3", true)?;
    outbox.expect(&[], 1, json!({ "missing": 0, "repeatedEvents": [event("3", 2)] })).await?;
    connector.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backlog_of_a_stopped_connector_is_pending_and_earlier_losses_are_still_found() -> Result<()> {
    let outbox = Outbox::new(&[]).await?;
    let mut connector = outbox.connect(&[]).await?;
    outbox.insert(1..=1, "order").await?;
    outbox.lose(2..=2, "order").await?;
    // This row is older than a published one, and commits only after the connector has stopped.
    let slow = outbox.postgres.connect().await?;
    slow.batch_execute("BEGIN; SAVEPOINT s; INSERT INTO outbox VALUES (3, 'order', 'key', 'Placed', '')").await?;
    outbox.insert(4..=4, "order").await?;
    outbox.expect(&[], 1, json!({ "delivered": 2, "missing": 1 })).await?;
    connector.terminate().await?;
    slow.batch_execute("COMMIT").await?;
    outbox.insert(5..=5, "order").await?;
    outbox.expect(&["--repair"], 0, json!({ "delivered": 2, "pending": 2, "missing": 1, "repaired": 1 })).await?;

    let mut connector = outbox.connect(&[]).await?;
    outbox.expect(&[], 0, json!({ "rows": 5, "delivered": 5 })).await?;
    connector.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absence_with_a_possible_explanation_is_unverifiable() -> Result<()> {
    let outbox = Outbox::new(&[]).await?;
    let publication = "CREATE PUBLICATION pillion_outbox FOR TABLE outbox WHERE (id <> 6) WITH (publish = 'insert')";
    outbox.client.batch_execute(publication).await?;
    outbox.broker.cli("topic create outbox.event.state --config cleanup.policy=compact").succeed().await?;
    let mut connector = outbox.connect(&[]).await?;
    let old = "INSERT INTO outbox SELECT n, 'order', 'key', 'Placed', '', now() - interval '1 year' FROM generate_series(1, 2) n";
    outbox.client.batch_execute(old).await?;
    outbox.insert(3..=3, "order").await?;
    outbox.until_delivered(3).await?;
    outbox.lose(4..=4, "order").await?;
    outbox.lose(5..=5, "state").await?;
    outbox.insert(6..=6, "order").await?;
    outbox.broker.cli("topic records delete --partition 0 --before 2").arg(TOPIC).succeed().await?;

    let skipping = json!({ "missing": 0, "unverifiableReasons": { "skipped": 4, "rowFilter": 1 } });
    outbox.expect(&["--set", "on.error=skip", "--repair"], 0, skipping).await?;
    let reasons = json!({ "retention": 2, "compaction": 1, "rowFilter": 1 });
    outbox.expect(&["--repair"], 0, json!({ "missing": 1, "repaired": 1, "unverifiableReasons": reasons })).await?;
    connector.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_polled_outbox_is_audited_and_its_deleted_topic_is_refilled_in_order() -> Result<()> {
    let outbox = Outbox::new(&["source.mode=polling", "poll.interval.ms=20"]).await?;
    outbox.insert(1..=1, "order").await?;
    let mut connector = outbox.connect(&["--adopt-slot"]).await?;
    outbox.insert(2..=2500, "order").await?;
    outbox.until_delivered(2499).await?;
    connector.terminate().await?;
    outbox.insert(2501..=2501, "order").await?;
    outbox.broker.cli("topic delete").arg(TOPIC).succeed().await?;

    let reasons = json!({ "beforeStart": 1 });
    let expected = json!({ "missing": 2499, "repaired": 2499, "pending": 1, "unverifiableReasons": reasons });
    outbox.expect(&["--repair", "--wait", "0s"], 0, expected).await?;
    let payloads = outbox.broker.cli("consume -o start --exit-at-end").args([TOPIC, "-f", "%s "]).succeed().await?;
    assert!(payloads == (2..=2500).map(|id| format!("é{id} ")).collect::<String>(), "{payloads}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_are_written_during_an_audit_are_never_missing() -> Result<()> {
    for mode in ["source.mode=replication", "source.mode=polling"] {
        let outbox = Outbox::new(&[mode]).await?;
        let mut connector = outbox.connect(&[]).await?;
        let writing = async {
            for id in 1.. {
                outbox.insert(id..=id, "order").await?;
            }
            anyhow::Ok(())
        };
        let auditing = async {
            for _ in 0..4 {
                let clean = json!({ "missing": 0, "repeated": 0, "unverifiable": 0 });
                outbox.expect(&["--since", "all"], 0, clean).await?;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            outcome = writing => outcome?,
            outcome = auditing => outcome?,
        }
        connector.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_outbox_on_postgres_18_is_audited_and_repaired() -> Result<()> {
    let partitions = "PARTITION BY RANGE (id); CREATE TABLE outbox_low PARTITION OF outbox FOR VALUES FROM (0) TO (3);
        CREATE TABLE outbox_rest PARTITION OF outbox DEFAULT";
    let outbox = Outbox::on(Server::start_version(18, &[]).await?, partitions, &[]).await?;
    let mut connector = outbox.connect(&[]).await?;
    outbox.insert(1..=1, "order").await?;
    outbox.lose(2..=3, "order").await?;
    outbox.insert(4..=4, "order").await?;
    outbox.expect(&["--repair"], 0, json!({ "delivered": 2, "missing": 2, "repaired": 2 })).await?;
    outbox.expect(&[], 0, json!({ "rows": 4, "delivered": 4, "repeated": 0 })).await?;
    connector.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_and_the_connector_agree_on_a_slot_and_its_progress() -> Result<()> {
    let outbox = Outbox::new(&["ui.listen=none", "on.gap=stop"]).await?;
    // The comment is the DBA's, so the slot's creation is noted in its stream.
    let publication =
        "CREATE PUBLICATION pillion_outbox FOR TABLE outbox; COMMENT ON PUBLICATION pillion_outbox IS 'DBA'";
    outbox.client.batch_execute(publication).await?;
    Pillion::new("outbox init --apply --postgres").arg(outbox.postgres.url()).succeed().await?;
    outbox.expect_ready(&[]).await?;
    let advance = "SELECT pg_replication_slot_advance('pillion', pg_current_wal_lsn())";
    outbox.until_idle().await?;
    outbox.insert(1..=1, "order").await?;
    outbox.client.batch_execute(advance).await?;
    outbox.expect_refusal("has no progress record", "adopt.slot=true").await?;

    let mut connector = outbox.connect(&["--adopt-slot"]).await?;
    outbox.insert(2..=2, "order").await?;
    outbox.until_delivered(1).await?;
    connector.terminate().await?;
    outbox.until_idle().await?;
    outbox.expect_ready(&[]).await?;
    outbox.until_idle().await?;
    outbox.insert(3..=3, "order").await?;
    outbox.client.batch_execute(advance).await?;
    outbox.expect_refusal("recreated or advanced", "adopt.slot=true").await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_and_a_polling_connector_agree_on_its_progress() -> Result<()> {
    let outbox = Outbox::new(&["source.mode=polling", "poll.interval.ms=20", "ui.listen=none"]).await?;
    outbox.insert(1..=1, "order").await?;
    outbox.expect_refusal("no progress record shows", "snapshot=initial").await?;
    let mut connector = outbox.connect(&["--set", "snapshot=initial"]).await?;
    outbox.until_delivered(1).await?;
    connector.terminate().await?;
    outbox.until_idle().await?;
    outbox.expect_ready(&[]).await?;
    outbox.client.batch_execute("ALTER TABLE outbox ADD COLUMN sequence bigserial").await?;
    outbox.expect_refusal("was rewritten", "accept.timeline=true").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_is_repaired_in_an_emptied_topic_and_a_row_that_is_left_out_fails_the_repair() -> Result<()> {
    let outbox = Outbox::new(&[]).await?;
    outbox.client.batch_execute("ALTER TABLE outbox ALTER created_at SET DEFAULT clock_timestamp()").await?;
    outbox.broker.cli("topic create outbox.event.state --config cleanup.policy=compact").succeed().await?;
    let mut connector = outbox.connect(&[]).await?;
    outbox.insert(1..=1, "order").await?;
    outbox.until_delivered(1).await?;
    connector.terminate().await?;
    outbox.until_idle().await?;
    outbox.broker.cli("topic records delete --partition 0 --before 1").arg(TOPIC).succeed().await?;
    outbox.client.batch_execute("DELETE FROM outbox; SELECT pg_drop_replication_slot('pillion')").await?;
    outbox.insert(2..=3, "order").await?;
    outbox.insert(4..=4, "state").await?;

    let mut connector = outbox.connect(&["--adopt-slot"]).await?;
    let failures = ["4: it may be missing, but compaction may have removed the event"];
    outbox.expect(&["--repair"], 1, json!({ "missing": 2, "repaired": 2, "repairFailures": failures })).await?;
    connector.terminate().await
}
