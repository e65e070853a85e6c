//! Pruning keeps every row that may be unpublished, and reports why.

use anyhow::{Context, Result};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use tempfile::TempDir;
use tokio_postgres::Client;

const RETENTION: &str = "outbox.retention.ms=1000";
const UNPROVEN: &str = "nothing shows that they were published";

struct Outbox {
    sql: Client,
    postgres: Server,
    data: TempDir,
}

impl Outbox {
    async fn new() -> Result<Outbox> {
        let postgres = Server::start().await?;
        Pillion::new("outbox init --apply --postgres").arg(postgres.url()).succeed().await?;
        Ok(Outbox { sql: postgres.connect().await?, postgres, data: tempfile::tempdir()? })
    }

    fn server(&self, settings: &[&str]) -> Pillion {
        Pillion::server("run --postgres").arg(self.postgres.url()).data(&self.data).set(settings)
    }

    /// Inserts a row that is older than any retention.
    async fn insert_old(&self, route: &str, key: &str) -> Result<()> {
        let columns = "outbox (id, aggregatetype, aggregateid, type, payload, created_at)";
        let values = format!("(gen_random_uuid(), '{route}', '{key}', 'T', '1', now() - interval '9000 days')");
        Ok(self.sql.batch_execute(&format!("INSERT INTO {columns} VALUES {values}")).await?)
    }

    async fn keys(&self) -> Result<String> {
        let query = "SELECT concat(string_agg(aggregateid, ' ' ORDER BY aggregateid)) FROM outbox";
        Ok(self.sql.query_one(query, &[]).await?.get(0))
    }

    async fn until_keys(&self, run: &Running, keys: &str) -> Result<()> {
        wait_for(keys, || async { Ok((self.keys().await? == keys).then_some(())) }).await.with_context(|| run.log())
    }

    /// Checks that retention deletes a new row, keeps exactly `keys`, and reports `reason`.
    async fn assert_kept(&self, run: &Running, keys: &str, reason: &str) -> Result<()> {
        until_reported(run, reason).await?;
        self.insert_old("order", "new").await?;
        self.until_keys(run, keys).await
    }

    /// Further flags may follow the `brokers`.
    fn prune(&self, brokers: &str) -> Pillion {
        Pillion::new(&format!("outbox prune --older-than 1d -b {brokers} --postgres")).arg(self.postgres.url())
    }

    /// Repeats `outbox prune` until exactly `keys` are left, and returns its last notes. An older open transaction, such
    /// as an automatic ANALYZE, makes a run keep more.
    async fn prune_to(&self, brokers: &str, keys: &str) -> Result<String> {
        wait_for(keys, || async {
            let (code, _, notes) = self.prune(brokers).output().await?;
            assert_eq!(code, 0, "{notes}");
            Ok((self.keys().await? == keys).then_some(notes))
        })
        .await
    }
}

async fn until_published(run: &Running, key: &str) -> Result<()> {
    let consume = run.cli("consume outbox.event.order --read-committed -e -f %k\\n");
    let has_key = || async { Ok(consume.output().await?.1.lines().any(|line| line == key).then_some(())) };
    wait_for(key, has_key).await.with_context(|| run.log())
}

async fn until_reported(run: &Running, text: &str) -> Result<()> {
    let reported = || async {
        let error = run.get("/api/connectors").await?.body["connectors"][0]["pruneError"].to_string();
        Ok(error.contains(text).then_some(()))
    };
    wait_for(text, reported).await.with_context(|| run.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_deletes_nothing_while_a_failed_row_could_look_published() -> Result<()> {
    let outbox = Outbox::new().await?;
    let refusal = outbox.server(&[RETENTION, "on.error=skip"]).fail().await?;
    assert!(refusal.contains("would delete the skipped rows"), "{refusal}");
    let refusal = outbox.server(&[RETENTION, "delivery=at-least-once"]).fail().await?;
    assert!(refusal.contains("schedule `pillion outbox prune --older-than 7d`"), "{refusal}");

    outbox.insert_old("bad name", "bad").await?;
    outbox.insert_old("order", "good").await?;
    let mut run = outbox.server(&[RETENTION, "on.error=dead-letter"]).start().await?;
    outbox.until_keys(&run, "bad").await?;
    run.cli("topic alter outbox.dead-letter --set retention.ms=86400000").succeed().await?;
    run.terminate().await?;

    outbox.insert_old("order", "later").await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    let fix = "topic alter outbox.dead-letter --set retention.ms=-1";
    until_reported(&run, fix).await?;
    assert_eq!(outbox.keys().await?, "bad later");
    run.cli(fix).succeed().await?;
    outbox.until_keys(&run, "bad").await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_deletes_nothing_while_it_may_not_read_the_letters() -> Result<()> {
    let outbox = Outbox::new().await?;
    outbox.insert_old("bad name", "bad").await?;
    let acls = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "ui.login=false"];
    let open = [&acls[..], &["super.users=User:ANONYMOUS", "on.error=dead-letter"]].concat();
    let mut run = outbox.server(&open).start().await?;
    wait_for("the letter", || async { Ok(run.cli("dead-letter list -J").json().await.ok()) }).await?;
    run.cli("topic alter outbox.dead-letter --set retention.ms=-1").succeed().await?;
    run.cli("acl grant ANONYMOUS --connector").succeed().await?;
    run.terminate().await?;

    let broker = Pillion::server("broker").data(&outbox.data).set(acls).start().await?;
    let connector = Pillion::connector(&outbox.postgres.url(), broker.address()).set([RETENTION]).spawn()?;
    wait_for("the warning", || async {
        let is_warning = |line: &str| line.contains("cannot be pruned") && line.contains("--dead-letters");
        Ok(connector.log().lines().any(is_warning).then_some(()))
    })
    .await
    .with_context(|| connector.log())?;
    assert_eq!(outbox.keys().await?, "bad");
    assert!(!broker.log().to_lowercase().contains("denied"), "{}", broker.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_keeps_the_rows_of_open_letters_and_other_slots() -> Result<()> {
    let outbox = Outbox::new().await?;
    let run = outbox.server(&["on.error=dead-letter"]).start().await?;
    outbox.insert_old("bad name", "bad").await?;
    outbox.insert_old("order", "good").await?;
    outbox.sql.batch_execute("SELECT pg_create_logical_replication_slot('other', 'pgoutput')").await?;
    outbox.insert_old("order", "later").await?;
    let prune = outbox.prune(run.address());
    wait_for("the note", || async {
        let (code, _, notes) = prune.output().await?;
        assert_eq!(code, 0, "{notes}");
        Ok(notes.contains("slot other has not reached them").then_some(()))
    })
    .await?;
    assert!(outbox.keys().await?.ends_with("later"));

    outbox.sql.batch_execute("SELECT pg_drop_replication_slot('other')").await?;
    outbox.prune_to(run.address(), "bad").await?;
    run.cli("dead-letter dismiss --all").succeed().await?;
    assert_eq!(outbox.prune_to(run.address(), "").await?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_keeps_the_rows_of_more_open_letters_than_it_can_list() -> Result<()> {
    let outbox = Outbox::new().await?;
    let run = outbox.server(&["on.error=dead-letter"]).start().await?;
    let bad = "ALTER TABLE outbox ALTER id TYPE text;
        INSERT INTO outbox (id, aggregatetype, aggregateid, type, created_at)
        SELECT repeat('é', 500) || n, 'bad name', 'bad', 'T', '2000-01-01' FROM generate_series(1, 600) n";
    outbox.sql.batch_execute(bad).await?;
    outbox.insert_old("order", "good").await?;
    assert_eq!(outbox.prune_to(run.address(), &["bad"; 600].join(" ")).await?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_from_before_the_publication() -> Result<()> {
    let outbox = Outbox::new().await?;
    outbox.sql.batch_execute("ALTER PUBLICATION pillion_outbox DROP TABLE outbox").await?;
    outbox.insert_old("order", "early").await?;
    outbox.sql.batch_execute("ALTER PUBLICATION pillion_outbox ADD TABLE outbox").await?;
    outbox.insert_old("order", "good").await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    until_reported(&run, "before public.outbox joined the publication").await?;
    outbox.until_keys(&run, "early").await?;
    outbox.prune_to(run.address(), "").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_that_were_written_without_a_slot() -> Result<()> {
    let outbox = Outbox::new().await?;
    let recreate_slot = async |key| {
        let drop = "SELECT pg_drop_replication_slot('pillion')";
        wait_for("the slot's release", || async { Ok(outbox.sql.batch_execute(drop).await.ok()) }).await?;
        outbox.insert_old("order", key).await?;
        Pillion::new("outbox init --apply --postgres").arg(outbox.postgres.url()).succeed().await
    };
    recreate_slot("first").await?;
    outbox.insert_old("order", "backlog").await?;
    let mut run = outbox.server(&[RETENTION]).start().await?;
    outbox.assert_kept(&run, "first", UNPROVEN).await?;
    outbox.sql.batch_execute("ALTER TABLE outbox ALTER created_at TYPE timestamptz USING created_at + '1 day'").await?;
    outbox.assert_kept(&run, "first", "their table was rewritten").await?;
    outbox.prune_to(run.address(), "").await?;
    run.terminate().await?;

    recreate_slot("gap").await?;
    let mut run = outbox.server(&[RETENTION, "adopt.slot=true"]).start().await?;
    outbox.assert_kept(&run, "gap", UNPROVEN).await?;
    run.kill().await?;
    outbox.insert_old("order", "backlog").await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    outbox.assert_kept(&run, "gap", UNPROVEN).await?;
    let notes = outbox.prune_to(&format!("{} --force", run.address()), "gap").await?;
    assert!(notes.contains("they may be in a gap"), "{notes}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_deletes_the_rows_of_earlier_runs_unless_one_could_skip() -> Result<()> {
    let outbox = Outbox::new().await?;
    outbox.sql.batch_execute("SELECT pg_drop_replication_slot('pillion')").await?;
    outbox.insert_old("order", "snapshot").await?;
    let mut run = outbox.server(&["snapshot=initial", "on.error=dead-letter"]).start().await?;
    until_published(&run, "snapshot").await?;
    outbox.insert_old("bad name", "letter").await?;
    outbox.insert_old("order", "streamed").await?;
    until_published(&run, "streamed").await?;
    run.cli("dead-letter dismiss --all").succeed().await?;
    run.kill().await?;
    let mut run = outbox.server(&[RETENTION]).start().await?;
    outbox.until_keys(&run, "").await?;
    run.terminate().await?;

    let mut run = outbox.server(&["on.error=skip"]).start().await?;
    outbox.insert_old("bad name", "skipped").await?;
    outbox.insert_old("order", "sent").await?;
    until_published(&run, "sent").await?;
    run.terminate().await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    outbox.assert_kept(&run, "sent skipped", UNPROVEN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_of_letters_that_are_gone() -> Result<()> {
    let outbox = Outbox::new().await?;
    let removals = ["topic records delete outbox.dead-letter --before end", "topic delete outbox.dead-letter"];
    for removal in removals {
        outbox.insert_old("bad name", "bad").await?;
        outbox.insert_old("order", "good").await?;
        let mut run = outbox.server(&[RETENTION, "on.error=dead-letter"]).start().await?;
        outbox.until_keys(&run, "bad").await?;
        run.cli(removal).succeed().await?;
        outbox.assert_kept(&run, "bad", UNPROVEN).await?;
        assert!(outbox.prune_to(run.address(), "bad").await?.contains("may have expired"));
        outbox.prune_to(&format!("{} --force", run.address()), "").await?;
        run.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_that_the_publication_or_the_table_list_omitted() -> Result<()> {
    let outbox = Outbox::new().await?;
    let mut run = outbox.server(&[RETENTION]).start().await?;
    outbox.insert_old("order", "good").await?;
    outbox.until_keys(&run, "").await?;
    run.terminate().await?;
    outbox.sql.batch_execute("ALTER PUBLICATION pillion_outbox DROP TABLE outbox").await?;
    outbox.insert_old("order", "early").await?;
    let all =
        "DROP PUBLICATION pillion_outbox; CREATE PUBLICATION pillion_outbox FOR ALL TABLES WITH (publish = insert);
        CREATE TABLE other (LIKE outbox INCLUDING ALL)";
    outbox.sql.batch_execute(all).await?;
    let mut run = outbox.server(&[RETENTION]).start().await?;
    outbox.assert_kept(&run, "early", "joined the publication").await?;
    outbox.prune_to(run.address(), "").await?;
    run.terminate().await?;

    let mut run = outbox.server(&["table.include.list=public.other"]).start().await?;
    outbox.insert_old("order", "unlisted").await?;
    Rows::of("order").table("other").key("listed").insert(&outbox.sql).await?;
    until_published(&run, "listed").await?;
    run.terminate().await?;
    let run = outbox.server(&[RETENTION, "table.include.list=public.other,public.outbox"]).start().await?;
    outbox.assert_kept(&run, "unlisted", UNPROVEN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_that_a_migration_brings_into_the_outbox() -> Result<()> {
    let outbox = Outbox::new().await?;
    let mut run = outbox.server(&[RETENTION]).start().await?;
    outbox.insert_old("order", "good").await?;
    outbox.until_keys(&run, "").await?;
    run.terminate().await?;
    let insert = |table, key, time| {
        let columns = "(id, aggregatetype, aggregateid, type, created_at)";
        format!("INSERT INTO {table} {columns} VALUES (gen_random_uuid(), 'order', '{key}', 'T', '{time}')")
    };
    let replace = format!(
        "CREATE TABLE new (LIKE outbox INCLUDING IDENTITY) PARTITION BY RANGE (created_at);
        CREATE TABLE rest PARTITION OF new DEFAULT; {};
        DROP TABLE outbox; ALTER TABLE new RENAME TO outbox; ALTER PUBLICATION pillion_outbox ADD TABLE outbox;
        ALTER PUBLICATION pillion_outbox SET (publish_via_partition_root)",
        insert("new", "copied", "2000-01-01")
    );
    outbox.sql.batch_execute(&replace).await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    outbox.assert_kept(&run, "copied", "joined the publication").await?;
    outbox.prune_to(run.address(), "").await?;

    let load = format!(
        "CREATE TABLE part (LIKE outbox); ALTER TABLE part ALTER seq SET DEFAULT 0; {}",
        insert("part", "loaded", "1999-01-01")
    );
    outbox.sql.batch_execute(&load).await?;
    let attach = "ALTER TABLE outbox ATTACH PARTITION part FOR VALUES FROM ('1999-01-01') TO ('1999-01-02')";
    outbox.sql.batch_execute(attach).await?;
    outbox.assert_kept(&run, "loaded", "their partition was attached").await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_continues_after_a_rewrite_of_published_rows() -> Result<()> {
    let outbox = Outbox::new().await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    outbox.insert_old("order", "good").await?;
    outbox.until_keys(&run, "").await?;
    let young = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, created_at)
        VALUES (gen_random_uuid(), 'order', 'young', 'T', '3000-01-01')";
    outbox.sql.batch_execute(young).await?;
    until_published(&run, "young").await?;
    outbox.sql.batch_execute("ALTER TABLE outbox ALTER created_at TYPE timestamptz USING '2000-01-01'").await?;
    outbox.until_keys(&run, "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_continues_after_the_progress_is_restored_from_memory() -> Result<()> {
    let outbox = Outbox::new().await?;
    let mut run = outbox.server(&[]).start().await?;
    outbox.insert_old("order", "early").await?;
    until_published(&run, "early").await?;
    let system: i64 = outbox.sql.query_one("SELECT system_identifier FROM pg_control_system()", &[]).await?.get(0);
    run.cli("topic delete").arg(format!("__pillion-progress-{system}-pillion")).succeed().await?;
    outbox.insert_old("order", "later").await?;
    until_published(&run, "later").await?;
    run.terminate().await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    outbox.until_keys(&run, "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_of_an_abandoned_snapshot() -> Result<()> {
    let outbox = Outbox::new().await?;
    outbox.sql.batch_execute("SELECT pg_drop_replication_slot('pillion')").await?;
    outbox.insert_old("bad name", "bad").await?;
    let mut run = outbox.server(&["snapshot=initial", "on.gap=stop"]).spawn()?;
    wait_for("the failure", || async { Ok(run.log().contains("bad name").then_some(())) }).await?;
    run.kill().await?;
    outbox.sql.batch_execute("ALTER TABLE outbox ADD salt float8 DEFAULT random()").await?;
    let run = outbox.server(&[RETENTION, "snapshot=initial", "adopt.slot=true", "on.gap=stop"]).start().await?;
    outbox.assert_kept(&run, "bad", UNPROVEN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_before_a_poller() -> Result<()> {
    let outbox = Outbox::new().await?;
    outbox.sql.batch_execute("SELECT pg_drop_replication_slot('pillion')").await?;
    outbox.insert_old("order", "early").await?;
    let run = outbox.server(&[RETENTION, "source.mode=polling", "adopt.slot=true"]).arg("--auto-init").start().await?;
    outbox.assert_kept(&run, "early", UNPROVEN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_keeps_the_rows_that_an_unreadable_letter_may_lack() -> Result<()> {
    let (outbox, closed) = (Outbox::new().await?, HeldPort::any()?);
    let (run, other) =
        (outbox.server(&["on.error=dead-letter"]).start().await?, Pillion::server("broker").start().await?);
    // The second is short, but not once it is escaped.
    let large = "ALTER TABLE outbox ADD note text;
        INSERT INTO outbox (id, aggregatetype, aggregateid, type, created_at, note) VALUES
            (gen_random_uuid(), 'bad name', 'large', 'T', '2000-01-01', repeat('x', 600000)),
            (gen_random_uuid(), 'bad name', 'escaped', 'T', '2000-01-01', repeat(chr(1), 100000))";
    outbox.sql.batch_execute(large).await?;
    for (address, note) in
        [(closed.address().to_string(), "cannot be read"), (other.address().into(), "bootstrap.servers")]
    {
        outbox.insert_old("bad name", "small").await?;
        outbox.insert_old("order", "good").await?;
        assert!(outbox.prune(&address).fail().await?.contains("--force"));
        assert_eq!(outbox.keys().await?, "escaped good large small");
        let notes = outbox.prune_to(&format!("{address} --force"), "escaped large").await?;
        assert!(notes.contains("too large for a dead letter") && notes.contains(note), "{notes}");
    }
    let replay = run.cli("dead-letter replay --all -c aggregatetype=order --postgres").arg(outbox.postgres.url());
    replay.succeed().await?;
    outbox.prune_to(run.address(), "").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_names_the_permission_that_an_operator_lacks() -> Result<()> {
    let outbox = Outbox::new().await?;
    outbox.insert_old("bad name", "bad").await?;
    outbox.insert_old("order", "good").await?;
    let acls = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "ui.login=false"];
    let mut run = outbox.server(&acls).set(["super.users=User:ANONYMOUS", "on.error=dead-letter"]).start().await?;
    until_published(&run, "good").await?;
    run.cli("acl grant ANONYMOUS --dead-letters outbox.dead-letter").succeed().await?;
    run.cli("acl grant ANONYMOUS --operation alter --cluster").succeed().await?;
    run.terminate().await?;

    let run = outbox.server(&acls).set(["on.error=dead-letter"]).start().await?;
    let refusal = outbox.prune(run.address()).fail().await?;
    assert!(refusal.contains("needs Read on __pillion-progress-"), "{refusal}");
    run.cli("acl grant ANONYMOUS --operation read --topic __pillion-progress-*").succeed().await?;
    outbox.prune_to(run.address(), "bad").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_waits_for_the_connectors_of_other_processes() -> Result<()> {
    let outbox = Outbox::new().await?;
    let run = outbox.server(&[RETENTION]).start().await?;
    for (slot, mode) in [("streamer", "replication"), ("poller", "polling")] {
        let settings =
            [format!("slot.name={slot}"), format!("source.mode={mode}"), format!("route.topic.replacement={slot}")];
        let other = Pillion::connector(&outbox.postgres.url(), run.address()).set(settings);
        let mut first = other.clone().args(["--auto-init", "--adopt-slot"]).spawn()?;
        let consume = run.cli("consume --read-committed -e -f %k").arg(slot);
        wait_for("its first event", || async {
            Rows::of("order").key("first").insert(&outbox.sql).await?;
            Ok(consume.output().await?.1.contains("first").then_some(()))
        })
        .await
        .with_context(|| first.log())?;
        outbox.until_keys(&run, "").await?;
        first.terminate().await?;

        outbox.insert_old("order", "waiting").await?;
        until_reported(&run, &format!("{slot} has not")).await?;
        assert_eq!(outbox.keys().await?, "waiting");
        let mut second = other.spawn()?;
        outbox.until_keys(&run, "").await?;
        assert!(consume.succeed().await?.contains("waiting"));
        second.terminate().await?;
        let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'streamer'";
        wait_for("the slot's release", || async { Ok(outbox.sql.batch_execute(drop).await.ok()) }).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_rows_that_no_backup_has() -> Result<()> {
    let (outbox, closed, backups) = (Outbox::new().await?, HeldPort::any()?, tempfile::tempdir()?);
    outbox.insert_old("order", "old").await?;
    let unreachable = format!("backup.url=s3://bucket/prefix?endpoint=http://{}&region=test", closed.address());
    let keys = [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test")];
    let mut run = outbox.server(&[RETENTION, &unreachable]).envs(keys).start().await?;
    until_reported(&run, "there is no backup yet").await?;
    assert_eq!(outbox.keys().await?, "old");
    run.kill().await?;

    let run = outbox.server(&[RETENTION, &format!("backup.url={}", backups.path().display())]).start().await?;
    run.until_ready().await?;
    let backup = Pillion::new("backup now --data-dir").arg(outbox.data.path());
    backup.succeed().await?;
    outbox.until_keys(&run, "").await?;
    Rows::of("order").key("new").insert(&outbox.sql).await?;
    let expired = "SELECT FROM outbox WHERE created_at < now() - interval '2 s'";
    wait_for("the retention", || async { Ok(outbox.sql.query_opt(expired, &[]).await?) }).await?;
    outbox.insert_old("order", "old").await?;
    // A row's retention counts from its publication, and the newest backup has neither row.
    outbox.until_keys(&run, "new old").await?;
    backup.succeed().await?;
    outbox.until_keys(&run, "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_keeps_the_row_of_an_expired_letter() -> Result<()> {
    for delivery in ["delivery=exactly-once", "delivery=at-least-once"] {
        let outbox = Outbox::new().await?;
        let run = outbox.server(&["on.error=dead-letter", delivery]).start().await?;
        outbox.insert_old("bad name", "bad").await?;
        outbox.insert_old("order", "good").await?;
        outbox.prune_to(run.address(), "bad").await?;
        run.cli("topic records delete outbox.dead-letter --before end").succeed().await?;
        assert!(outbox.prune_to(run.address(), "bad").await?.contains("may have expired"));
        outbox.prune_to(&format!("{} --force", run.address()), "").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_an_earlier_row_that_is_updated() -> Result<()> {
    for is_watching in [true, false] {
        let outbox = Outbox::new().await?;
        outbox.sql.batch_execute("SELECT pg_drop_replication_slot('pillion')").await?;
        outbox.insert_old("order", "early").await?;
        Pillion::new("outbox init --apply --postgres").arg(outbox.postgres.url()).succeed().await?;
        let update = "UPDATE outbox SET type = 'U'; SELECT pg_stat_force_next_flush()";
        if !is_watching {
            outbox.sql.batch_execute(update).await?;
        }
        let run = outbox.server(&[RETENTION]).start().await?;
        outbox.assert_kept(&run, "early", UNPROVEN).await?;
        outbox.sql.batch_execute(update).await?;
        outbox.assert_kept(&run, "early", UNPROVEN).await?;
        if is_watching {
            outbox.sql.batch_execute("UPDATE outbox SET created_at = now() - interval '9000 days'").await?;
            // The rows that are present when the update is noticed are kept too.
            let inserted = std::cell::Cell::new(0);
            let has_pruned = || async {
                outbox.insert_old("order", "new").await?;
                inserted.set(inserted.get() + 1);
                Ok((outbox.keys().await?.matches("new").count() < inserted.get()).then_some(()))
            };
            wait_for("a later row to be pruned", has_pruned).await?;
            assert!(outbox.keys().await?.starts_with("early"));
        }
    }
    Ok(())
}
