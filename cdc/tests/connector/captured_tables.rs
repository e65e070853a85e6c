//! Which tables a table connector captures, what it refuses, and what it changes in the database.

use anyhow::Result;
use pillion_cdc::admin::audit::AuditOptions;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::admin::prune::PruneOptions;
use pillion_cdc::admin::republish::RepublishFrom;
use pillion_cdc::admin::{audit, health, outbox_only, prune, republish};
use pillion_cdc::preflight::Check;
use pillion_cdc::setup::Setup;
use pillion_cdc::{ConnectorConfig, setup};
use pillion_test_postgres::Server;
use serde_json::Value;
use tokio_postgres::Client;

use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{halt, server_version, start, until, until_true};

pub(crate) async fn database(sql: &str) -> Result<(Server, Client, Recorder)> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    client.batch_execute(sql).await?;
    Ok((server, client, Recorder::default()))
}

/// A connector with `auto.init` and without snapshots.
pub(crate) fn config(server: &Server, tables: &str) -> ConnectorConfig {
    let common = [("capture", "tables"), ("preset", "readable"), ("snapshot.mode", "no_data")];
    with(with(crate::config(server), &common), &[("table.include.list", tables)])
}

pub(crate) fn with(mut config: ConnectorConfig, options: &[(&str, &str)]) -> ConnectorConfig {
    options.iter().for_each(|(name, value)| config.set(name, value).unwrap());
    config
}

pub(crate) async fn init(config: &ConnectorConfig) -> Result<()> {
    assert_eq!(crate::set_up_capture(config, &Setup::default()).await?, [""; 0]);
    Ok(())
}

/// Waits for the insert of the last of `expected`, which are `topic:id` without the topic prefix, and compares all.
pub(crate) async fn assert_inserts(recorder: &Recorder, expected: &[&str]) {
    let inserts = || -> Vec<String> {
        let insert = |event: &pillion_cdc::router::OutboxEvent| {
            let value: Value = serde_json::from_slice(event.value.as_ref()?).unwrap();
            let topic = event.topic.strip_prefix("pillion.")?;
            (value["op"] == "c").then(|| format!("{topic}:{}", value["after"]["id"]))
        };
        recorder.events().iter().filter_map(insert).collect()
    };
    let last = expected[expected.len() - 1];
    until(last, || inserts().iter().any(|insert| insert == last)).await;
    assert_eq!(inserts(), expected);
}

pub(crate) async fn published(client: &Client) -> Result<Vec<String>> {
    let rows = client.query("select prrelid::regclass::text from pg_publication_rel order by 1", &[]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// The statements in backticks that follow "Run".
fn fixes(message: &str) -> Vec<&str> {
    message.split("Run `").skip(1).filter_map(|rest| rest.split('`').next()).collect()
}

#[tokio::test]
async fn unusable_identities_are_refused_before_anything_is_published_and_the_printed_statements_fix_them() -> Result<()>
{
    let (server, client, recorder) = database(
        r#"create table good (id int primary key);
        create table "key""less" (id int);
        create table nothing (id int primary key); alter table nothing replica identity nothing;
        create table deferred (id int primary key deferrable);
        create table dropped (id int not null); create unique index gone on dropped (id);
        alter table dropped replica identity using index gone; drop index gone;
        create table narrow (id int primary key, code int not null unique);
        alter table narrow replica identity using index narrow_code_key;
        create table indexed (id int not null unique);
        create table parent (id int primary key); create table child () inherits (parent);
        create table parts (id int primary key) partition by hash (id); alter table parts replica identity full;
        create table part partition of parts for values with (modulus 1, remainder 0);
        create unlogged table fast (id int primary key)"#,
    )
    .await?;
    let config =
        || config(&server, r#"good,public\.key"less,nothing,deferred,dropped,narrow,indexed,parent,child,parts,fast"#);
    let said = halt(config(), &recorder).await?;
    let identity =
        |table: &str, identity: &str| format!(r#"ALTER TABLE "public"."{table}" REPLICA IDENTITY {identity}"#);
    let expected = [
        identity("child", "FULL"),
        identity("deferred", "FULL"),
        identity("dropped", "FULL"),
        r#"ALTER TABLE "public"."fast" SET LOGGED"#.to_owned(),
        identity("indexed", r#"USING INDEX "indexed_id_key""#),
        identity(r#"key""less"#, "FULL"),
        identity("narrow", "DEFAULT"),
        identity("nothing", "DEFAULT"),
        identity("part", "FULL"),
    ];
    assert_eq!(fixes(&said), expected, "{said}");
    assert_eq!(crate::set_up_capture(&config(), &Setup::default()).await?.len(), expected.len());
    assert_says(&config(), Check::Tables, Verdict::Failed, &expected[0]).await;
    let created = "select from pg_publication union all select from pg_replication_slots";
    assert!(client.query(created, &[]).await?.is_empty());

    client.batch_execute(&expected.join(";")).await?;
    let running = start(config(), &recorder);
    running.until_streaming().await;
    for table in published(&client).await? {
        client.batch_execute(&format!("update {table} set id = id; delete from {table}")).await?;
    }
    client.batch_execute("insert into parts values (1); insert into child values (2)").await?;
    assert_inserts(&recorder, &["public.parts:1", "public.child:2"]).await;
    assert!(client.query("select from pg_tables where tablename = 'outbox'", &[]).await?.is_empty());
    Ok(running.stop().await?)
}

#[tokio::test]
async fn doctor_finds_filters_column_lists_and_generated_keys_that_do_not_fit() -> Result<()> {
    let (server, client, _) = database(
        "create table filtered (id int primary key, n int); create table listed (id int primary key, n int);
        create table generated (n int, id int generated always as (n + 1) stored primary key);
        create table people (id int primary key, secret text); create table staff (primary key (id)) inherits (people);
        create publication pillion_tables for table generated, people; create publication inserts with (publish = 'insert')",
    )
    .await?;
    assert_says(&config(&server, "generated"), Check::Tables, Verdict::Failed, "is not in the stream").await;
    let masked = with(config(&server, "people"), &[("column.mask.with.3.chars", "public.people.secret")]);
    assert_says(&masked, Check::Columns, Verdict::Warning, "public.staff inherits column secret").await;
    let masked = with(masked, &[("table.exclude.list", "public.staff")]);
    assert_says(&masked, Check::Columns, Verdict::Passed, "fit").await;
    assert_says(&masked, Check::Publication, Verdict::Warning, "also lists generated, staff").await;
    let misspelled = with(config(&server, "people"), &[("column.mask.with.3.chars", "public.people.secrte")]);
    assert_says(&misspelled, Check::Columns, Verdict::Failed, "secrte").await;
    let outbox = with(config(&server, "people"), &[("publication.name", "inserts")]);
    assert_says(&outbox, Check::Publication, Verdict::Failed, "does not publish updates, deletes").await;
    assert_says(&config(&server, r"pg_catalog\..*"), Check::Tables, Verdict::Failed, "selects no table").await;
    if server_version(&client).await? >= 15 {
        client.batch_execute("alter publication pillion_tables add table filtered where (n > 0), listed (n)").await?;
        assert_says(&config(&server, "filtered"), Check::Tables, Verdict::Failed, "column n of the publication's row")
            .await;
        assert_says(&config(&server, "listed"), Check::Tables, Verdict::Failed, "lacks a column of its replica").await;
    }
    Ok(())
}

#[tokio::test]
async fn new_tables_are_published_while_running_and_an_unsuitable_one_does_not_stop_the_others() -> Result<()> {
    let (server, client, recorder) = database(
        "create schema private; create table private.a (id int primary key); create table a (id int primary key);
        create table skipped (id int)",
    )
    .await?;
    let lists = [("schema.exclude.list", "private"), ("table.exclude.list", r".*\.skipped")];
    let running = start(with(config(&server, ".*"), &lists), &recorder);
    running.until_streaming().await;
    // The insert makes the connector look at the catalogs before its next periodic check.
    client
        .batch_execute("create table keyless (id int); create table b (id int primary key); insert into a values (1)")
        .await?;
    until_true(&client, "select count(*) = 2 from pg_publication_rel").await?;
    client.batch_execute("insert into b values (2); delete from keyless").await?;
    assert_inserts(&recorder, &["public.a:1", "public.b:2"]).await;
    assert_eq!(published(&client).await?, ["a", "b"]);
    Ok(running.stop().await?)
}

#[tokio::test]
async fn renamed_swapped_and_dropped_tables_keep_their_changes() -> Result<()> {
    let (server, client, recorder) =
        database("create table a (id int primary key); create table b (id int primary key); create schema other")
            .await?;
    let running = start(config(&server, "a,b"), &recorder);
    running.until_streaming().await;
    client
        .batch_execute("insert into a values (1); alter table a set schema other; insert into other.a values (2)")
        .await?;
    assert_inserts(&recorder, &["public.a:1", "public.a:2"]).await;
    client.batch_execute("create table a (id int primary key); alter publication pillion_tables add table a").await?;
    client.batch_execute("alter table other.a add column n int; insert into other.a values (9)").await?;
    client.batch_execute("insert into b values (3); drop table b; insert into a values (4)").await?;
    assert_inserts(&recorder, &["public.a:1", "public.a:2", "public.b:3", "public.a:4"]).await;
    running.stop().await?;

    client
        .batch_execute(
            "drop table other.a; insert into a values (5); alter table a rename to c; insert into c values (6)",
        )
        .await?;
    let recorder = Recorder::that_has(recorder.progress());
    let running = start(with(config(&server, "c"), &[("table.exclude.list", "other.a,public.b")]), &recorder);
    assert_inserts(&recorder, &["public.c:5", "public.c:6"]).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_publication_of_all_tables_is_taken_over_unchanged_and_a_dropped_partition_gets_its_own_topic() -> Result<()>
{
    let partitions = [1, 2, 3].map(|id| format!("create table orders_{id} partition of orders for values in ({id});"));
    let (server, client, recorder) = database(&format!(
        "create table orders (id int primary key) partition by list (id); {} create table other (n int);
        create publication pillion_tables for all tables",
        partitions.concat()
    ))
    .await?;
    let definition = "select xmin::text || coalesce(obj_description(oid, 'pg_publication'), '') from pg_publication";
    let before: String = client.query_one(definition, &[]).await?.get(0);
    init(&config(&server, "orders")).await?;
    client.batch_execute("insert into other values (0); insert into orders values (1), (2), (3)").await?;
    client.batch_execute("alter table orders detach partition orders_2; drop table orders_3").await?;
    client
        .batch_execute("create table orders_4 partition of orders for values in (4); insert into orders values (4)")
        .await?;
    let running = start(config(&server, r"public\.(orders|orders_2|orders_3)"), &recorder);
    assert_inserts(&recorder, &["public.orders:1", "public.orders_2:2", "public.orders_3:3", "public.orders:4"]).await;
    assert_eq!(client.query_one(definition, &[]).await?.get::<_, String>(0), before);
    Ok(running.stop().await?)
}

const ORDERS: &str = "create table orders (id int primary key, note text) partition by hash (id);
    create table orders_0 partition of orders for values with (modulus 1, remainder 0);
    create publication pillion_tables for all tables";

#[tokio::test]
async fn a_dropped_staging_table_gets_its_own_topic_unless_that_would_bypass_a_mask() -> Result<()> {
    let (server, client, recorder) = database(ORDERS).await?;
    let staging = "create table orders_stage (like orders including all); insert into orders_stage values (1);
        insert into orders table orders_stage; delete from orders_stage; drop table orders_stage";
    let config = config(&server, r"public\..*");
    init(&config).await?;
    client.batch_execute(staging).await?;
    let running = start(config.clone(), &recorder);
    client.batch_execute("insert into orders values (2)").await?;
    assert_inserts(&recorder, &["public.orders_stage:1", "public.orders:1", "public.orders:2"]).await;
    assert_eq!(recorder.events().iter().filter(|event| event.topic.ends_with(".orders")).count(), 2);
    running.stop().await?;

    client.batch_execute(&format!("delete from orders; {staging}")).await?;
    let recorder = Recorder::that_has(recorder.progress());
    let running = start(with(config, &[("column.mask.with.3.chars", "public.orders.note")]), &recorder);
    assert_inserts(&recorder, &["public.orders:1"]).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn dropped_tables_that_the_list_does_not_select_are_ignored() -> Result<()> {
    let (server, client, recorder) = database(ORDERS).await?;
    let running = start(config(&server, "orders"), &recorder);
    running.until_streaming().await;
    for columns in [
        "id int",
        "id int primary key",
        "like orders",
        "like orders including all",
        "like orders including all, extra int",
    ] {
        let scratch = format!("create table scratch ({columns}); insert into scratch values (9); drop table scratch");
        client.batch_execute(&scratch).await?;
    }
    client.batch_execute("insert into orders values (1)").await?;
    assert_inserts(&recorder, &["public.orders:1"]).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn only_the_user_publishes_a_table_whose_new_partitions_would_have_no_identity() -> Result<()> {
    let (server, client, recorder) = database("select").await?;
    // The first statement creates the publication, and the second extends it.
    for (table, key) in [("keyless", ""), ("deferred", "primary key deferrable")] {
        client
            .batch_execute(&format!(
                "create table {table} (id int {key}) partition by list (id);
                create table {table}_1 partition of {table} for values in (1);
                alter table {table} replica identity full; alter table {table}_1 replica identity full"
            ))
            .await?;
        let said = halt(config(&server, table), &recorder).await?;
        assert!(said.contains("Add a primary key"), "{said}");
        assert_eq!(crate::set_up_capture(&config(&server, table), &Setup::default()).await?.len(), 1);
        assert!(!published(&client).await?.contains(&table.to_owned()));
        client.batch_execute(said.split('`').nth(1).unwrap()).await?;
        assert_says(&config(&server, table), Check::Tables, Verdict::Warning, "a new partition has no replica").await;
    }
    let running = start(config(&server, "keyless,deferred"), &recorder);
    running.until_streaming().await;
    client.batch_execute("insert into keyless values (1)").await?;
    assert_inserts(&recorder, &["public.keyless:1"]).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn a_change_from_before_a_new_key_has_its_earlier_key_or_follows_on_error() -> Result<()> {
    let (server, client, recorder) = database("select").await?;
    let (rename, add) = ("rename id to number", "add column number serial primary key");
    let cases = [
        ("renamed", "id int primary key, secret text", rename, r#"renamed {"id":1}"#),
        ("chosen", "id int, secret text", rename, r#"chosen {"id":1}"#),
        ("keyless", "id int", add, "keyless "),
        ("indexed", "id int unique", add, r#"indexed {"id":1}"#),
        ("replaced", "id int primary key", &format!("drop column id, {add}"), "dead-letter "),
    ];
    for (table, columns, ..) in cases {
        client
            .batch_execute(&format!("create table {table} ({columns}); alter table {table} replica identity full"))
            .await?;
    }
    let options = [("message.key.columns", "public.chosen:(id|number)"), ("column.mask.with.3.chars", ".*secret")];
    let config = || with(config(&server, r"public\..*"), &options);
    init(&config()).await?;
    for (table, _, change, _) in cases {
        client.batch_execute(&format!("insert into {table} values (1); alter table {table} {change}")).await?;
    }
    let running = start(with(config(), &[("on.error", "dead-letter")]), &recorder);
    until("the dead letter", || recorder.events().len() >= cases.len()).await;
    for (event, (.., expected)) in recorder.events().iter().zip(cases) {
        let key = String::from_utf8_lossy(event.key.as_deref().unwrap_or_default());
        assert_eq!(format!("{} {key}", event.topic.rsplit('.').next().unwrap()), expected);
    }
    Ok(running.stop().await?)
}

#[tokio::test]
async fn auto_init_does_not_extend_another_programs_publication() -> Result<()> {
    let (server, client, recorder) =
        database("create table a (id int primary key); create table b (like a including all); create publication pillion_tables for table a").await?;
    let said = halt(config(&server, "a,b"), &recorder).await?;
    assert!(said.contains("public.b is not in publication"), "{said}");
    assert_eq!(published(&client).await?, ["a"]);
    init(&config(&server, "a,b")).await?;
    assert_eq!(published(&client).await?, ["a", "b"]);
    Ok(())
}

#[tokio::test]
async fn a_running_connector_stops_when_an_operation_leaves_the_publication() -> Result<()> {
    let (server, client, recorder) = database("create table a (id int primary key)").await?;
    let running = start(config(&server, "a"), &recorder);
    running.until_streaming().await;
    client.batch_execute("alter publication pillion_tables set (publish = 'insert, update')").await?;
    let said = running.halted().await?;
    assert!(said.contains("does not publish deletes"), "{said}");
    Ok(())
}

#[tokio::test]
async fn generated_columns_are_published_where_postgres_sends_them_and_otherwise_reported() -> Result<()> {
    for version in [15, 18] {
        let (server, recorder) = (Server::start_version(version, &[]).await?, Recorder::default());
        let client = server.connect().await?;
        client
            .batch_execute(
                "create table a (id int primary key, gross int generated always as (id * 2) stored);
                insert into a values (1); create publication other for table a",
            )
            .await?;
        let own = with(config(&server, "a"), &[("snapshot.mode", "initial")]);
        let running = start(own.clone(), &recorder);
        until("the snapshot", || !recorder.events().is_empty()).await;
        client.batch_execute("insert into a values (2)").await?;
        assert_inserts(&recorder, &["public.a:2"]).await;
        running.stop().await?;
        let value =
            |event: &pillion_cdc::router::OutboxEvent| serde_json::from_slice::<Value>(event.value.as_ref().unwrap());
        let gross: Vec<_> =
            recorder.events().iter().map(|event| value(event).unwrap()["after"]["gross"].as_i64()).collect();
        assert_eq!(gross, [2, 4].map(|gross| (version == 18).then_some(gross)));
        let verdict = if version == 18 { Verdict::Passed } else { Verdict::Warning };
        assert_says(&own, Check::Columns, verdict, if version == 18 { "fit" } else { "(gross)" }).await;
        let other = with(own, &[("publication.name", "other")]);
        init(&other).await?;
        assert_says(&other, Check::Columns, Verdict::Warning, "(gross)").await;
    }
    Ok(())
}

#[tokio::test]
async fn a_limited_role_is_told_what_it_lacks_and_streams_past_a_locked_table() -> Result<()> {
    let (server, client, recorder) = database(
        "create table a (id int primary key); create table locked (id int primary key, n int default 1);
        create role relay login replication",
    )
    .await?;
    let mut limited = config(&server, "a,locked");
    limited.postgres = server.url().replace("postgres@", "relay@").parse()?;
    let said = halt(limited.clone(), &recorder).await?;
    assert!(said.contains("GRANT CREATE ON DATABASE") && said.contains("does not own"), "{said}");
    let reading = with(limited.clone(), &[("snapshot.mode", "initial")]);
    assert_says(&reading, Check::Tables, Verdict::Failed, r#"GRANT SELECT ON "public"."a" TO "relay""#).await;

    let setup = Setup { role: Some("relay".to_owned()), ..Setup::default() };
    for statement in
        setup::inspect(&config(&server, "a,locked"), &setup).await?.steps.into_iter().flat_map(|step| step.statements)
    {
        client.batch_execute(&statement).await?;
    }
    assert_says(&reading, Check::Tables, Verdict::Passed, "public.a, public.locked published").await;
    client.batch_execute("alter table a enable row level security").await?;
    assert_says(&reading, Check::Tables, Verdict::Failed, "BYPASSRLS").await;

    let locker = server.connect().await?;
    locker.batch_execute("begin; lock table locked").await?;
    assert_eq!(health::health(&limited).await?.tables.len(), 2);
    let running = start(limited, &recorder);
    client.batch_execute("insert into a values (1)").await?;
    assert_inserts(&recorder, &["public.a:1"]).await;
    Ok(running.stop().await?)
}

#[tokio::test]
async fn the_outbox_commands_refuse_captured_tables() -> Result<()> {
    let (server, client, _) = database("select").await?;
    let (outbox, tables) = (crate::config(&server), config(&server, r"public\..*"));
    crate::init(&outbox).await?;
    init(&tables).await?;
    crate::insert(&client, "outbox", 1).await?;
    let options = PruneOptions { older_than: Default::default(), batch: 1, wait: Default::default(), dry_run: false };
    for error in [
        anyhow::Error::from(prune::prune(&tables, &options).await.unwrap_err()),
        audit::audit(&tables, &AuditOptions::default(), &|_, _, _| {}).await.unwrap_err().into(),
        republish::plan(&tables, &RepublishFrom::Lsn(Default::default())).await.unwrap_err().into(),
    ] {
        assert!(format!("{error:#}").contains("capture=tables"), "{error:#}");
    }
    assert_eq!(outbox_only::captured_outboxes(&outbox, &tables).await?, outbox.tables);
    let excluding = with(tables, &[("table.exclude.list", "public.outbox")]);
    assert_eq!(outbox_only::captured_outboxes(&outbox, &excluding).await?, []);
    Ok(())
}

#[tokio::test]
async fn no_pattern_selects_the_table_of_a_replica_set() -> Result<()> {
    let (server, client, recorder) = database(
        "create table orders (id int primary key); create table pillion_replica_sets (id int primary key);
        create publication pillion_tables for all tables",
    )
    .await?;
    let running = start(config(&server, "public.*"), &recorder);
    running.until_streaming().await;
    client.batch_execute("insert into pillion_replica_sets values (1); insert into orders values (2)").await?;
    assert_inserts(&recorder, &["public.orders:2"]).await;
    Ok(running.stop().await?)
}
