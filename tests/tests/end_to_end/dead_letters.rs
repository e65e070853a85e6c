//! Dead letters have a durable state, and a replay takes effect once.

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Program, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::cluster::{Cluster, Kind};
use serde_json::{Value, json};

const LETTERS: &str = "outbox.dead-letter";

/// A connector that writes dead letters, to pillion or with `ONLY=kafka` to Kafka.
struct Outbox {
    _connector: Program,
    sql: tokio_postgres::Client,
    postgres: Server,
    broker: Cluster,
}

impl Outbox {
    async fn start() -> Result<Outbox> {
        let (postgres, broker) = (Server::start().await?, Cluster::start(&Kind::first()?).await?);
        Pillion::new("outbox init --apply --postgres").arg(postgres.url()).succeed().await?;
        let connector = Pillion::connector(&postgres.url(), &broker.address()).set(["on.error=dead-letter"]).spawn()?;
        let sql = postgres.connect().await?;
        pillion_test_kit::postgres::until_streaming(&sql, 1).await?;
        Ok(Outbox { _connector: connector, sql, postgres, broker })
    }

    fn cli(&self, line: &str) -> Pillion {
        Pillion::new(line).args(["-b", &self.broker.address()])
    }

    fn tool(&self, line: &str) -> Pillion {
        self.cli(line).args(["--postgres", &self.postgres.url()]).set(["on.error=dead-letter"])
    }

    /// Inserts a row, and returns the position of its letter, which must be the only open one.
    async fn fail(&self, key: u32, route: &str, payload: &str) -> Result<String> {
        let columns = "outbox (id, aggregatetype, aggregateid, type, payload)";
        self.sql
            .batch_execute(&format!("INSERT INTO {columns} VALUES ('{}', '{route}', {key}, 'T', {payload})", id(key)))
            .await?;
        let letter = open_letter(&self.cli("dead-letter list --state open -J")).await?;
        assert_eq!(letter["key"], key.to_string());
        Ok(place(&letter))
    }

    /// The numbers of delivered, dead-lettered and dismissed rows. The audit fails if an event is repeated.
    async fn audit(&self) -> Result<Value> {
        let audit = &self.tool("outbox audit --since all -J").json().await?[0];
        Ok(json!([audit["delivered"], audit["deadLettered"], audit["dismissed"]]))
    }
}

fn id(key: u32) -> String {
    format!("00000000-0000-0000-0000-{key:012}")
}

fn place(letter: &Value) -> String {
    format!("{}:{}", letter["partition"], letter["offset"])
}

async fn open_letter(list: &Pillion) -> Result<Value> {
    wait_for("an open letter", || async { Ok(list.json().await.ok()) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_and_repeated_replays_publish_once_and_a_recreated_topic_starts_open() -> Result<()> {
    let outbox = Outbox::start().await?;
    let first = outbox.fail(1, "bad name", "'1'").await?;
    let replay = outbox.tool("dead-letter replay -c aggregatetype=t --key k --payload 7").arg(&first);
    let outputs = tokio::try_join!(replay.output(), replay.output(), replay.output())?;
    assert!(replay.succeed().await?.starts_with("already replayed"), "{outputs:?}");
    assert_eq!(outbox.audit().await?, json!([1, 0, 0]));
    assert_eq!(outbox.cli("consume outbox.event.t --read-committed -n 1 -f %k=%s").succeed().await?.trim(), "k=7");
    assert_eq!(outbox.cli("dead-letter list -J").json().await?["state"], "replayed");

    outbox.cli("topic delete").arg(LETTERS).succeed().await?;
    outbox.cli("topic create").arg(LETTERS).succeed().await?;
    let second = outbox.fail(2, "bad name", "'2'").await?;
    assert_eq!(outbox.tool("outbox status -J").json().await?[0]["openDeadLetters"], 1);
    assert_eq!(outbox.audit().await?, json!([1, 1, 0]));
    outbox.cli("dead-letter dismiss").arg(&second).succeed().await?;
    assert_eq!(outbox.tool("dead-letter replay --all -J").json().await?, json!([]));
    assert_eq!(outbox.tool("outbox status -J").json().await?[0]["openDeadLetters"], 0);
    assert_eq!(outbox.audit().await?, json!([1, 1, 1]));
    outbox.tool("dead-letter replay -c aggregatetype=t").arg(&second).succeed().await?;
    assert_eq!(outbox.audit().await?, json!([2, 0, 0]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_is_killed_during_its_commit_is_completed_by_the_next() -> Result<()> {
    let outbox = Outbox::start().await?;
    let hold = "CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON outbox INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold()";
    outbox.sql.batch_execute(hold).await?;
    for (key, commits, expected) in [(1, true, "already replayed"), (2, false, "replaced")] {
        let place = outbox.fail(key, "bad name", "'1'").await?;
        let replay = outbox.tool("dead-letter replay -J -c aggregatetype=t").arg(place);
        outbox.sql.batch_execute("SELECT pg_advisory_lock(7)").await?;
        let mut killed = replay.spawn()?;
        let waiting = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
        let row = wait_for("the commit", || async { Ok(outbox.sql.query_opt(waiting, &[]).await?) }).await;
        let backend: i32 = row.with_context(|| killed.log())?.get(0);
        killed.kill().await?;
        if !commits {
            outbox.sql.execute("SELECT pg_terminate_backend($1, 60000)", &[&backend]).await?;
        }
        outbox.sql.batch_execute("SELECT pg_advisory_unlock(7)").await?;
        assert_eq!(replay.json().await?[0]["done"], expected);
        assert_eq!(outbox.audit().await?, json!([key, 0, 0]));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_row_is_replayed_and_published_again_from_the_table() -> Result<()> {
    let outbox = Outbox::start().await?;
    let large = "to_jsonb(repeat('x', 1500000))";
    let place = outbox.fail(1, "t", large).await?;
    outbox.cli("topic alter outbox.event.t --set max.message.bytes=4000000").succeed().await?;
    let republish = outbox.tool("outbox republish").args(["--id", &id(1)]);
    assert!(republish.fail().await?.contains(&format!("dead-letter replay {place}")));
    outbox.tool("dead-letter replay").arg(place).succeed().await?;
    assert_eq!(outbox.audit().await?, json!([1, 0, 0]));
    republish.succeed().await?;
    let values = outbox.cli("consume outbox.event.t --read-committed -n 2").succeed().await?;
    assert_eq!(Vec::from_iter(values.lines().map(str::len)), [1_500_002; 2]);

    let place = outbox.fail(2, "bad name", large).await?;
    outbox.sql.batch_execute("DELETE FROM outbox").await?;
    assert!(outbox.tool("dead-letter replay").arg(place).fail().await?.contains("does not have the row"));
    assert!(republish.fail().await?.contains("not in any outbox table"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn open_letters_are_counted_after_a_restart() -> Result<()> {
    let postgres = Server::start().await?;
    Pillion::new("outbox init --apply --postgres").arg(postgres.url()).succeed().await?;
    let mut run = Pillion::server("run --postgres").arg(postgres.url()).set(["on.error=dead-letter"]).start().await?;
    run.until_ready().await?;
    pillion_test_kit::postgres::Rows::of("bad name").numbered(1..=3).insert(&postgres.connect().await?).await?;
    for open in [3, 2] {
        let series = "pillion_connector_open_dead_letters{connector=\"default\"}";
        wait_for("the count", || async { Ok(run.metric(series).await.ok().filter(|n| *n == f64::from(open))) }).await?;
        assert_eq!(run.get("/api/connectors").await?.body["connectors"][0]["openDeadLetters"], open);
        run.cli("dead-letter dismiss 0:0").succeed().await?;
        run.kill().await?;
        run.restart().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_groups_letter_is_redelivered_once_and_not_to_other_groups() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    let run = async |line: &str| broker.cli(line).succeed().await;
    run("topic create jobs retry").await?;
    run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true").await?;
    run("group config workers --set errors.deadletterqueue.topic.name=dlq.jobs --set share.auto.offset.reset=earliest")
        .await?;
    broker.cli("produce jobs --key 42").input("email\n").succeed().await?;
    let reject = async || {
        assert_eq!(run("consume jobs --share-group workers -n 1 --ack reject -f %k=%s").await?.trim(), "42=email");
        open_letter(&broker.cli("dead-letter list --topic dlq.jobs --state open -J")).await
    };
    // This letter has no copy, so the record comes from its topic.
    assert_eq!(reject().await?["reason"], "Offset rejected by client.");
    let replay = broker.cli("dead-letter replay 0:0 --topic dlq.jobs");
    assert!(replay.fail().await?.contains("share.isolation.level=read_committed"));
    run("group config workers --set share.isolation.level=read_committed --set errors.deadletterqueue.copy.record.enable=true").await?;
    let outputs = tokio::try_join!(replay.output(), replay.output(), replay.output())?;
    assert!(replay.succeed().await?.starts_with("already replayed"), "{outputs:?}");
    assert_eq!(reject().await?["key"], "42");

    run("group reset-offsets billing --topic jobs --to end --execute").await?;
    assert!(broker.cli("dead-letter replay --all --topic dlq.jobs").fail().await?.contains("billing also reads jobs"));
    run("dead-letter replay --all --topic dlq.jobs --to retry --payload fixed").await?;
    assert_eq!(
        run("consume retry --read-committed -n 1 -f %k=%s,%h").await?.trim(),
        "42=fixed,pillion.replayed-for=workers"
    );
    broker.cli("produce jobs").input("last\n").succeed().await?;
    assert_eq!(run("consume jobs --read-committed -n 3").await?, "email\nemail\nlast\n");

    // A new letter at the position of a replayed one is open.
    run("topic delete dlq.jobs").await?;
    run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true").await?;
    run("consume jobs --share-group workers -n 1 --ack reject").await?;
    assert_eq!(place(&open_letter(&broker.cli("dead-letter list --topic dlq.jobs --state open -J")).await?), "0:0");
    Ok(())
}
