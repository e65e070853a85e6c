//! The stream of a table connector (`capture=tables`): operations, resuming, schema changes and `on.error`.

use std::collections::BTreeSet;

use anyhow::Result;
use pillion_cdc::router::OutboxEvent;
use pillion_cdc::{ConnectorConfig, Progress, State, TableOperation};
use pillion_test_postgres::{HeldPort, Server};
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::recorder::{Recorder, Rules};
use crate::{Running, config, halt, start, until, until_true};

const ITEMS: &str = "create table items (id int primary key, note text)";
/// Text that is too long to stay in its row, and that does not compress.
const TOASTED: &str = "(select string_agg(md5(n::text), '') from generate_series(1, 200) n)";

/// A database with the table `items`, and a cluster.
struct Setup {
    server: Server,
    client: Client,
    recorder: Recorder,
}

impl Setup {
    async fn new(statements: &str, rules: Rules) -> Result<Setup> {
        let server = Server::start().await?;
        let client = server.connect().await?;
        client.batch_execute(statements).await?;
        Ok(Setup { server, client, recorder: Recorder::with(rules) })
    }

    fn config(&self, settings: &[(&str, &str)]) -> ConnectorConfig {
        let mut config = config(&self.server);
        let usual = [
            ("capture", "tables"),
            ("table.include.list", "public.items"),
            ("preset", "readable"),
            ("snapshot.mode", "no_data"),
            ("on.error", "stop"),
        ];
        for (name, value) in
            usual.iter().filter(|(name, _)| settings.iter().all(|(set, _)| set != name)).chain(settings)
        {
            config.set(name, value).unwrap();
        }
        config
    }

    async fn start(&self, settings: &[(&str, &str)]) -> Running {
        let running = start(self.config(settings), &self.recorder);
        until("a session", || running.task.is_finished() || running.status.snapshot().sessions > 0).await;
        running
    }

    /// Runs the statements, each as a transaction.
    async fn run(&self, statements: &[&str]) -> Result<()> {
        for statement in statements {
            self.client.batch_execute(statement).await?;
        }
        Ok(())
    }

    /// Inserts the row `id` and stops the connector once it is published. Returns the summaries of all records, whose
    /// `id` headers are unique.
    async fn finish(&self, running: Running, id: i32) -> Result<Vec<String>> {
        self.run(&[&format!("insert into items (id) values ({id})")]).await?;
        let is_published = || self.recorder.events().iter().any(|event| summary(event) == format!("items c {id}"));
        let is_whole = || self.recorder.progress().is_some_and(|progress| !progress.is_partial());
        until("the last row", || running.task.is_finished() || (is_published() && is_whole())).await;
        running.stop().await?;
        let (events, mut ids) = (self.recorder.events(), BTreeSet::new());
        assert!(events.iter().filter_map(OutboxEvent::id).all(|id| ids.insert(id)), "an id repeats");
        Ok(events.iter().map(summary).collect())
    }

    /// Waits until the connector has passed everything that is committed.
    async fn until_passed(&self) -> Result<()> {
        let lsn: String = self.client.query_one("select pg_current_wal_lsn()::text", &[]).await?.get(0);
        until_true(&self.client, &format!("select confirmed_flush_lsn >= '{lsn}' from pg_replication_slots")).await
    }

    /// The values of one topic, by the end of its name.
    fn values(&self, topic: &str) -> Vec<Value> {
        self.recorder
            .events()
            .iter()
            .filter(|event| event.topic.ends_with(topic))
            .map(|event| parse(&event.value))
            .collect()
    }
}

fn parse(bytes: &Option<bytes::Bytes>) -> Value {
    bytes.as_ref().map_or(Value::Null, |bytes| serde_json::from_slice(bytes).unwrap())
}

/// The last part of the topic, the operation or status (`-` without one), and the key's `id`.
fn summary(event: &OutboxEvent) -> String {
    let (key, value) = (parse(&event.key), parse(&event.value));
    let kind = value["op"].as_str().or(value["status"].as_str()).unwrap_or("-");
    let id = key["id"].as_i64().map_or_else(String::new, |id| format!(" {id}"));
    format!("{} {kind}{id}", event.topic.rsplit('.').next().unwrap())
}

fn header(event: &OutboxEvent, name: &str) -> Option<String> {
    let header = event.record_headers().into_iter().find(|header| &*header.key == name)?;
    Some(String::from_utf8(header.value?.to_vec()).unwrap())
}

#[tokio::test]
async fn every_operation_is_published_and_a_truncate_reaches_every_partition_on_request() -> Result<()> {
    let setup = Setup::new(ITEMS, Rules { partitions: Some(2), ..Rules::default() }).await?;
    let running = setup.start(&[("skipped.operations", "none"), ("truncate.event.mode", "every-partition")]).await;
    let status = running.status.clone();
    setup
        .run(&[
            "insert into items values (1, 'a')",
            "update items set note = 'b'",
            "update items set id = 2",
            "delete from items",
            "truncate items",
        ])
        .await?;
    let expected = ["c 1", "u 1", "d 1", "- 1", "c 2", "d 2", "- 2", "t", "t", "c 9"];
    assert_eq!(setup.finish(running, 9).await?, expected.map(|record| format!("items {record}")));
    let events = setup.recorder.events();
    assert_eq!((events[7].partition, events[8].partition), (Some(0), Some(1)));
    assert_eq!(parse(&events[1].value)["after"], json!({"id": 1, "note": "b"}));
    let table = status.tables().next().unwrap();
    let counts: Vec<u64> = TableOperation::ALL.iter().map(|operation| table.count(*operation)).collect();
    assert_eq!(counts, [2, 2, 1, 1, 0]);
    Ok(())
}

#[tokio::test]
async fn a_transaction_resumes_in_its_middle_with_its_counts_and_context_after_the_table_list_was_edited() -> Result<()>
{
    let setup = Setup::new(&format!("{ITEMS}; create table others (id int primary key)"), Rules::default()).await?;
    let metadata = ("provide.transaction.metadata", "true");
    let both = ("table.include.list", "public.items,public.others");
    let running = setup.start(&[metadata, both, ("max.row.bytes", "2048")]).await;
    let traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let transaction = format!(
        "select pg_logical_emit_message(true, 'pillion.context', '{{\"traceparent\": \"{traceparent}\"}}');
        insert into others values (1), (2); insert into items values (1, 'a'), (2, {TOASTED}), (3, 'c'); insert into others values (3)"
    );
    setup.run(&[&transaction]).await?;
    let error = running.halted().await?;
    assert!(error.contains("row 5 of the transaction") && error.contains("max.row.bytes"), "{error}");
    assert!(setup.recorder.progress().unwrap().is_partial());

    let records = setup.finish(setup.start(&[metadata]).await, 9).await?;
    let expected =
        ["transaction BEGIN", "others c 1", "others c 2", "items c 1", "items c 2", "items c 3", "transaction END"];
    assert_eq!(records[..7], expected);
    assert_eq!(setup.values("items")[2]["transaction"]["data_collection_order"], 3);
    let events = setup.recorder.events();
    assert_eq!(header(&events[5], "traceparent").as_deref(), Some(traceparent));
    assert_eq!(header(&events[8], "traceparent"), None, "the context ends with its transaction");
    Ok(())
}

#[tokio::test]
async fn a_split_transaction_has_one_begin_and_one_end() -> Result<()> {
    let setup = Setup::new(ITEMS, Rules { commit_bytes_max: Some(1), ..Rules::default() }).await?;
    let metadata = ("provide.transaction.metadata", "true");
    let running = setup.start(&[metadata, ("max.row.bytes", "2048")]).await;
    setup
        .run(&[&format!(
            "insert into items values (1, 'a'); update items set id = 2; insert into items values (3, {TOASTED})"
        )])
        .await?;
    running.halted().await?;
    let records = setup.finish(setup.start(&[metadata]).await, 9).await?;
    let first =
        ["transaction BEGIN", "items c 1", "items d 1", "items - 1", "items c 2", "items c 3", "transaction END"];
    assert_eq!(records, [&first[..], &["transaction BEGIN", "items c 9", "transaction END"]].concat());
    assert_eq!(setup.values("transaction")[1]["event_count"], 4);
    Ok(())
}

#[tokio::test]
async fn a_repeated_stream_is_checked_against_the_last_change_whatever_the_options_are() -> Result<()> {
    let tables = format!(
        "{ITEMS}; create table others (id int primary key); create publication pillion_tables for table items, others"
    );
    let mut setup = Setup::new(&tables, Rules::default()).await?;
    setup.start(&[]).await.stop().await?;
    // The copy stays where it is, as a slot does whose position PostgreSQL forgets in a crash.
    setup.run(&["select pg_copy_logical_replication_slot('pillion_tables', 'earlier')"]).await?;
    let running = setup.start(&[("adopt.slot", "true")]).await;
    setup.run(&["insert into items values (1); insert into others values (1)"]).await?;
    until("the first row", || !setup.recorder.events().is_empty()).await;
    running.stop().await?;

    let edited = [("slot.name", "earlier"), ("table.include.list", "public.items,public.others")];
    let progress = setup.recorder.progress().unwrap();
    let restored = Progress { last_event_id: Some("DELETE public.others at 0/1".into()), ..progress.clone() };
    let error = halt(setup.config(&edited), &Recorder::that_has(Some(restored))).await?;
    assert!(error.contains("now has id INSERT public.others at") && error.contains("--accept-timeline"), "{error}");

    setup.recorder = Recorder::that_has(Some(progress));
    assert_eq!(setup.finish(setup.start(&edited).await, 9).await?, ["items c 9"]);
    Ok(())
}

#[tokio::test]
async fn columns_and_enum_labels_change_without_a_restart() -> Result<()> {
    let setup = Setup::new(&format!("{ITEMS}; create type size as enum ('s')"), Rules::default()).await?;
    let running = setup.start(&[]).await;
    let status = running.status.clone();
    setup.run(&[
        "insert into items values (1, '5'); alter table items add size size; insert into items values (2, '6', 's')",
        "alter type size add value 'm'",
        "insert into items values (3, '7', 'm')",
        "alter table items alter note type int using note::int; insert into items values (4, 8)",
        "alter table items drop note",
    ]).await?;
    setup.finish(running, 9).await?;
    let rows: Vec<Value> = setup.values("items").iter().map(|value| value["after"].clone()).collect();
    let expected = json!([
        {"id": 1, "note": "5"},
        {"id": 2, "note": "6", "size": "s"},
        {"id": 3, "note": "7", "size": "m"},
        {"id": 4, "note": 8, "size": null},
        {"id": 9, "size": null},
    ]);
    assert_eq!((Value::from(rows), status.snapshot().sessions), (expected, 1));
    Ok(())
}

#[tokio::test]
async fn an_unchanged_toast_value_is_named_reselected_or_taken_from_the_old_row() -> Result<()> {
    let table =
        format!("create table items (id int primary key, note text, n int); insert into items values (1, {TOASTED})");
    let setup = Setup::new(&table, Rules::default()).await?;
    let note: String = setup.client.query_one("select note from items", &[]).await?.get(0);
    let update = "update items set n = coalesce(n, 0) + 1 where id = 1";
    for (last, mode, statement) in
        [(7, "placeholder", ""), (8, "reselect", ""), (9, "placeholder", "alter table items replica identity full")]
    {
        let running = setup.start(&[("unavailable.value.mode", mode)]).await;
        setup.run(&[statement, update]).await?;
        setup.finish(running, last).await?;
    }
    let events = setup.recorder.events();
    let outcome = |event: &OutboxEvent| {
        (parse(&event.value)["after"]["note"].clone(), header(event, "pillion.unavailable").is_some())
    };
    assert_eq!(outcome(&events[0]), (json!("__debezium_unavailable_value"), true));
    assert_eq!([outcome(&events[2]), outcome(&events[4])], [(json!(note), false), (json!(note), false)]);
    Ok(())
}

#[tokio::test]
async fn column_privileges_are_enough_for_snapshots_and_reselecting() -> Result<()> {
    for partitions in ["", "partition by range (id); create table items_rest partition of items default"] {
        let tables = format!(
            "create table items (id int primary key, note text, n int, secret text not null default 's') {partitions};
            insert into items values (1, {TOASTED}); create publication pillion_tables for table items;
            create role relay login replication; grant select (id, note, n) on items to relay"
        );
        let setup = Setup::new(&tables, Rules::default()).await?;
        let mut config = setup.config(&[
            ("snapshot.mode", "initial"),
            ("unavailable.value.mode", "reselect"),
            ("column.exclude.list", "public.items.secret"),
        ]);
        config.postgres = setup.server.url().replace("postgres@", "relay@").parse()?;
        let running = start(config, &setup.recorder);
        until("the snapshot", || running.task.is_finished() || !setup.values("items").is_empty()).await;
        setup.run(&["update items set n = 1"]).await?;
        assert_eq!(setup.finish(running, 2).await?, ["items r 1", "items u 1", "items c 2"]);
        let note: String = setup.client.query_one("select note from items where id = 1", &[]).await?.get(0);
        assert_eq!(setup.values("items")[0]["after"], json!({"id": 1, "note": note, "n": null}));
        assert_eq!(setup.values("items")[1]["after"], json!({"id": 1, "note": note, "n": 1}));
    }
    Ok(())
}

#[tokio::test]
async fn a_snapshot_that_waits_for_a_rewrite_reads_the_rewritten_rows() -> Result<()> {
    let tables = format!(
        "{ITEMS} partition by range (id); create table items_rest partition of items default;
        insert into items values (1, 'a')"
    );
    let setup = Setup::new(&tables, Rules::default()).await?;
    let config = setup.config(&[("snapshot.mode", "initial")]);
    crate::set_up_capture(&config, &Default::default()).await?;
    let migration = setup.server.connect().await?;
    migration.batch_execute("begin; lock items_rest").await?;
    let running = start(config, &setup.recorder);
    until_true(&setup.client, "select true from pg_locks where not granted and relation = 'items_rest'::regclass")
        .await?;
    // A rewrite leaves no rows for an earlier MVCC snapshot.
    migration.batch_execute("alter table items_rest set unlogged; alter table items_rest set logged; commit").await?;
    until("the snapshot", || !setup.values("items").is_empty()).await;
    assert_eq!(setup.finish(running, 2).await?, ["items r 1", "items c 2"]);
    Ok(())
}

#[tokio::test]
async fn reselecting_waits_for_a_locked_table() -> Result<()> {
    let table =
        format!("create table items (id int primary key, note text, n int); insert into items values (1, {TOASTED})");
    let (setup, reselect) = (Setup::new(&table, Rules::default()).await?, [("unavailable.value.mode", "reselect")]);
    setup.finish(setup.start(&reselect).await, 2).await?;
    setup.run(&["update items set n = 1 where id = 1", "begin; lock items"]).await?;
    let running = setup.start(&reselect).await;
    until("a lock timeout", || running.status.snapshot().sessions > 1 || setup.values("items").len() > 1).await;
    setup.run(&["commit"]).await?;
    assert_eq!(setup.finish(running, 3).await?, ["items c 2", "items u 1", "items c 3"]);
    assert_eq!(header(&setup.recorder.events()[1], "pillion.unavailable"), None);
    Ok(())
}

#[tokio::test]
async fn a_retired_table_is_ignored_once_another_has_its_name() -> Result<()> {
    let setup = Setup::new(&format!("{ITEMS}; create table next (like items including all)"), Rules::default()).await?;
    let running = setup.start(&[]).await;
    setup.run(&["alter publication pillion_tables add table next", "alter table items rename to retired"]).await?;
    setup.run(&["insert into retired values (1)"]).await?;
    until("the retired table's row", || setup.values("items").len() == 1).await;
    setup.run(&["alter table next rename to items", "insert into items values (1)"]).await?;
    until("the new table's row", || setup.values("items").len() == 2).await;
    setup.run(&["delete from retired"]).await?;
    assert_eq!(setup.finish(running, 2).await?, ["items c 1", "items c 1", "items c 2"]);
    Ok(())
}

#[tokio::test]
async fn an_oversized_old_row_follows_on_error() -> Result<()> {
    let table = format!(
        "{ITEMS}; alter table items replica identity full; insert into items values (1, {TOASTED}), (2, {TOASTED})"
    );
    let setup = Setup::new(&table, Rules::default()).await?;
    for (id, on_error) in [(1, "skip"), (2, "dead-letter")] {
        let running = setup.start(&[("max.row.bytes", "2048"), ("on.error", on_error)]).await;
        let status = running.status.clone();
        setup.run(&[&format!("update items set note = 'short' where id = {id}")]).await?;
        setup.finish(running, id + 7).await?;
        assert_eq!(
            (status.snapshot().rows_skipped, status.snapshot().dead_letters),
            if id == 1 { (1, 0) } else { (0, 1) }
        );
    }
    assert_eq!((setup.values("items").len(), setup.values("dead-letter").len()), (2, 1));
    Ok(())
}

#[tokio::test]
async fn no_record_of_a_refused_change_is_published_and_refused_snapshot_rows_are_found() -> Result<()> {
    let rows = "insert into items values (1, 'a'), (2, 'poison'), (3, 'poison'), (4, 'd')";
    let setup =
        Setup::new(&format!("{ITEMS}; {rows}"), Rules { refused_text: Some("poison"), ..Rules::default() }).await?;
    let snapshot = ("snapshot.mode", "initial");
    let error = halt(setup.config(&[snapshot]), &setup.recorder).await?;
    assert!(error.contains("a row in the snapshot of public.items") && !error.contains("poison"), "{error}");
    assert_eq!(setup.recorder.events(), [], "a chunk is published whole or not at all");

    let running = setup.start(&[snapshot, ("on.error", "dead-letter")]).await;
    until("the snapshot", || setup.recorder.events().len() >= 4).await;
    setup.run(&["update items set id = 5, note = 'poison' where id = 1; delete from items where id = 4"]).await?;
    let records = setup.finish(running, 9).await?;
    let published: Vec<&String> = records.iter().filter(|record| record.starts_with("items")).collect();
    assert_eq!(published, ["items r 1", "items r 4", "items d 4", "items - 4", "items c 9"]);
    assert_eq!(setup.values("dead-letter").len(), 3);
    Ok(())
}

#[tokio::test]
async fn a_compacted_topic_leaves_its_table_out_and_the_progress_of_an_outbox_is_refused() -> Result<()> {
    let tables = format!("{ITEMS}; create table logs (line text); alter table logs replica identity full");
    let setup = Setup::new(&tables, Rules { is_compacted: true, ..Rules::default() }).await?;
    setup.finish(setup.start(&[]).await, 1).await?;
    let logs = ("table.include.list", "public.logs");
    let truncates = [("skipped.operations", "none"), ("truncate.event.mode", "every-partition")];
    for (settings, table, fix) in [
        (&truncates[..], "public.items", "remove truncate.event.mode"),
        (&[("skipped.operations", "d")], "public.items", "add t to skipped.operations"),
        (&[logs], "public.logs", "message.key.columns"),
    ] {
        let running = setup.start(settings).await;
        running.until_left_out(table, fix).await;
        running.stop().await?;
    }
    let without_progress = Recorder::with(Rules { is_compacted: true, ..Rules::default() });
    let error = halt(setup.config(&[logs, ("adopt.slot", "true")]), &without_progress).await?;
    assert!(error.contains("is compacted"), "{error}");
    let progress = setup.recorder.progress().unwrap();
    let error = halt(setup.config(&[]), &Recorder::that_has(Some(Progress { snapshot: None, ..progress }))).await?;
    assert!(error.contains("belongs to a connector with capture=outbox"), "{error}");
    let error = halt(config(&setup.server), &setup.recorder).await?;
    assert!(error.contains("belongs to a connector with capture=tables"), "{error}");
    Ok(())
}

#[tokio::test]
async fn heartbeats_are_published_and_their_query_is_run() -> Result<()> {
    let setup = Setup::new(&format!("{ITEMS}; create table beats (n int)"), Rules::default()).await?;
    let running = setup
        .start(&[("heartbeat.interval.ms", "20"), ("heartbeat.action.query", "insert into beats values (1)")])
        .await;
    until_true(&setup.client, "select count(*) > 1 from beats").await?;
    until("two heartbeats", || setup.values("__debezium-heartbeat.pillion").len() > 1).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn an_unavailable_schema_registry_is_waited_for_with_the_slot_held() -> Result<()> {
    let (setup, port) = (Setup::new(ITEMS, Rules::default()).await?, HeldPort::any()?);
    let url = format!("http://{}", port.address());
    let running = setup.start(&[("value.format", "avro"), ("schema.registry.url", &url)]).await;
    setup.run(&["insert into items values (1)"]).await?;
    let is_reported = || running.status.snapshot().last_error.is_some_and(|error| error.contains("schema registry"));
    until("the registry's error", is_reported).await;
    assert_eq!(running.status.snapshot().state, State::WaitingForBroker);
    until_true(&setup.client, "select active from pg_replication_slots").await?;
    running.stop().await?;
    assert_eq!(setup.finish(setup.start(&[]).await, 9).await?, ["items c 1", "items c 9"]);
    Ok(())
}

#[tokio::test]
async fn a_slot_is_taken_over_after_the_last_change_of_its_former_owner() -> Result<()> {
    let setup =
        Setup::new(&format!("{ITEMS}; create publication pillion_tables for table items"), Rules::default()).await?;
    let slot = "select pg_create_logical_replication_slot('pillion_tables', 'pgoutput')";
    setup
        .run(&[
            slot,
            "insert into items values (1), (2)",
            "delete from items where id = 1; delete from items where id = 2",
        ])
        .await?;
    let error = halt(setup.config(&[]), &setup.recorder).await?;
    assert!(error.contains("slot.start.lsn") && !error.contains("outbox"), "{error}");
    let first_delete = "select min(lsn)::text from pg_logical_slot_peek_binary_changes('pillion_tables', null, null,
        'proto_version', '1', 'publication_names', 'pillion_tables') where get_byte(data, 0) = ascii('D')";
    until_true(&setup.client, "select not active from pg_replication_slots").await?;
    let lsn: String = setup.client.query_one(first_delete, &[]).await?.get(0);
    let running = setup.start(&[("slot.start.lsn", &lsn), ("snapshot.mode", "initial")]).await;
    assert_eq!(setup.finish(running, 9).await?, ["items d 2", "items - 2", "items c 9"]);
    Ok(())
}

#[tokio::test]
async fn values_of_another_encoding_are_converted_in_both_rows() -> Result<()> {
    let mut setup =
        Setup::new("create database latin encoding 'LATIN1' locale 'C' template template0", Rules::default()).await?;
    let url = format!("postgresql://postgres@127.0.0.1:{}/latin", setup.server.port());
    setup.client = setup.server.connect_to("latin").await?;
    setup.run(&[ITEMS, "alter table items replica identity full; insert into items values (1, 'café')"]).await?;
    let running = start(ConnectorConfig { postgres: url.parse()?, ..setup.config(&[]) }, &setup.recorder);
    running.until_streaming().await;
    setup.run(&["update items set note = 'thé'"]).await?;
    setup.finish(running, 9).await?;
    let update = &setup.values("items")[0];
    assert_eq!((&update["before"]["note"], &update["after"]["note"]), (&json!("café"), &json!("thé")));
    Ok(())
}

#[tokio::test]
async fn a_promoted_standby_continues_the_stream() -> Result<()> {
    let mut primary = Server::start_version(18, &[]).await?;
    let old = primary.connect().await?;
    old.batch_execute(&format!("{ITEMS}; create publication pillion_tables for table items")).await?;
    let server = primary.standby("standby", &[]).await?;
    let setup = Setup { client: server.connect().await?, server, recorder: Recorder::default() };
    {
        let slot = ["select pg_create_logical_replication_slot('pillion_tables', 'pgoutput')"];
        let mut creating = std::pin::pin!(setup.run(&slot));
        while tokio::time::timeout(std::time::Duration::from_millis(50), &mut creating).await.is_err() {
            // The message's commit flushes the snapshot's record.
            old.batch_execute("select pg_log_standby_snapshot(), pg_logical_emit_message(true, 'flush', '')").await?;
        }
    }
    let running = setup.start(&[("adopt.slot", "true")]).await;
    old.batch_execute("insert into items values (1); update items set note = 'a'").await?;
    until("the primary's changes", || setup.recorder.events().len() == 2).await;
    primary.stop().await?;
    setup.server.promote().await?;
    setup.run(&["delete from items"]).await?;
    assert_eq!(setup.finish(running, 9).await?, ["items c 1", "items u 1", "items d 1", "items - 1", "items c 9"]);
    assert_eq!(setup.recorder.progress().unwrap().timeline, 2);
    Ok(())
}

#[tokio::test]
async fn a_hidden_column_that_is_renamed_stays_hidden_after_a_restart() -> Result<()> {
    // The mask still matches a column after the rename, so only the stored progress can reveal it.
    let tables = "create table items (id int primary key, secret text, old_secret text)";
    for (option, is_renamed_while_running) in [("column.exclude.list", true), ("column.mask.with.3.chars", false)] {
        let setup = Setup::new(tables, Rules::default()).await?;
        let hidden = [(option, ".*secret")];
        setup.finish(setup.start(&hidden).await, 1).await?;
        let running = if is_renamed_while_running { Some(setup.start(&hidden).await) } else { None };
        setup.run(&["alter table items rename secret to note", "insert into items values (2, 'clear text')"]).await?;
        // Each start has a new configuration, as a new process has.
        for running in [running, None] {
            let running = running.unwrap_or_else(|| start(setup.config(&hidden), &setup.recorder));
            running.until_left_out("public.items", "public.items.note is neither masked nor excluded").await;
            setup.until_passed().await?;
            running.stop().await?;
        }
        let records = setup.finish(setup.start(&[(option, ".*(secret|note)")]).await, 3).await?;
        assert_eq!(records, ["items c 1", "items c 3"]);
        assert!(!json!(setup.values("items")).to_string().contains("clear text"));
    }
    Ok(())
}

#[tokio::test]
async fn a_renamed_column_stays_hidden_when_a_new_slot_is_adopted() -> Result<()> {
    let table = "create table items (id int primary key, secret text, old_secret text)";
    let (setup, hidden) = (Setup::new(table, Rules::default()).await?, ("column.exclude.list", ".*secret"));
    setup.finish(setup.start(&[hidden]).await, 1).await?;
    until_true(&setup.client, "select not active from pg_replication_slots").await?;
    setup
        .run(&["select pg_drop_replication_slot('pillion_tables')", "alter table items rename secret to note"])
        .await?;
    setup.run(&["select pg_create_logical_replication_slot('pillion_tables', 'pgoutput')"]).await?;
    let error = halt(setup.config(&[hidden, ("adopt.slot", "true")]), &setup.recorder).await?;
    assert!(error.contains("public.items.note is neither masked nor excluded"), "{error}");
    Ok(())
}

#[tokio::test]
async fn a_detached_partition_keeps_its_masked_columns_hidden() -> Result<()> {
    let tables = "create table items (id int primary key, note text) partition by range (id);
        create table items_1 partition of items for values from (0) to (10);
        create table items_2 (note text, id int not null);
        alter table items attach partition items_2 for values from (10) to (20);
        insert into items values (11, 'clear text')";
    let setup = Setup::new(tables, Rules::default()).await?;
    let masked = |entry| {
        [("table.include.list", r"public\..*"), ("snapshot.mode", "initial"), ("column.mask.with.3.chars", entry)]
    };
    let running = setup.start(&masked("public.items.note")).await;
    until("the snapshot", || !setup.values("items").is_empty()).await;
    setup.run(&["alter table items detach partition items_2", "insert into items values (1, 'a')"]).await?;
    let reason = "public.items_2.note is neither masked nor excluded";
    running.until_left_out("public.items_2", reason).await;
    running.stop().await?;
    // A table that the list names does not count as a copy, so only the stored progress reveals it.
    let mut named = masked("public.items.note");
    named[0].1 = "public.items,public.items_2";
    let running = setup.start(&named).await;
    running.until_left_out("public.items_2", reason).await;
    running.stop().await?;
    let running = setup.start(&masked("public.items(_2)?.note")).await;
    until("the detached table's snapshot", || !setup.values("items_2").is_empty()).await;
    running.stop().await?;
    assert!(!json!([setup.values("items"), setup.values("items_2")]).to_string().contains("clear text"));
    Ok(())
}

#[tokio::test]
async fn the_backlog_of_a_dropped_column_is_masked_after_a_restart() -> Result<()> {
    let setup = Setup::new(ITEMS, Rules::default()).await?;
    let masked = [("column.mask.with.3.chars", "public.items.note")];
    setup.finish(setup.start(&masked).await, 1).await?;
    setup.run(&["insert into items values (2, 'clear text')", "alter table items drop note"]).await?;
    let error = halt(setup.config(&[("column.exclude.list", "public.items.ntoe")]), &setup.recorder).await?;
    assert!(error.contains("matches no column"), "{error}");
    setup.finish(setup.start(&masked).await, 3).await?;
    assert_eq!(setup.values("items")[1]["after"], json!({"id": 2, "note": "***"}));
    Ok(())
}

#[tokio::test]
async fn a_key_keeps_its_bytes_when_its_enum_gains_a_label_or_is_replaced() -> Result<()> {
    let keyed = "create type kind as enum ('a', 'b'); create table keyed (k kind primary key, n int)";
    let setup = Setup::new(&format!("{ITEMS}; {keyed}"), Rules::default()).await?;
    let settings = [("table.include.list", "public.items,public.keyed"), ("key.schemas.enable", "true")];
    let replace = "create type newer as enum ('z', 'a'); alter table keyed alter k type newer using k::text::newer; drop type kind";
    let (running, update) = (setup.start(&settings).await, "update keyed set n = 1");
    setup
        .run(&["insert into keyed values ('a')", "alter type kind add value 'c'; alter table keyed add m int", update])
        .await?;
    setup.run(&["insert into keyed values ('b')", "delete from keyed where k = 'b'"]).await?;
    let keys = || -> Vec<_> {
        let events = setup.recorder.events().into_iter().filter(|event| event.topic.ends_with("keyed"));
        events.filter(|event| parse(&event.key)["payload"]["k"] == "a").map(|event| event.key).collect()
    };
    until("two records", || keys().len() == 2).await;
    running.stop().await?;
    setup.run(&["alter type kind add value 'd'", update, replace, update]).await?;
    let running = setup.start(&settings).await;
    until("four records", || keys().len() >= 4).await;
    running.stop().await?;
    let keys = keys();
    assert_eq!(parse(&keys[0])["schema"]["fields"][0]["parameters"]["allowed"], "a,b");
    assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
    Ok(())
}

#[tokio::test]
async fn changes_keep_their_form_after_their_types_were_dropped() -> Result<()> {
    let create = |n: u8| {
        format!(
            "create type mood{n} as enum ('ok', 'sad'); create domain count{n} as int; create domain price{n} as numeric(8, 2)"
        )
    };
    let replace = |old: u8, new: u8| {
        format!(
        "{}; alter table items alter moods type mood{new}[] using moods::text::mood{new}[], alter n type count{new},
         alter price type price{new}; drop type mood{old}, count{old}, price{old}",
        create(new)
    )
    };
    let table = "create table items (id int primary key, moods mood1[], n count1, price price1, ns count1[])";
    let setup = Setup::new(&format!("{}; {table}", create(1)), Rules::default()).await?;
    let settings = [("decimal.handling.mode", "precise")];
    setup.finish(setup.start(&settings).await, 8).await?;
    // The first types are in the progress record, and the second are known only from the stream.
    let insert = |id: u8, rest: &str| format!("insert into items values ({id}, '{{ok,sad}}', 7, 1.5{rest})");
    let (first, second) = (insert(1, ", '{1,2}'"), insert(2, ""));
    setup.run(&[&first, "alter table items drop ns", &replace(1, 2), &second, &replace(2, 3), &insert(3, "")]).await?;
    setup.finish(setup.start(&settings).await, 9).await?;
    let values = setup.values("items");
    for id in 1..=3 {
        let row = &values.iter().find(|value| value["after"]["id"] == id).unwrap()["after"];
        assert_eq!(
            [&row["moods"], &row["n"], &row["price"]],
            [&json!(["ok", "sad"]), &json!(7), &json!("AJY=")],
            "{id}"
        );
        assert_eq!(row["ns"], if id == 1 { json!([1, 2]) } else { Value::Null });
    }
    Ok(())
}

#[tokio::test]
async fn text_columns_publish_the_values_that_their_types_schemas_cannot_hold() -> Result<()> {
    let setup = Setup::new("create table items (id int primary key, grid int[], n numeric)", Rules::default()).await?;
    let running =
        setup.start(&[("decimal.handling.mode", "precise"), ("column.text.list", "public.items.(grid|n)")]).await;
    setup.run(&["insert into items values (1, '{{1,2},{3,4}}', 'NaN')"]).await?;
    setup.finish(running, 9).await?;
    assert_eq!(setup.values("items")[0]["after"], json!({"id": 1, "grid": "{{1,2},{3,4}}", "n": "NaN"}));
    Ok(())
}

#[tokio::test]
async fn only_the_published_part_of_a_value_counts_towards_the_row_limit() -> Result<()> {
    let table = "create table items (id int primary key, excluded text, masked text, cut text, bin bytea, note text)";
    // The second row's message is not taken apart in a snapshot, but still exceeds the limit.
    let insert = |id: u8, count: u32| {
        let large = format!("'a' || repeat('€', {count})");
        format!(
            "insert into items select {id}, t, t, t, convert_to(t, 'UTF8'), repeat('n', 3000) from (select {large}) v (t)"
        )
    };
    let setup = Setup::new(&format!("{table}; {}; {}", insert(1, 700_000), insert(2, 2000)), Rules::default()).await?;
    let settings = [
        ("snapshot.mode", "initial"),
        ("max.row.bytes", "8192"),
        ("unavailable.value.mode", "reselect"),
        ("column.exclude.list", "public.items.excluded"),
        ("column.mask.with.2.chars", "public.items.masked"),
        ("column.truncate.to.3.chars", "public.items.(cut|bin)"),
    ];
    let running = setup.start(&settings).await;
    until("the snapshot", || running.task.is_finished() || setup.values("items").len() == 2).await;
    setup.run(&[&insert(3, 700_000), "update items set note = note where id = 3"]).await?;
    until("the changes", || running.task.is_finished() || setup.values("items").len() == 4).await;
    setup.run(&["alter table items replica identity full", "update items set note = note where id = 3"]).await?;
    setup.finish(running, 9).await?;
    for (value, id) in setup.values("items").iter().zip([1, 2, 3, 3, 3]) {
        let expected = json!({"id": id, "masked": "**", "cut": "a€€", "bin": "YeKC", "note": "n".repeat(3000)});
        assert_eq!(value["after"], expected);
    }
    assert_eq!(setup.values("items").len(), 6);
    Ok(())
}

#[tokio::test]
async fn a_row_that_grows_too_much_when_it_is_encoded_follows_on_error() -> Result<()> {
    let table =
        "create extension hstore; create table items (id int primary key, note text, numbers numeric[], tags hstore)";
    let setup = Setup::new(table, Rules::default()).await?;
    let limits = [("max.row.bytes", "100000"), ("max.bytes.in.flight", "65536")];
    let running =
        setup.start(&[limits[0], limits[1], ("decimal.handling.mode", "precise"), ("on.error", "dead-letter")]).await;
    setup
        .run(&[
            "insert into items (id, note) values (1, repeat('x', 90000)), (2, repeat(chr(1), 90000))",
            "insert into items (id, numbers) values (3, array_fill(1, array[40000]))",
            "insert into items (id, tags) values (4, hstore('a', repeat(chr(1), 90000)))",
        ])
        .await?;
    setup.finish(running, 9).await?;
    assert_eq!(setup.values("items").len(), 2);
    let letters = setup.values("dead-letter");
    assert_eq!(letters.len(), 3);
    assert!(letters.iter().all(|letter| letter.to_string().contains("the encoded record is larger than")));
    Ok(())
}

#[tokio::test]
async fn tables_that_do_not_fit_the_memory_budget_are_refused_before_anything_is_created() -> Result<()> {
    let columns: String = (0..1000).map(|number| format!(", c{number} int")).collect();
    let setup = Setup::new(&format!("create table items (id int primary key{columns})"), Rules::default()).await?;
    let mut config = setup.config(&[]);
    config.set_memory_budget(400_000);
    let error = start(config.clone(), &setup.recorder).task.await?.unwrap_err().to_string();
    assert!(error.contains("need 0.3 MiB, but the memory budget allows 0.2 MiB"), "{error}");
    assert!(setup.client.query("select from pg_replication_slots", &[]).await?.is_empty());

    config.set_memory_budget(800_000);
    let running = start(config, &setup.recorder);
    until("a session", || running.task.is_finished() || running.status.snapshot().sessions > 0).await;
    assert_eq!(setup.finish(running, 9).await?, ["items c 9"]);
    Ok(())
}
