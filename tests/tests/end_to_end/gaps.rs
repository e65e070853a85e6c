//! `on.gap=recover` and `pillion recover` fill a gap from the table, once and in order, or say why they do not.

use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{Running, wait_for};
use pillion_test_postgres::start_upgradable;
use serde_json::json;

use crate::diagnosis::Scene;
use crate::problems::listed;

pub(crate) const UNATTENDED: &str = "on.error = 'dead-letter'";
pub(crate) const DROP_SLOT: &str = "select pg_drop_replication_slot('pillion')";

pub(crate) fn rows(numbers: RangeInclusive<u32>) -> Rows {
    Rows::of("order").key("k").payload_sql("to_jsonb(n)").numbered(numbers)
}

/// Waits for the last of `expected`, and checks that the topic then has exactly these.
pub(crate) async fn published(running: &Running, expected: impl IntoIterator<Item = u32>) -> Result<()> {
    let expected = Vec::from_iter(expected);
    let read = || async {
        let (_, text, _) =
            running.cli("consume outbox.event.order --read-committed -o beginning -e -f").arg("%s\n").output().await?;
        let values = text.lines().map(str::parse).collect::<Result<Vec<u32>, _>>()?;
        Ok(values.iter().any(|value| Some(value) == expected.last()).then_some(values))
    };
    let values = wait_for("the events", read).await.with_context(|| running.log())?;
    assert!(
        values == expected,
        "{} events, first {:?}\n{}",
        values.len(),
        &values[..values.len().min(20)],
        running.log()
    );
    Ok(())
}

/// A connector that has published event 1 and is stopped.
pub(crate) async fn stopped(settings: &str) -> Result<Scene> {
    publish_and_stop(Scene::new(settings).await?).await
}

pub(crate) async fn publish_and_stop(scene: Scene) -> Result<Scene> {
    let mut running = scene.run("").await?;
    Rows::of("Bad Topic").insert(&scene.client).await?;
    rows(1..=1).insert(&scene.client).await?;
    published(&running, [1]).await?;
    running.terminate().await?;
    until_streaming(&scene.client, 0).await?;
    Ok(scene)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_slot_is_recovered_across_tables_and_a_long_transaction_despite_a_forgotten_flag() -> Result<()> {
    let scene = stopped(&format!("{UNATTENDED}\ntable.include.list = 'public.outbox,public.second'")).await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    for (number, table) in [(2, "second"), (3, "outbox"), (4, "second")] {
        rows(number..=number).table(table).insert(&scene.client).await?;
    }
    Rows::of("Bad Topic").insert(&scene.client).await?;
    scene.client.batch_execute("begin").await?;
    rows(5..=5).insert(&scene.client).await?;
    let mut running = scene.command("run --adopt-slot --set auto.init=false").start().await?;
    scene.reports("status", "waits for the transaction of process").await?;
    scene.client.batch_execute("commit").await?;
    rows(6..=6).insert(&scene.client).await?;
    published(&running, 1..=6).await?;
    assert_eq!(scene.command("status --json").json().await?["connectors"][0]["deadLetters"], 2);
    assert!(listed(&running).await?.iter().all(|it| it["severity"] == "warning"));
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_that_is_killed_continues_without_a_repeat() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    scene.client.batch_execute("delete from outbox where aggregatetype <> 'order'").await?;
    // This row holds the first recovery in the middle of the gap.
    rows(2..=5000).insert(&scene.client).await?;
    Rows::of("Bad Topic").insert(&scene.client).await?;
    rows(5001..=10_000).insert(&scene.client).await?;
    let mut running = scene.command("run --set on.error=stop").start().await?;
    published(&running, 1..=5000).await?;
    running.kill().await?;
    let mut running = scene.run("").await?;
    rows(10_001..=10_001).insert(&scene.client).await?;
    scene.reports("doctor", "connector     streaming").await?;
    published(&running, 1..=10_001).await?;
    assert!(running.log().contains("an earlier recovery is unfinished"), "{}", running.log());
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_doubt_stops_the_connector_until_a_person_recovers() -> Result<()> {
    for (accident, reason) in [
        (format!("delete from outbox; commit; {DROP_SLOT}"), "lacks published event"),
        (
            "create table t (); commit; select pg_replication_slot_advance('pillion', pg_current_wal_lsn())".to_owned(),
            "stale copy",
        ),
    ] {
        let scene = stopped(UNATTENDED).await?;
        scene.client.batch_execute(&accident).await?;
        rows(2..=3).insert(&scene.client).await?;
        let mut running = scene.command("run").start().await?;
        assert_eq!(scene.reports("doctor", reason).await?, 1);
        assert!(scene.command("recover").fail().await?.contains("add --yes"));
        assert_eq!(scene.command("recover --dry-run --json").json().await?[0]["gap"]["missingRows"], 2);
        published(&running, [1]).await?;
        scene.command("recover --yes").succeed().await?;
        rows(4..=4).insert(&scene.client).await?;
        published(&running, 1..=4).await?;
        assert!(
            listed(&running)
                .await?
                .iter()
                .any(|it| it["code"] == "gap-accepted" && it["detail"].to_string().contains(reason))
        );
        assert_eq!(scene.command("recover --yes --json").json().await?[0]["gap"], json!(null));
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn logical_messages_and_an_empty_broker_are_never_recovered_unasked() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    let mut running = scene.run("--set message.prefix=events").await?;
    scene.client.batch_execute("select pg_logical_emit_message(true, 'events', '{}')").await?;
    rows(2..=2).insert(&scene.client).await?;
    published(&running, 1..=2).await?;
    running.terminate().await?;
    until_streaming(&scene.client, 0).await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    let start = "run --set on.failure=stop --set auto.init=false";
    assert!(scene.command(start).fail().await?.contains("logical messages"));
    assert!(scene.command(&format!("{start} --data-dir empty")).fail().await?.contains("has no progress"));

    // The process is down, so the command opens the directory.
    scene.command("recover --yes --set log.dirs=empty").succeed().await?;
    let mut running = scene.run("--data-dir empty").await?;
    rows(3..=3).insert(&scene.client).await?;
    published(&running, 1..=3).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_that_lost_a_published_commit_is_recovered_and_the_event_is_named() -> Result<()> {
    let mut scene = stopped(&format!("{UNATTENDED}\nundone.events = 'deliver'")).await?;
    let standby = scene.postgres.standby("b", &[]).await?;
    let hosts = format!(":{},127.0.0.1:{}/", scene.postgres.port(), standby.port());
    let url = scene.postgres.url().replace(&format!(":{}/", scene.postgres.port()), &hosts);
    let mut running = scene.run(&format!("--postgres {url}")).await?;
    standby.catch_up_with(&scene.postgres).await?;
    standby.promote().await?;
    rows(2..=2).insert(&scene.client).await?;
    published(&running, 1..=2).await?;
    let lost: String = scene.client.query_one("select id::text from outbox where payload = '2'", &[]).await?.get(0);
    rows(3..=4).insert(&standby.connect().await?).await?;
    scene.postgres.stop_immediately().await?;
    published(&running, 1..=4).await?;
    let problems = json!(listed(&running).await?).to_string();
    assert!(problems.contains("lacks 1 of the published events") && problems.contains(&lost), "{problems}");
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_prints_the_statement_that_orders_a_table_and_needs_it_to_be_readable() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.client.batch_execute("alter table outbox drop seq").await?;
    for change in ["alter created_at set default now()", "drop created_at", "alter created_at type timestamp"] {
        scene.client.batch_execute(&format!("alter table outbox {change}")).await?;
        let (_, report, _) = scene.command("doctor").output().await?;
        let fix = report.split('`').find(|part| part.ends_with("clock_timestamp()")).with_context(|| report.clone())?;
        scene.client.batch_execute(fix).await?;
        assert!(!scene.command("doctor").output().await?.1.contains("clock_timestamp"));
    }
    scene.client.batch_execute("create role relay login replication").await?;
    let doctor = format!("doctor --postgres {}", scene.postgres.url().replace("postgres@", "relay@"));
    assert_eq!(scene.reports(&doctor, "failed   tables        on.gap=recover reads the outbox").await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_grant_that_a_recovery_needs_to_read_the_topics() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    let acls = "--set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut running =
        scene.run(&format!("{acls} --set allow.everyone.if.no.acl.found=true --set ui.login=false")).await?;
    running.cli("acl grant ANONYMOUS --connector").succeed().await?;
    // Beside the data directory, doctor would use the local credential.
    let doctor = format!("doctor --set log.dirs=elsewhere -b {}", running.address());
    scene.reports(&doctor, "--operation read --topic 'outbox.*'").await?;
    running.cli("acl grant ANONYMOUS --operation read --topic outbox.*").succeed().await?;
    assert!(!scene.command(&doctor).output().await?.1.contains("may not read"));
    running.terminate().await
}

pub(crate) async fn until_gap(running: &Running, text: &str) -> Result<()> {
    let is_gap = |it: &serde_json::Value| it["code"] == "gap-accepted" && it["detail"].to_string().contains(text);
    wait_for(text, || async { Ok(listed(running).await?.iter().any(is_gap).then_some(())) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_another_has_replaced_is_stale_even_without_the_slot() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.command("run --set on.failure=stop --data-dir second").fail().await?;
    scene.command("recover --yes --set log.dirs=second").succeed().await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    rows(2..=2).insert(&scene.client).await?;
    assert!(scene.command("run --set on.failure=stop").fail().await?.contains("stale copy"));
    let mut running = scene.run("--data-dir second").await?;
    published(&running, 1..=2).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_deletes_its_rows_is_asked_about_at_every_gap() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.client.batch_execute(&format!("delete from outbox; commit; {DROP_SLOT}")).await?;
    scene.command("recover --yes").succeed().await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    assert!(scene.command("run --set on.failure=stop").fail().await?.contains("lacks published event"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poller_is_recovered_after_a_rewrite_and_in_a_restored_dump() -> Result<()> {
    let scene = stopped(&format!("{UNATTENDED}\nsource.mode = 'polling'\nsnapshot = 'initial'")).await?;
    rows(2..=3).insert(&scene.client).await?;
    scene.client.batch_execute("alter table outbox add extra float default random()").await?;
    let mut running = scene.command("run").start().await?;
    scene.reports("status", "Run `pillion recover`").await?;
    assert_eq!(scene.command("recover --yes --json").json().await?[0]["gap"]["missingRows"], 2);
    rows(4..=4).insert(&scene.client).await?;
    published(&running, 1..=4).await?;
    assert_eq!(scene.command("recover --yes --json").json().await?[0]["gap"], json!(null));
    running.terminate().await?;

    rows(5..=5).insert(&scene.client).await?;
    let restored = scene.postgres.restore_dump().await?;
    let flag = format!("--postgres {}", restored.url());
    assert!(scene.command(&format!("recover --yes {flag}")).succeed().await?.contains("has replaced"));
    rows(6..=6).insert(&restored.connect().await?).await?;
    let mut running = scene.run(&flag).await?;
    published(&running, 1..=6).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_were_written_outside_the_publication_are_a_gap() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.client.batch_execute("alter publication pillion_outbox drop table outbox").await?;
    rows(2..=2).insert(&scene.client).await?;
    scene.client.batch_execute("alter publication pillion_outbox add table outbox").await?;
    let mut running = scene.run("").await?;
    until_gap(&running, "added public.outbox to the publication").await?;
    assert_eq!(scene.reports("recover --yes", "outbox audit --repair").await?, 1);
    scene.command("outbox audit --repair").output().await?;
    published(&running, 1..=2).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_times_is_recovered_after_a_savepoint_and_its_updates_are_reported() -> Result<()> {
    let scene = stopped(UNATTENDED).await?;
    scene.client.batch_execute("alter table outbox drop created_at; update outbox set type = 'Old'").await?;
    let mut running = scene.run("").await?;
    scene.client.batch_execute("begin; savepoint inner_part").await?;
    rows(2..=2).insert(&scene.client).await?;
    scene.client.batch_execute("commit").await?;
    published(&running, 1..=2).await?;
    running.terminate().await?;
    until_streaming(&scene.client, 0).await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    rows(3..=3).insert(&scene.client).await?;
    let updated = "select from pg_stat_user_tables where n_tup_upd > 0";
    wait_for("statistics", || async { Ok(scene.client.query_opt(updated, &[]).await?) }).await?;
    let mut running = scene.run("").await?;
    published(&running, 1..=3).await?;
    until_gap(&running, "has had updates").await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_with_a_published_serial_id_and_another_payload_is_reported() -> Result<()> {
    let scene = Scene::new(UNATTENDED).await?;
    let mut running = scene.run("").await?;
    scene.client.batch_execute("alter table outbox drop id, add id serial primary key").await?;
    let insert = "insert into outbox (aggregatetype, aggregateid, type, payload) values ('order', 'k', 'Placed', '1')";
    scene.client.batch_execute(insert).await?;
    published(&running, [1]).await?;
    running.terminate().await?;
    until_streaming(&scene.client, 0).await?;
    scene.client.batch_execute(&format!("update outbox set payload = '1.0'; commit; {DROP_SLOT}")).await?;
    assert!(scene.command("recover --dry-run").succeed().await?.contains("may be published twice"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_savepoint_does_not_make_an_upgrade_look_like_a_dump() -> Result<()> {
    let scene = Scene::on(start_upgradable(&[]).await?, UNATTENDED).await?;
    let mut scene = publish_and_stop(scene).await?;
    let mut running = scene.run("").await?;
    scene.client.batch_execute("begin; savepoint inner_part").await?;
    rows(2..=2).insert(&scene.client).await?;
    scene.client.batch_execute("commit").await?;
    published(&running, 1..=2).await?;
    running.terminate().await?;
    // Only its transaction id shows that this row is new.
    rows(3..=3).insert(&scene.client).await?;
    scene.client.batch_execute("update outbox set created_at = '2020-01-01' where xmin::text::int = (select max(xmin::text::int) from outbox)").await?;
    let upgraded = scene.postgres.upgrade().await?;
    let plan = scene.command(&format!("recover --dry-run --postgres {}", upgraded.url())).succeed().await?;
    assert!(plan.contains("1 of the rows look like old rows"), "{plan}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_backups_a_service_that_deletes_some_rows_is_not_recovered_silently() -> Result<()> {
    let scene = Scene::new("").await?;
    let mut running = scene.run("").await?;
    let insert_and_delete = async |number: u32| {
        scene.client.batch_execute("begin").await?;
        rows(number..=number).insert(&scene.client).await?;
        anyhow::Ok(scene.client.batch_execute(&format!("delete from outbox where payload = '{number}'; commit")).await?)
    };
    insert_and_delete(1).await?;
    running.log_with("deletes outbox rows").await?;
    rows(2..=2).insert(&scene.client).await?;
    published(&running, 1..=2).await?;
    running.terminate().await?;
    until_streaming(&scene.client, 0).await?;

    insert_and_delete(3).await?;
    scene.client.batch_execute(DROP_SLOT).await?;
    let running = scene.command("run").start().await?;
    running.log_with("outbox rows have been deleted").await?;
    assert!(listed(&running).await?.iter().any(|it| it["severity"] == "critical"));
    Ok(())
}
