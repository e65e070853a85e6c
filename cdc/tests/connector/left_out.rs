//! A table that cannot be captured, or that would expose hidden data, is left out while the others continue.

use anyhow::Result;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_cdc::setup;
use pillion_cdc::setup::Setup;
use serde_json::Value;

use crate::captured_tables::{assert_inserts, config, database, init, published, with};
use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{halt, start, until};

/// Whether a table's topic has a record with the operation `op` for the row `id`.
fn has(recorder: &Recorder, table: &str, op: &str, id: i32) -> bool {
    let events = recorder.events().into_iter().filter(|event| *event.topic == format!("pillion.public.{table}"));
    let mut values = events.filter_map(|event| serde_json::from_slice::<Value>(&event.value?).ok());
    values.any(|value| value["op"] == op && value["after"]["id"] == id)
}

fn mentions(recorder: &Recorder, text: &str) -> bool {
    recorder
        .events()
        .iter()
        .filter_map(|event| event.value.as_ref())
        .any(|value| String::from_utf8_lossy(value).contains(text))
}

#[tokio::test]
async fn a_named_table_is_left_out_across_a_restart_and_is_read_again_once_it_is_fixed() -> Result<()> {
    let (server, client, recorder) = database(
        "create table a (id int primary key); create table b (id int primary key, secret text); insert into b values (0)",
    )
    .await?;
    let options = [("column.mask.with.3.chars", "public.b.secret"), ("snapshot.mode", "initial")];
    init(&config(&server, "a,b")).await?;
    let config = || {
        let mut config = with(config(&server, "a,b"), &options);
        config.auto_init = false;
        config
    };
    let mut running = start(config(), &recorder);
    until("the snapshot", || has(&recorder, "b", "r", 0)).await;
    let cases = [
        (
            "alter publication pillion_tables drop table b",
            "not in publication",
            "alter publication pillion_tables add table b",
        ),
        ("alter table b drop constraint b_pkey", "no primary key", "alter table b add primary key (id)"),
        ("alter table b replica identity nothing", "IDENTITY DEFAULT", "alter table b replica identity default"),
        ("alter table b rename secret to plain", "plain is neither masked", "alter table b rename plain to secret"),
    ];
    for (id, (change, reason, fix)) in (1..).zip(cases) {
        client.batch_execute(&format!("{change}; insert into b values ({id}, 'clear text'); analyze a")).await?;
        running.until_left_out("public.b", reason).await;
        running.stop().await?;
        assert!(
            crate::findings::of(&config(), Check::Tables).await.iter().all(|found| found.verdict != Verdict::Failed)
        );
        running = start(config(), &recorder);
        client.batch_execute(&format!("insert into a values ({id})")).await?;
        running.until_left_out("public.b", reason).await;
        until("the other table's row", || has(&recorder, "a", "c", id)).await;
        client.batch_execute(fix).await?;
        until("the missed row", || has(&recorder, "b", "r", id)).await;
        assert_eq!(running.left_out("public.b"), None);
    }
    assert!(!mentions(&recorder, "clear text"));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn the_unsuitable_tables_of_a_pattern_refuse_neither_setup_nor_the_first_start() -> Result<()> {
    let (server, client, recorder) = database(
        r#"create role relay login replication; grant create on database postgres to relay;
        grant create on schema public to relay; create table unowned (id int primary key); set role relay;
        create table "a b" (id int primary key); create table a_b (id int primary key);
        create table keyless (id int); create unlogged table fast (id int primary key); reset role"#,
    )
    .await?;
    let limited = |tables| {
        let mut config = config(&server, tables);
        config.postgres = server.url().replace("postgres@", "relay@").parse().unwrap();
        config
    };
    let said = halt(limited(r"public\..*,public\.keyless"), &recorder).await?;
    assert!(said.contains("public.keyless has no primary key") && !said.contains("public.fast"), "{said}");
    let found = setup::inspect(&limited(r"public\..*"), &Setup::default()).await?;
    assert_eq!((found.refusals.len(), found.problems.len(), found.warnings.len()), (0, 0, 4), "{found:?}");
    assert_says(&limited(r"public\..*"), Check::Tables, Verdict::Warning, "public.keyless has no primary key").await;

    let running = start(limited(r"public\..*"), &recorder);
    for (table, reason) in
        [("a_b", "share the topic"), ("keyless", "no primary key"), ("fast", "unlogged"), ("unowned", "must be owner")]
    {
        running.until_left_out(&format!("public.{table}"), reason).await;
    }
    init(&limited(r"public\..*")).await?;
    assert_eq!(published(&client).await?, [r#""a b""#]);
    client.batch_execute(r#"drop table keyless; insert into "a b" values (1)"#).await?;
    assert_inserts(&recorder, &["public.a_b:1"]).await;
    until("the dropped table to leave the status", || running.status.tables().count() == 4).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn the_backlog_of_a_table_that_was_dropped_or_left_the_publication_is_published_after_a_restart() -> Result<()> {
    let tables = ["a", "b", "c"].map(|table| format!("create table {table} (id int primary key);"));
    let (server, client, recorder) = database(&tables.concat()).await?;
    let running = start(config(&server, "a,b,c"), &recorder);
    running.until_streaming().await;
    client.batch_execute("insert into a values (1)").await?;
    assert_inserts(&recorder, &["public.a:1"]).await;
    running.stop().await?;
    client.batch_execute("insert into b values (2); insert into c values (3); drop table b").await?;
    client.batch_execute("alter publication pillion_tables drop table c").await?;
    let mut config = config(&server, "a,b,c");
    config.auto_init = false;
    let running = start(config, &recorder);
    assert_inserts(&recorder, &["public.a:1", "public.b:2", "public.c:3"]).await;
    running.until_left_out("public.b", "selects no table").await;
    running.until_left_out("public.c", "not in publication").await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn helper_tables_and_copies_do_not_expose_a_masked_column() -> Result<()> {
    const HELPERS: [(&str, &str, &str); 6] = [
        ("repack.log_1", "id int primary key, data text", "'clear text'"),
        ("rows", "id int primary key, old people", "(1, 'clear text', 'n')"),
        ("nested", "id int primary key, old crowd", "array[(1, 'clear text', 'n')::people]"),
        ("copy", "like people including all", "'clear text'"),
        ("part", "id int primary key, ssn text", "'clear text'"),
        ("shadow", "id bigint primary key, ssn text, title text", "'clear text'"),
    ];
    for publication in ["", "create publication pillion_tables for all tables"] {
        let (server, client, recorder) = database(&format!(
            "create table people (id int primary key, ssn text, name text); create domain crowd as people[];
            create table unrelated (id int primary key, ssn text, a int, b int); insert into people values (0);
            create schema repack; {publication}"
        ))
        .await?;
        let options = [("column.mask.with.3.chars", "public.people.ssn"), ("snapshot.mode", "initial")];
        let config = |tables| with(config(&server, tables), &options);
        let create = HELPERS.map(|(name, columns, value)| {
            format!("create table {name} ({columns}); insert into {name} values (1, {value});")
        });
        let drop = HELPERS.map(|(name, ..)| format!("drop table {name};"));
        let running = start(config(".*"), &recorder);
        until("the snapshot", || has(&recorder, "people", "r", 0)).await;
        client.batch_execute(&create.concat()).await?;
        for (name, ..) in &HELPERS[1..] {
            running.until_left_out(&format!("public.{name}"), "masked or excluded").await;
        }
        assert_eq!(running.status.tables().count(), 2 + HELPERS[1..].len());
        running.stop().await?;

        // Only the backlog has these tables, and the column that `copy` has lost.
        client.batch_execute(&[drop.concat(), create.concat(), drop.concat(), create[3].clone()].concat()).await?;
        client.batch_execute("alter table copy drop ssn; insert into unrelated values (2)").await?;
        let running = start(config(".*"), &recorder);
        assert_inserts(&recorder, &["public.unrelated:2"]).await;
        until("the harmless copy", || has(&recorder, "copy", "r", 1)).await;
        running.stop().await?;
        assert!(!mentions(&recorder, "clear text"));

        client.batch_execute(&create[4]).await?;
        let running = start(config(".*,public.part"), &recorder);
        until("the table that the user has named", || ["r", "c"].iter().any(|op| has(&recorder, "part", op, 1))).await;
        running.stop().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_shadow_table_is_captured_only_under_the_masked_name() -> Result<()> {
    let (server, client, recorder) = database(
        "create table people (id int primary key, ssn text); insert into people values (0);
        create publication pillion_tables for all tables",
    )
    .await?;
    let options = [("column.mask.with.3.chars", "public.people.ssn"), ("snapshot.mode", "initial")];
    let config = || with(config(&server, r"public\..*"), &options);
    let running = start(config(), &recorder);
    until("the snapshot", || has(&recorder, "people", "r", 0)).await;
    running.stop().await?;
    client
        .batch_execute(
            "create table shadow (like people including all); insert into shadow values (1, 'clear text');
            insert into people values (1, 'clear text'); alter table people rename to retired;
            alter table shadow rename to people; insert into retired values (2, 'clear text')",
        )
        .await?;
    let running = start(config(), &recorder);
    until("the new table's snapshot", || has(&recorder, "people", "r", 1)).await;
    running.until_left_out("public.retired", "masked").await;
    assert!(has(&recorder, "people", "c", 1) && !mentions(&recorder, "clear text"));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_backup_does_not_expose_a_masked_column_that_its_original_has_lost() -> Result<()> {
    let (server, client, recorder) =
        database("create table people (id int primary key, ssn text); insert into people values (0, 'clear text')")
            .await?;
    let options = [("column.mask.with.3.chars", "public.people.ssn"), ("snapshot.mode", "initial")];
    let config = || with(config(&server, ".*"), &options);
    let running = start(config(), &recorder);
    until("the snapshot", || has(&recorder, "people", "r", 0)).await;
    running.stop().await?;
    client.batch_execute("create table backup (like people including all); insert into backup table people; alter table people drop ssn").await?;
    let running = start(config(), &recorder);
    running.until_left_out("public.backup", "masked or excluded").await;
    assert!(!mentions(&recorder, "clear text"));
    Ok(running.stop().await?)
}
