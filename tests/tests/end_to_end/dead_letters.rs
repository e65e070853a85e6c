//! Dead letters have a durable state, and a replay takes effect once.

use std::time::Duration;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, Program, http, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::cluster::{Cluster, Kind};
use serde_json::{Value, json};

const LETTERS: &str = "outbox.dead-letter";
const STATES: &str = "__pillion-states-outbox.dead-letter";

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
async fn a_lost_replay_whose_transaction_id_was_reused_does_not_count_as_done() -> Result<()> {
    let outbox = Outbox::start().await?;
    for (key, is_pruned) in [(1, false), (2, true)] {
        let place = outbox.fail(key, "bad name", "'1'").await?;
        outbox.cli("dead-letter dismiss").arg(&place).succeed().await?;
        let keys = outbox.cli("consume --read-committed -e -f %k\\n").arg(STATES).succeed().await?;
        // The state that a replay stores before its commit, with the id of a transaction that did something else.
        let other: i64 = outbox.sql.query_one("SELECT txid_current()", &[]).await?.get(0);
        let state = json!({ "version": 1, "state": "open", "attempt": { "transaction": other, "row": id(key) } });
        let produce = outbox.cli("produce").args([STATES, "--key", keys.lines().last().context("no state")?]);
        produce.input(format!("{state}\n")).succeed().await?;
        let mut replay = outbox.tool("dead-letter replay -J -c aggregatetype=t").arg(&place);
        if is_pruned {
            outbox.sql.batch_execute("DELETE FROM outbox WHERE aggregateid = '2'").await?;
            assert!(replay.fail().await?.contains("--force"));
            assert_eq!(outbox.cli("dead-letter list --state open -J").json().await?["key"], "2");
            replay = replay.arg("--force");
        }
        assert_eq!(replay.json().await?[0]["done"], if is_pruned { "wrote" } else { "replaced" });
        assert_eq!(outbox.audit().await?, json!([key, 0, 0]));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn any_number_of_letters_and_states_can_be_read() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    broker.cli("topic create --partitions 2").arg(LETTERS).succeed().await?;
    broker.cli("topic create --config cleanup.policy=compact").arg(STATES).succeed().await?;
    let state = |number| format!("{number:032x}:{{\"version\":1,\"state\":\"dismissed\"}}\n");
    broker.cli("produce -K :").arg(STATES).input(String::from_iter((0..200_001).map(state))).succeed().await?;
    for partition in ["0", "1"] {
        broker.cli("produce").args([LETTERS, "-p", partition]).input("x\n".repeat(35_000)).succeed().await?;
    }
    broker.cli("dead-letter dismiss 0:0 1:34999").succeed().await?;
    assert_eq!(broker.cli("dead-letter show 1:34999 -J").json().await?["state"], "dismissed");
    let listed = broker.get(&format!("/api/dead-letters?topic={LETTERS}")).await?;
    assert_eq!([&listed.body["total"], &listed.body["open"]], [70_000, 69_998], "{}", listed.text);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_finds_the_broker_and_the_topic_in_the_configuration() -> Result<()> {
    let (postgres, directory) = (Server::start().await?, tempfile::tempdir()?);
    let settings = ["on.error=dead-letter", "dead.letter.topic=failed"];
    let run = Pillion::server("run --auto-init --postgres").arg(postgres.url()).set(settings).start().await?;
    run.until_ready().await?;
    Rows::of("bad name").numbered(1..=2).insert(&postgres.connect().await?).await?;
    let broker = format!("listeners = '{}'\n", run.address());
    let connector = format!("{broker}postgres.url = '{}'\ndead.letter.topic = 'failed'", postgres.url());
    std::fs::write(directory.path().join("broker.toml"), broker)?;
    std::fs::write(directory.path().join("pillion.toml"), connector)?;
    let command = |line: &str| Pillion::new(&format!("dead-letter {line}")).current_dir(&directory);
    let list = command("list --config pillion.toml --state open -J");
    wait_for("two letters", || async { Ok((list.succeed().await?.lines().count() == 2).then_some(())) }).await?;
    command("dismiss 0:0 --config pillion.toml").succeed().await?;
    assert_eq!(command("show 0:0 --config pillion.toml -J").json().await?["state"], "dismissed");
    let inherited = run.cli("dead-letter show 0:0 --topic failed").envs([("PILLION_CONFIG", "missing.toml")]);
    assert!(inherited.succeed().await?.contains("state: dismissed"));
    // A share group's letters need no connector.
    command("dismiss --all --topic failed --config broker.toml").succeed().await?;
    assert_eq!(command("list --topic failed --config broker.toml --state open -J").succeed().await?, "");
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
    let replay = outbox.tool("dead-letter replay -c aggregatetype=t").arg(place);
    assert!(replay.fail().await?.contains("does not have the row"));
    assert!(republish.fail().await?.contains("not in any outbox table"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn open_letters_are_counted_after_a_restart() -> Result<()> {
    let postgres = Server::start().await?;
    Pillion::new("outbox init --apply --postgres").arg(postgres.url()).succeed().await?;
    let data = tempfile::tempdir()?;
    Rows::of("bad name").numbered(1..=3).insert(&postgres.connect().await?).await?;
    for (on_error, open) in [("dead-letter", 3), ("dead-letter", 2), ("stop", 2)] {
        let command = Pillion::server("run --postgres").arg(postgres.url()).data(&data);
        let mut run = command.set([format!("on.error={on_error}")]).start().await?;
        let series = "pillion_connector_open_dead_letters{connector=\"default\"}";
        wait_for("the count", || async { Ok(run.metric(series).await.ok().filter(|n| *n == f64::from(open))) }).await?;
        for page in ["/api/overview", "/api/connectors"] {
            assert_eq!(run.get(page).await?.body["connectors"][0]["openDeadLetters"], open, "{page}");
        }
        run.cli("dead-letter dismiss 0:0").succeed().await?;
        run.kill().await?;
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
    // A crash of the broker can write a letter again.
    let mut copy = broker.cli("consume dlq.jobs -n 1 -J").json().await?;
    copy["timestamp"] = json!(copy["timestamp"].as_i64().context("no timestamp")? + 1);
    broker.cli("produce dlq.jobs -J").input(format!("{copy}\n")).succeed().await?;
    assert!(run("dead-letter replay 0:1 --topic dlq.jobs").await?.starts_with("already replayed"));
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

#[tokio::test(flavor = "multi_thread")]
async fn a_user_without_access_to_the_states_replays_each_letter_once() -> Result<()> {
    let (postgres, data) = (Server::start().await?, tempfile::tempdir()?);
    Pillion::new("outbox init --apply --role relay --postgres").arg(postgres.url()).succeed().await?;
    let sql = postgres.connect().await?;
    Rows::of("bad name").numbered(1..=3).insert(&sql).await?;
    sql.batch_execute("GRANT INSERT ON outbox TO relay; ALTER ROLE relay PASSWORD 'secret'").await?;
    let acls = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "ui.login=false"];
    let open = ["super.users=User:ANONYMOUS", "on.error=dead-letter"];
    let mut run = Pillion::server("run --postgres").arg(postgres.url()).data(&data).set(acls).set(open).start().await?;
    let list = run.cli("dead-letter list -J");
    wait_for("the letters", || async { Ok((list.succeed().await?.lines().count() == 3).then_some(())) }).await?;
    run.cli("acl grant ANONYMOUS --operation read --topic").arg(LETTERS).succeed().await?;
    run.cli("dead-letter replay 0:0 -c aggregatetype=t --postgres").arg(postgres.url()).succeed().await?;
    assert!(
        sql.query("SELECT FROM pg_largeobject_metadata", &[]).await?.is_empty(),
        "a recorded replay needs no receipt"
    );
    run.terminate().await?;

    let mut broker = Pillion::server("broker").data(&data).set(acls).start().await?;
    let url = postgres.url();
    let url = format!("postgresql://relay:secret@{}", url.rsplit_once('@').context("no user")?.1);
    let replay = broker.cli("dead-letter replay -J -c aggregatetype=t --postgres").arg(&url);
    let done = async |replay: Pillion| {
        let results = replay.json().await?;
        anyhow::Ok(Value::from_iter(results.as_array().into_iter().flatten().map(|result| result["done"].clone())))
    };
    let already = "already replayed";
    assert_eq!(done(replay.clone().arg("0:1")).await?, json!(["replaced"]));
    assert_eq!(done(replay.clone().arg("0:1")).await?, json!([already]));
    // Neither pruning nor a concurrent replay lets a letter through again.
    sql.batch_execute("DELETE FROM outbox; ALTER TABLE outbox DROP CONSTRAINT outbox_pkey").await?;
    let both = replay.clone().args(["0:1", "0:2"]);
    tokio::try_join!(both.succeed(), both.succeed(), both.succeed())?;
    assert_eq!(sql.query("SELECT FROM outbox", &[]).await?.len(), 1);
    assert_eq!(done(replay.args(["0:1", "--force"])).await?, json!(["wrote"]));
    broker.terminate().await?;

    let broker = Pillion::server("broker").data(&data).start().await?;
    let replay = broker.cli("dead-letter replay --all -J -c aggregatetype=t --postgres").arg(postgres.url());
    assert_eq!(done(replay).await?, json!([already, already]));
    assert_eq!(broker.cli("dead-letter list --state open -J").succeed().await?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copies_of_a_letter_without_a_topic_id_are_one_letter() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    let run = async |line: &str| broker.cli(line).succeed().await;
    run("topic create jobs retry dlq.jobs --partitions 1").await?;
    run("group config workers --set share.isolation.level=read_committed").await?;
    let produce =
        async |topic, record: Value| broker.cli("produce -J").arg(topic).input(format!("{record}\n")).succeed().await;
    let now = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    // A letter as Kafka writes it.
    let letter = async |offset: &str, value: Option<&str>, age: i64| {
        let headers =
            [("group", "workers"), ("topic", "jobs"), ("partition", "0"), ("offset", offset), ("message", "no")];
        let headers = headers.map(|(name, value)| json!({ "key": format!("__dlq.errors.{name}"), "value": value }));
        produce("dlq.jobs", json!({ "value": value, "timestamp": now - age, "headers": headers })).await
    };
    let replay = async |which: &str| run(&format!("dead-letter replay --topic dlq.jobs --to retry {which}")).await;
    // The topic was recreated between the first letter of offset 0 and the other two, and between "a" and "b".
    produce("jobs", json!({ "value": "stored", "timestamp": now - 50 })).await?;
    for (offset, value, age) in [("0", None, 60), ("0", None, 40), ("0", None, 39)] {
        letter(offset, value, age).await?;
    }
    for (offset, value, age) in [("1", "a", 30), ("1", "a", 29), ("1", "b", 28), ("2", "c", 27), ("2", "c", 26)] {
        letter(offset, Some(value), age).await?;
    }
    run("dead-letter dismiss 0:6 --topic dlq.jobs").await?;
    replay("0:0 --payload lost").await?;
    replay("--all").await?;
    letter("1", Some("a"), 0).await?;
    assert!(replay("--all").await?.starts_with("already replayed"));
    assert_eq!(run("dead-letter list --topic dlq.jobs --state open -J").await?, "");
    replay("0:4 --force --payload forced").await?;
    assert_eq!(run("consume retry --read-committed -n 5").await?, "lost\nstored\na\nb\nforced\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_keeps_the_stored_row_and_the_rows_that_refer_to_it() -> Result<()> {
    let outbox = Outbox::start().await?;
    Pillion::new("outbox init --apply --role relay --postgres").arg(outbox.postgres.url()).succeed().await?;
    let as_relay = outbox
        .cli("dead-letter replay --all")
        .args(["--postgres", &outbox.postgres.url().replace("//postgres", "//relay")]);
    outbox.fail(1, "bad name", "'1'").await?;
    let migration = "ALTER TABLE outbox ADD tenant int NOT NULL DEFAULT 7, ADD region int; ALTER TABLE outbox ALTER tenant DROP DEFAULT;
        CREATE TABLE attachments (event uuid REFERENCES outbox ON DELETE CASCADE); UPDATE outbox SET aggregatetype = 't'";
    outbox.sql.batch_execute(migration).await?;
    as_relay.clone().args(["-c", "region=2", "-c", "id=00000000-0000-0000-0000-0000000000ff"]).succeed().await?;
    outbox.sql.query_one("SELECT FROM outbox WHERE (aggregatetype, tenant, region) = ('t', 7, 2)", &[]).await?;

    outbox.sql.batch_execute("ALTER TABLE outbox DROP tenant").await?;
    outbox.fail(2, "bad name", "'2'").await?;
    outbox
        .sql
        .batch_execute("INSERT INTO attachments SELECT id FROM outbox; UPDATE outbox SET aggregatetype = 't'")
        .await?;
    let (code, out, error) = as_relay.output().await?;
    assert!(code == 1 && (out + &error).contains("GRANT SET ON PARAMETER"), "{error}");
    outbox.sql.batch_execute("GRANT SET ON PARAMETER session_replication_role TO relay").await?;
    as_relay.succeed().await?;
    assert_eq!(outbox.sql.query("TABLE attachments", &[]).await?.len(), 2);
    assert_eq!(outbox.audit().await?, json!([2, 0, 0]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_would_fail_is_refused_and_one_that_fails_again_names_its_new_letter() -> Result<()> {
    let outbox = Outbox::start().await?;
    let invalid = outbox.fail(1, "bad name", "'1'").await?;
    for flags in ["", "--dry-run"] {
        let error = outbox.tool(&format!("dead-letter replay {invalid} {flags}")).fail().await?;
        assert!(error.contains("would fail again unless you correct its aggregatetype"), "{error}");
    }
    let error = outbox.tool("dead-letter replay -c aggregatetype=t --payload {").arg(&invalid).fail().await?;
    assert!(error.contains("PostgreSQL rejected the replay: invalid input") && !error.contains("db error"), "{error}");
    assert_eq!(outbox.cli("dead-letter list -J").json().await?["state"], "open");
    outbox.cli("dead-letter dismiss").arg(&invalid).succeed().await?;

    let large = outbox.fail(2, "t", "to_jsonb(repeat('x', 1500000))").await?;
    for (flags, limit) in [
        ("", "max.message.bytes"),
        ("--dry-run", "max.message.bytes"),
        ("--set max.row.bytes=1100000", "larger than max.row.bytes"),
        ("--set max.request.size=1100000", "larger than max.request.size"),
    ] {
        let error = outbox.tool(&format!("dead-letter replay {large} {flags}")).fail().await?;
        assert!(error.contains("would fail again") && error.contains(limit), "{error}");
    }
    // The connector would raise the topic's limit for this setting.
    outbox.tool("dead-letter replay --dry-run --set max.event.bytes=2000000").arg(&large).succeed().await?;
    let compacted =
        "-c aggregatetype=new -c aggregateid --payload 1 --set topic.creation.default.cleanup.policy=compact";
    let error = outbox.tool(&format!("dead-letter replay {large} {compacted}")).fail().await?;
    assert!(error.contains("would fail again: the record has no key"), "{error}");

    let (code, _, error) = outbox.tool("dead-letter replay --force").arg(large).output().await?;
    let new = place(&open_letter(&outbox.cli("dead-letter list --state open -J")).await?);
    assert!(code == 1 && error.contains(&format!("failed again, and is now dead letter {new}")), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_changes_only_the_letter_that_was_seen_and_reports_a_connector_that_waits() -> Result<()> {
    let postgres = Server::start().await?;
    let run = Pillion::server("run --auto-init --set ui.login=false --postgres").arg(postgres.url()).start().await?;
    run.until_ready().await?;
    run.cli("topic create outbox.event.stock --config cleanup.policy=compact").succeed().await?;
    // With the default `on.error`, a row without the key that its topic requires is a letter only if it is gone.
    let rows = "ALTER TABLE outbox ALTER aggregateid DROP NOT NULL;
        INSERT INTO outbox (id, aggregatetype, type) VALUES (gen_random_uuid(), 'stock', 'Counted'); DELETE FROM outbox";
    postgres.connect().await?.batch_execute(rows).await?;
    open_letter(&run.cli("dead-letter list -J")).await?;
    let console = run.console().await?;
    let post = async |action: &str, state: &str, correction: Value| {
        let body =
            json!({ "connector": "default", "partition": 0, "offset": 0, "state": state, "correction": correction });
        http::request(console, "POST", &format!("/api/dead-letters/{action}"), &["x-pillion-console: 1"], Some(&body))
            .await
    };
    assert_eq!(post("dismiss", "open", json!({})).await?.status, 200);
    for action in ["dismiss", "replay"] {
        assert_eq!(post(action, "open", json!({})).await?.status, 409, "{action}");
    }
    assert_eq!(post("replay", "dismissed", json!({ "version": "of a row that is gone" })).await?.status, 409);

    let shown = run.get("/api/dead-letter?connector=default&partition=0&offset=0").await?.body;
    assert_eq!(shown["values"]["isStored"], false);
    assert_eq!(shown["failureBlocks"], true);
    let refused = post("replay", "dismissed", json!({ "version": shown["values"]["version"] })).await?;
    assert!(refused.status == 400 && refused.text.contains("the record has no key"), "{}", refused.text);
    let sql = postgres.connect().await?;
    assert!(sql.query("TABLE outbox", &[]).await?.is_empty());

    // No check can foresee the effect of a trigger.
    let trigger = "CREATE FUNCTION drop_key() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.aggregateid = NULL; RETURN NEW; END';
        CREATE TRIGGER drop_key BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION drop_key()";
    sql.batch_execute(trigger).await?;
    let replayed = post("replay", "dismissed", json!({ "key": "42" })).await?;
    assert_eq!(replayed.body["result"]["kind"], "unconfirmed", "{}", replayed.text);
    assert_eq!(post("replay", "dismissed", json!({})).await?.status, 409);
    let connector = wait_for("the failure", || async {
        let connector = run.get("/api/connectors").await?.body["connectors"][0].take();
        Ok(connector["paused"].is_object().then_some(connector))
    })
    .await?;
    assert_eq!([&connector["published"], &connector["deadLetters"]], [0, 1]);
    let id: String = sql.query_one("SELECT id::text FROM outbox", &[]).await?.get(0);
    let timeline = run.get(&format!("/api/timeline?q={id}")).await?.body;
    let row = timeline["events"].as_array().into_iter().flatten().find(|event| event["kind"] == "outbox");
    assert_eq!(row.context("the timeline lacks the row")?["senderState"], "failed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_stops_waiting_for_a_locked_row_and_leaves_its_letter_open() -> Result<()> {
    let outbox = Outbox::start().await?;
    let replay = outbox.tool("dead-letter replay -c aggregatetype=t").arg(outbox.fail(1, "bad name", "'1'").await?);
    outbox.sql.batch_execute("BEGIN; SELECT FROM outbox FOR UPDATE").await?;
    let error = replay.fail().await?;
    assert!(error.contains("holds a lock") && error.contains("replay the letter again"), "{error}");
    outbox.sql.batch_execute("ROLLBACK").await?;
    assert_eq!(outbox.audit().await?, json!([0, 1, 0]));

    replay.succeed().await?;
    assert_eq!(outbox.audit().await?, json!([1, 0, 0]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_refuses_to_dismiss_a_letter_whose_replay_has_begun() -> Result<()> {
    let postgres = Server::start().await?;
    let run = Pillion::server("run --auto-init --set ui.login=false --set on.error=dead-letter --postgres");
    let run = run.arg(postgres.url()).start().await?;
    run.until_ready().await?;
    let sql = postgres.connect().await?;
    Rows::of("bad name").key("42").insert(&sql).await?;
    open_letter(&run.cli("dead-letter list -J")).await?;
    let console = run.console().await?;
    let post = async |action: &str, correction: Value| {
        let body = json!({ "connector": "default", "partition": 0, "offset": 0, "correction": correction });
        http::request(console, "POST", &format!("/api/dead-letters/{action}"), &["x-pillion-console: 1"], Some(&body))
            .await
    };

    sql.batch_execute("BEGIN; SELECT FROM outbox FOR UPDATE").await?;
    let replay = post("replay", json!({ "columns": [["aggregatetype", "order"]] }));
    let dismissal = async {
        let waiting = "SELECT FROM pg_locks WHERE NOT granted";
        wait_for("the replay's wait", || async { Ok(sql.query_opt(waiting, &[]).await?) }).await?;
        let mut dismissal = std::pin::pin!(post("dismiss", json!({})));
        let early = tokio::time::timeout(Duration::from_secs(2), &mut dismissal).await;
        assert!(early.is_err(), "the dismissal has overtaken the replay: {early:?}");
        sql.batch_execute("ROLLBACK").await?;
        dismissal.await
    };
    let (replayed, dismissed) = tokio::try_join!(replay, dismissal)?;
    assert_eq!(replayed.status, 200, "{}", replayed.text);
    assert_eq!(dismissed.status, 409, "{}", dismissed.text);
    assert_eq!(run.cli("dead-letter list -J").json().await?["state"], "replayed");
    Ok(())
}
