//! Snapshots of captured tables: replaying a topic gives the table, whatever happens to it meanwhile.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use pillion_cdc::admin::snapshot::{SnapshotRequest, request_snapshot};
use pillion_cdc::{ConnectorConfig, TableSnapshotState};
use pillion_test_postgres::Server;
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::recorder::Recorder;
use crate::{Running, server_version, start, until, until_true};

const UNAVAILABLE: &str = "__debezium_unavailable_value";

fn capturing(url: &str, tables: &str, options: &[(&str, &str)]) -> ConnectorConfig {
    let mut config = ConnectorConfig::new(url.parse().unwrap(), vec!["127.0.0.1:1".to_owned()]);
    config.auto_init = true;
    for (name, value) in
        [("capture", "tables"), ("table.include.list", tables), ("preset", "readable")].iter().chain(options)
    {
        config.set(name, value).unwrap();
    }
    config
}

/// The envelopes in the topic of `public.<table>`, each with its key.
fn envelopes(recorder: &Recorder, table: &str) -> Vec<(String, Value)> {
    let topic = format!("pillion.public.{table}");
    let events = recorder.events().into_iter().filter(|event| *event.topic == *topic);
    let key = |key: Option<bytes::Bytes>| String::from_utf8(key.unwrap_or_default().into()).unwrap();
    events.filter_map(|event| Some((key(event.key), serde_json::from_slice(&event.value?).unwrap()))).collect()
}

/// The new rows of the events with operation `op`.
fn rows(recorder: &Recorder, table: &str, op: &str) -> Vec<Value> {
    let matching = envelopes(recorder, table).into_iter().filter(|(_, envelope)| envelope["op"] == op);
    matching.map(|(_, mut envelope)| envelope["after"].take()).collect()
}

fn read_ids(recorder: &Recorder, table: &str) -> Vec<i64> {
    rows(recorder, table, "r").iter().map(|row| row["id"].as_i64().unwrap()).collect()
}

/// The table that a consumer builds. It takes a value that an event lacks from the row's previous version.
fn replay(recorder: &Recorder, table: &str) -> BTreeSet<String> {
    let (mut rows, mut deleted) = (BTreeMap::<String, Value>::new(), None);
    for (key, mut envelope) in envelopes(recorder, table) {
        let (previous, mut row) = (rows.remove(&key), envelope["after"].take());
        let Some(fields) = row.as_object_mut() else {
            deleted = previous;
            continue;
        };
        // A key change is a delete that is followed at once by a create.
        let previous = if envelope["op"] == "c" { deleted.take() } else { previous };
        for (name, value) in fields.iter_mut().filter(|(_, value)| **value == UNAVAILABLE) {
            previous.iter().for_each(|previous| *value = previous[name].clone());
        }
        rows.insert(key, row);
    }
    rows.into_values().map(normalized).collect()
}

fn normalized(mut row: Value) -> String {
    row.sort_all_objects();
    row.to_string()
}

async fn until_replayed(client: &Client, recorder: &Recorder, table: &str) -> Result<()> {
    let stored = client.query(&format!("select to_json(t)::text from {table} t"), &[]).await?;
    let stored: BTreeSet<_> = stored.iter().map(|row| normalized(serde_json::from_str(row.get(0)).unwrap())).collect();
    // The connector shares this thread, so the topic is replayed only when it has grown.
    let replayed = Cell::new(0);
    let is_equal = || {
        let events = recorder.events().len();
        replayed.replace(events) != events && replay(recorder, table) == stored
    };
    until(&format!("the topic to equal {table}"), is_equal).await;
    Ok(())
}

async fn until_state(running: &Running, table: &str, state: TableSnapshotState) {
    let has_state = || running.status.tables().any(|one| one.table.name == table && one.snapshot.state == state);
    until(&format!("the snapshot of {table} to be {}", state.name()), has_state).await;
}

#[tokio::test]
async fn replay_equals_the_table_after_crashes_amid_key_changes() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client
        .batch_execute(
            "create table items (shelf text, id int, version int, body text, primary key (shelf, id));
            alter table items alter body set storage external;
            insert into items select chr(97 + id % 3), id, 0, repeat(id::text, 2100 / length(id::text)) from generate_series(1, 150) id",
        )
        .await?;
    let (recorder, mut step) = (Recorder::default(), 0);
    let config = || capturing(&server.url(), "items", &[("incremental.snapshot.chunk.size", "7")]);
    for _ in 0..4 {
        let running = start(config(), &recorder);
        running.until_streaming().await;
        for _ in 0..15 {
            step += 1;
            let [moved, updated, deleted] = [37, 53, 101].map(|factor| step * factor % 150);
            let statements = format!(
                "begin; savepoint s; update items set shelf = chr(97 + {step} % 2) where id = {moved}; release s;
                update items set version = {step} where id % 60 = {updated} % 60; delete from items where id = {deleted}; commit"
            );
            client.batch_execute(&statements).await?;
        }
        running.task.abort();
        let _ = running.task.await;
    }
    let running = start(config(), &recorder);
    until_replayed(&client, &recorder, "items").await?;
    running.stop().await?;
    let events = recorder.events();
    assert_eq!(events.iter().map(|event| event.id().unwrap()).collect::<BTreeSet<_>>().len(), events.len());
    Ok(())
}

#[tokio::test]
async fn rows_are_read_once_in_the_servers_key_order() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client
        .batch_execute(
            r#"create schema hidden; create extension citext schema hidden;
            create type size as enum ('small', 'medium', 'large'); create domain shirt as size;
            create type pair as (a int, b text);
            create table names (name hidden.citext primary key, id int);
            insert into names values ('a', 1), ('B', 2), ('c''\', 3), ('D', 4), ('e', 5);
            create table shirts (size shirt, "t" pair, code char(3), id int, primary key (size, "t", code));
            insert into shirts values ('small', (9, 'x'), 'b', 1), ('small', (10, 'x'), 'a', 2), ('small', (10, 'x'), 'b', 3),
                ('medium', (1, null), 'a', 4), ('large', (1, 'x'), 'a', 5);
            create table parts (id int primary key) partition by hash (id);
            create table parts_0 partition of parts for values with (modulus 2, remainder 0);
            create table parts_1 partition of parts for values with (modulus 2, remainder 1);
            create table parent (id int primary key); create table child (primary key (id)) inherits (parent);
            create table indexed (id int not null unique); alter table indexed replica identity full;
            insert into parts select generate_series(1, 5); insert into parent table parts; insert into child table parts;
            insert into indexed table parts"#,
        )
        .await?;
    let (recorder, tables) = (Recorder::default(), ["names", "shirts", "parts", "parent", "child", "indexed"]);
    let config = capturing(&server.url(), &tables.join(","), &[("incremental.snapshot.chunk.size", "1")]);
    let running = start(config, &recorder);
    for table in tables {
        until_state(&running, table, TableSnapshotState::Completed).await;
        until(table, || read_ids(&recorder, table).contains(&5)).await;
        assert_eq!(read_ids(&recorder, table), [1, 2, 3, 4, 5], "{table}");
    }
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_snapshot_has_the_streams_rows_columns_and_values() -> Result<()> {
    let server = Server::start().await?;
    let admin = server.connect().await?;
    admin.batch_execute("create database latin encoding 'LATIN1' locale 'C' template template0").await?;
    let settings =
        ["datestyle = german", "timezone = 'Asia/Tokyo'", "bytea_output = escape", "extra_float_digits = -3"];
    admin.batch_execute(&settings.map(|setting| format!("alter database latin set {setting};")).concat()).await?;
    let client = server.connect_to("latin").await?;
    let restriction = match server_version(&client).await? {
        15.. => "(id, flag, address, padded, during, bytes, ratio) where (id <> 'ö')",
        _ => "",
    };
    let insert =
        "insert into things select id, true, '10.0.0.1', 'é', tstzrange('2020-01-02 03:04+00', null), '\\x00ff',
        1 / 3::float8, 'secret' from unnest(array['ä', 'ö', 'ü']) id";
    client
        .batch_execute(&format!(
            "create table things (id text primary key, flag bool, address inet, padded char(3), during tstzrange,
                bytes bytea, ratio float8, secret text, doubled float8 generated always as (ratio * 2) stored);
            create publication pillion_tables for table things {restriction}; {insert}"
        ))
        .await?;
    let (recorder, url) = (Recorder::default(), format!("{}/latin", server.url().rsplit_once('/').unwrap().0));
    let running = start(capturing(&url, "things", &[("incremental.snapshot.chunk.size", "1")]), &recorder);
    until("the last row", || rows(&recorder, "things", "r").iter().any(|row| row["id"] == "ü")).await;
    client.batch_execute(&format!("delete from things; {insert}")).await?;
    until("the inserts", || rows(&recorder, "things", "c").iter().any(|row| row["id"] == "ü")).await;
    assert_eq!(rows(&recorder, "things", "r"), rows(&recorder, "things", "c"));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_commit_that_waits_for_a_standby_is_not_overwritten() -> Result<()> {
    // A connector that is named as a standby publishes a commit before it is visible.
    let standbys = r#"synchronous_standby_names=2 (absent, "pillion pillion_tables")"#;
    let server = Server::start_with(&[standbys, "synchronous_commit=local"]).await?;
    let (client, waiting) = (server.connect().await?, server.connect().await?);
    client
        .batch_execute("create table items (id int primary key, version int); insert into items values (1, 0)")
        .await?;
    let recorder = Recorder::default();
    let config = capturing(&server.url(), "items", &[("snapshot.mode", "no_data")]);
    let running = start(config.clone(), &recorder);
    running.until_streaming().await;
    // The first change of a table is held back until it is visible.
    client.batch_execute("update items set version = 0").await?;
    until("the first update", || rows(&recorder, "items", "u").len() == 1).await;
    client.batch_execute("alter role current_user set synchronous_commit = on").await?;
    let update = "set synchronous_commit = on; update items set version = 1";
    let update = tokio::spawn(async move { waiting.batch_execute(update).await });
    until("the second update", || rows(&recorder, "items", "u").len() == 2).await;

    request_snapshot(&config, &"items".parse()?, &SnapshotRequest::Start { from: vec![], to: vec![] }).await?;
    let reader = "from pg_stat_activity where application_name like '% snapshot' and query like '%pg_locks%'";
    until_true(&client, &format!("select count(*) > 0 {reader}")).await?;
    until_true(&client, "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'").await?;
    update.await??;
    until("the row", || !rows(&recorder, "items", "r").is_empty()).await;
    assert_eq!(rows(&recorder, "items", "r"), [json!({"id": 1, "version": 1})]);
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_table_that_cannot_be_read_blocks_neither_the_stream_nor_other_tables() -> Result<()> {
    let server = Server::start().await?;
    let (client, locker) = (server.connect().await?, server.connect().await?);
    client
        .batch_execute(
            "create table locked (id int primary key); create table free (id int primary key);
            create table keyless (id int); alter table keyless replica identity full;
            insert into locked values (1); insert into free values (1); insert into keyless values (1)",
        )
        .await?;
    let recorder = Recorder::default();
    let first = start(capturing(&server.url(), "locked", &[("snapshot.mode", "no_data")]), &recorder);
    first.until_streaming().await;
    client.batch_execute("insert into locked values (2)").await?;
    until("the insert", || rows(&recorder, "locked", "c").len() == 1).await;
    first.stop().await?;

    let config = capturing(&server.url(), "locked,free,keyless", &[]);
    let running = start(config.clone(), &recorder);
    until_replayed(&client, &recorder, "free").await?;
    until_state(&running, "keyless", TableSnapshotState::Skipped).await;
    assert_eq!(read_ids(&recorder, "locked"), [0; 0], "only the added tables are snapshotted");
    locker.batch_execute("begin; alter table locked alter id type bigint").await?;
    let request = r#"select pg_logical_emit_message(true, 'pillion.snapshot', '{"slot":"pillion_tables","table":"public.locked"}')"#;
    client.batch_execute(request).await?;
    until_state(&running, "locked", TableSnapshotState::Blocked).await;
    client.batch_execute("insert into free values (2)").await?;
    until_replayed(&client, &recorder, "free").await?;

    locker
        .batch_execute("commit; alter table keyless add primary key (id); insert into locked values (3), (4)")
        .await?;
    until_replayed(&client, &recorder, "locked").await?;
    until_replayed(&client, &recorder, "keyless").await?;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn requests_select_ranges_and_bad_ones_are_ignored() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client
        .batch_execute("create table items (id int primary key); insert into items select generate_series(1, 20)")
        .await?;
    let (recorder, items) = (Recorder::default(), "items".parse()?);
    let config = capturing(&server.url(), "items", &[("snapshot.mode", "no_data")]);
    let running = start(config.clone(), &recorder);
    running.until_streaming().await;
    let range = |from: &str, to: &str| SnapshotRequest::Start { from: vec![from.into()], to: vec![to.into()] };
    let refusal = request_snapshot(&config, &items, &range("1", "x")).await.unwrap_err().to_string();
    assert!(refusal.ends_with("not a valid value of its column. The key is (id)"), "{refusal}");
    let refusal = request_snapshot(&config, &"other".parse()?, &range("1", "2")).await.unwrap_err().to_string();
    assert!(refusal.contains("is not captured"), "{refusal}");

    let emit = |content: Value| format!("select pg_logical_emit_message(true, 'pillion.snapshot', $${content}$$);");
    let requests = [
        json!({"slot": "pillion_tables", "table": "public.items"}),
        json!({"slot": "pillion_tables", "table": "public.items", "stop": true}),
        json!({"slot": "another", "table": "public.items"}),
        json!({"slot": "pillion_tables", "table": "public.other"}),
        json!({"slot": "pillion_tables", "table": "public.items", "from": ["1') or true; --"]}),
        json!("no request"),
    ];
    client.batch_execute(&requests.map(emit).concat()).await?;
    request_snapshot(&config, &items, &range("9", "11")).await?;
    until("the range", || read_ids(&recorder, "items").contains(&11)).await;
    running.stop().await?;

    // A request waits for the connector, and one that the slot sends again is not repeated.
    request_snapshot(&config, &items, &range("20", "99")).await?;
    let running = start(config, &recorder);
    until("the last row", || read_ids(&recorder, "items").contains(&20)).await;
    assert_eq!(read_ids(&recorder, "items"), [9, 10, 11, 20]);
    Ok(running.stop().await?)
}

#[tokio::test]
async fn large_rows_end_a_chunk_and_oversized_ones_follow_on_error() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client
        .batch_execute(
            "create table files (id int primary key, body text);
            insert into files select id, repeat('x', case when id = 3 then 3000000 when id < 9 then 900000 else 1 end)
            from generate_series(1, 12) id",
        )
        .await?;
    let recorder = Recorder::default();
    let running =
        start(capturing(&server.url(), "files", &[("max.row.bytes", "2000000"), ("on.error", "skip")]), &recorder);
    until("eleven rows", || recorder.events().len() >= 11).await;
    running.stop().await?;
    assert_eq!(read_ids(&recorder, "files"), [1, 2, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
    Ok(())
}

#[tokio::test]
async fn row_security_blocks_a_snapshot_until_it_hides_nothing() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client
        .batch_execute(
            "create table items (id int primary key); insert into items values (1), (2);
            create publication pillion_tables for table items;
            create role reader login replication password 'secret'; grant select on items to reader",
        )
        .await?;
    client.batch_execute("select pg_create_logical_replication_slot('pillion_tables', 'pgoutput')").await?;
    let url = format!("postgresql://reader:secret@{}", server.url().rsplit_once('@').unwrap().1);
    let (recorder, mut config) = (Recorder::default(), capturing(&url, "items", &[("snapshot.mode", "no_data")]));
    (config.auto_init, config.adopt_slot) = (false, true);
    let running = start(config, &recorder);
    running.until_streaming().await;
    client.batch_execute("insert into items values (3)").await?;
    until("the insert", || rows(&recorder, "items", "c").len() == 1).await;

    client
        .batch_execute(
            r#"alter table items enable row level security; create policy some_rows on items using (id = 1);
            select pg_logical_emit_message(true, 'pillion.snapshot', '{"slot":"pillion_tables","table":"public.items"}')"#,
        )
        .await?;
    until_state(&running, "items", TableSnapshotState::Blocked).await;
    assert_eq!(read_ids(&recorder, "items"), [0; 0]);
    client.batch_execute("alter policy some_rows on items using (true)").await?;
    until_replayed(&client, &recorder, "items").await?;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_table_is_snapshotted_into_its_new_topic() -> Result<()> {
    let server = Server::start().await?;
    let statements = "create table items (id int primary key); insert into items values (1)";
    server.connect().await?.batch_execute(statements).await?;
    let recorder = Recorder::default();
    for (option, topic) in [
        (("topic.prefix", "pillion"), "pillion.public.items"),
        (("topic.delimiter", "_"), "pillion_public_items"),
        (("topic.prefix", "shop"), "shop.public.items"),
    ] {
        let running = start(capturing(&server.url(), "items", &[option]), &recorder);
        until(topic, || recorder.events().iter().any(|event| &*event.topic == topic)).await;
        running.stop().await?;
    }
    assert_eq!(recorder.events().len(), 3);
    Ok(())
}

#[tokio::test]
async fn a_table_is_not_read_by_a_masked_column() -> Result<()> {
    let server = Server::start().await?;
    let statements = "create table indexed (email text primary key, id int not null unique);
        create table plain (email text primary key, id int not null);
        alter table indexed replica identity full; alter table plain replica identity full;
        insert into indexed values ('b', 1), ('a', 2); insert into plain values ('a', 1)";
    server.connect().await?.batch_execute(statements).await?;
    let options = [("column.mask.with.3.chars", ".*email"), ("message.key.columns", "public.(indexed|plain):id")];
    let recorder = Recorder::default();
    let running = start(capturing(&server.url(), "indexed,plain", &options), &recorder);
    until_state(&running, "plain", TableSnapshotState::Skipped).await;
    until("both rows", || read_ids(&recorder, "indexed").len() == 2).await;
    running.stop().await?;
    assert_eq!((read_ids(&recorder, "indexed"), read_ids(&recorder, "plain")), (vec![1, 2], vec![]));
    Ok(())
}

#[tokio::test]
async fn initial_only_publishes_no_changes_after_the_snapshot() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client.batch_execute("create table items (id int primary key); insert into items values (1)").await?;
    let (recorder, config) =
        (Recorder::default(), capturing(&server.url(), "items", &[("snapshot.mode", "initial_only")]));
    let running = start(config.clone(), &recorder);
    until_replayed(&client, &recorder, "items").await?;
    client.batch_execute("insert into items values (2)").await?;
    request_snapshot(&config, &"items".parse()?, &SnapshotRequest::Start { from: vec!["2".into()], to: vec![] })
        .await?;
    until_replayed(&client, &recorder, "items").await?;
    assert_eq!((read_ids(&recorder, "items"), recorder.events().len()), (vec![1, 2], 2));
    Ok(running.stop().await?)
}

#[tokio::test]
async fn replaced_renamed_and_republished_tables_are_snapshotted() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client.batch_execute("create table items (id int primary key); insert into items values (1)").await?;
    let recorder = Recorder::default();
    let running = start(capturing(&server.url(), r"public\.items(_new)?", &[]), &recorder);
    until_replayed(&client, &recorder, "items").await?;
    // Each script ends with a change, at which the connector reads the catalog again.
    let scripts = [
        "create table copy (id int primary key); insert into copy values (1), (2); drop table items;
        alter table copy rename to items; alter publication pillion_tables add table items; insert into items values (3)",
        "alter publication pillion_tables drop table items; insert into items values (4);
        alter publication pillion_tables add table items; insert into items values (5)",
    ];
    for script in scripts {
        client.batch_execute(script).await?;
        until_replayed(&client, &recorder, "items").await?;
    }
    client.batch_execute("alter table items rename to items_new; insert into items_new values (6)").await?;
    until_replayed(&client, &recorder, "items_new").await?;
    Ok(running.stop().await?)
}
