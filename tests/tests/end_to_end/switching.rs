//! A project that used Debezium keeps its connector files, its tables and its migrations.

mod files;
mod resets;
mod takeover;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::until_streaming;
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::Server;
use tempfile::TempDir;

const TABLE: &str =
    "CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 't',
    aggregateid text, payload text, at timestamp);";

const PLAIN: [&str; 2] = ["key.converter=plain", "value.converter=plain"];

fn event(payload: &str) -> String {
    format!("INSERT INTO outbox (payload) VALUES ('{payload}');")
}

/// Writes a connector's file with further lines, which are separated by blanks.
fn write(files: &TempDir, name: &str, server: &Server, lines: &str) -> Result<String> {
    let text = format!(
        "name={name} plugin.name=pgoutput database.hostname=127.0.0.1 database.port={} database.user=postgres \
         database.dbname=postgres transforms=r transforms.r.type=io.debezium.transforms.outbox.EventRouter {lines}",
        server.port()
    );
    let path = files.path().join(format!("{name}.properties"));
    std::fs::write(&path, text.replace(' ', "\n"))?;
    Ok(path.display().to_string())
}

async fn values(running: &Running, count: usize) -> Result<Vec<String>> {
    let mut values = read(running, "outbox.event.t", count).await?;
    values.sort();
    Ok(values)
}

/// The first values of a topic, in order within each partition.
async fn read(running: &Running, topic: &str, count: usize) -> Result<Vec<String>> {
    let consume = running.cli(&format!("consume {topic} --wait --read-committed --count {count} --format %s\\n"));
    Ok(consume.succeed().await.with_context(|| running.log())?.lines().map(str::to_owned).collect())
}

/// Writes the file of a connector that captures the table `products`.
fn write_products(files: &TempDir, server: &Server, lines: &str) -> Result<String> {
    let own =
        "connector.class=PostgresConnector slot.name=products topic.prefix=shop table.include.list=public.products";
    let path = write(files, "products", server, &format!("{own} {lines}"))?;
    let text = std::fs::read_to_string(&path)?;
    std::fs::write(&path, text.replace("\ntransforms", "\n#transforms"))?;
    Ok(path)
}

async fn until_reported(running: &Running, words: &str) -> Result<()> {
    let is_reported = || async { Ok(running.get("/api/overview").await?.text.contains(words).then_some(())) };
    wait_for(words, is_reported).await.with_context(|| running.log())
}

fn run(config: impl AsRef<std::ffi::OsStr>) -> Pillion {
    Pillion::server("run").set(["ui.listen=127.0.0.1:0"]).arg("--config").arg(config)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_runs_services_that_share_a_slot_name_and_recognizes_a_restored_one() -> Result<()> {
    let (files, orders, billing) = (tempfile::tempdir()?, Server::start().await?, Server::start().await?);
    orders.connect().await?.batch_execute(&(TABLE.to_owned() + &event("1"))).await?;
    billing.connect().await?.batch_execute(&(TABLE.to_owned() + &event("2"))).await?;
    write(&files, "orders", &orders, "")?;
    let mut running = run(files.path()).set(["on.error=dead-letter"]).start().await?;
    assert_eq!(values(&running, 1).await?, ["1"]);
    running.terminate().await?;
    write(&files, "billing-outbox", &billing, "")?;
    running.restart().await?;
    assert_eq!(values(&running, 2).await?, ["1", "2"]);

    orders
        .connect()
        .await?
        .batch_execute(&format!("INSERT INTO outbox (aggregatetype) VALUES ('no topic'); {}", event("3")))
        .await?;
    values(&running, 3).await?;
    for (query, expected) in [
        ("connector=orders", r#""open":1"#),
        ("connector=billing_outbox", r#""others":1"#),
        ("topic=outbox.dead-letter", r#""connector":"orders""#),
    ] {
        let path = format!("/api/dead-letters?{query}");
        wait_for(expected, || async { Ok(running.get(&path).await?.text.contains(expected).then_some(())) }).await?;
    }

    let restored = orders.restore_dump().await?;
    let renamed = write(&files, "renamed", &restored, "")?;
    let refusal = running.cli("cdc --set ui.listen=none --config").arg(renamed).fail().await?;
    assert!(refusal.contains("it may be a clone"), "{refusal}");
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_created_later_or_again_loses_no_row_even_if_it_is_deleted_at_once() -> Result<()> {
    let (files, server) = (tempfile::tempdir()?, Server::start().await?);
    let client = server.connect().await?;
    let mut running = run(write(&files, "shop", &server, "")?).start().await?;
    until_reported(&running, "does not exist yet").await?;
    running.terminate().await?;
    client.batch_execute("CREATE TABLE without_key AS SELECT 1 AS n; UPDATE without_key SET n = 2").await?;
    client.batch_execute(&format!("{TABLE} {} DELETE FROM outbox; {}", event("1"), event("2"))).await?;
    running.restart().await?;
    assert_eq!(values(&running, 2).await?, ["1", "2"]);

    client.batch_execute("DROP TABLE outbox").await?;
    until_reported(&running, "does not exist yet").await?;
    client.batch_execute(&format!("{TABLE} {} DELETE FROM outbox", event("3"))).await?;
    assert_eq!(values(&running, 3).await?, ["1", "2", "3"]);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publication_of_named_tables_waits_for_the_migration_and_publishes_its_rows() -> Result<()> {
    for (mode, reason, publication) in [
        ("filtered", "does not exist yet", ""),
        ("disabled", "dbz_publication does not exist", "CREATE PUBLICATION dbz_publication FOR TABLE outbox"),
    ] {
        let (files, server) = (tempfile::tempdir()?, Server::start().await?);
        let file =
            write(&files, "shop", &server, &format!("snapshot.mode=no_data publication.autocreate.mode={mode}"))?;
        let mut running = run(file).start().await?;
        until_reported(&running, reason).await?;
        let client = server.connect().await?;
        client.batch_execute(&format!("{TABLE} {} {publication}", event("1"))).await?;
        assert_eq!(values(&running, 1).await?, ["1"]);
        assert!(client.query("SELECT FROM pg_publication WHERE puballtables", &[]).await?.is_empty());
        assert!(!running.get("/api/overview").await?.text.contains("gap-accepted"));
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_without_a_snapshot_is_created_only_at_the_first_start() -> Result<()> {
    let (files, server) = (tempfile::tempdir()?, Server::start().await?);
    let client = server.connect().await?;
    client.batch_execute(&(TABLE.to_owned() + &event("old"))).await?;
    let broker = Pillion::server("broker").start().await?;
    let file = write(&files, "shop", &server, "snapshot.mode=no_data")?;
    let connector = || broker.cli("cdc --set ui.listen=none --config").arg(&file);
    assert!(connector().arg("--adopt-slot").set(PLAIN).fail().await?.contains("cannot be taken over"));
    let mut first = connector().spawn()?;
    until_streaming(&client, 1).await?;
    client.batch_execute(&event("new")).await?;
    assert_eq!(values(&broker, 1).await?, ["new"]);
    first.terminate().await?;
    let mut additional = connector().set(["slot.name=additional", "snapshot=initial"]).spawn()?;
    assert_eq!(values(&broker, 3).await?, ["new", "new", "old"]);
    additional.terminate().await?;
    let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
        WHERE slot_name = 'debezium' AND NOT active";
    wait_for("the slot to be free", || async { Ok(client.query_opt(drop, &[]).await?) }).await?;
    assert!(connector().halting().fail().await?.contains("slot debezium does not exist"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn init_says_ready_only_for_a_start_that_succeeds() -> Result<()> {
    let (files, server) = (tempfile::tempdir()?, Server::start().await?);
    server.connect().await?.batch_execute(&(TABLE.to_owned() + &event("1"))).await?;
    let init = |file: &str| Pillion::new("outbox init --apply --config").arg(file);
    for (lines, words) in [
        ("transforms.r.table.field.event.key=subject", "no column `subject`"),
        ("time.precision.mode=nanoseconds transforms.r.table.fields.additional.placement=at:header", "column at of"),
        ("column.exclude.list=public.outbox.payload", "column payload of"),
    ] {
        let refusal = init(&write(&files, "shop", &server, lines)?).fail().await?;
        assert!(refusal.contains(words), "{refusal}");
    }
    let file = write(&files, "shop", &server, "time.precision.mode=connect column.exclude.list=public.outbox.at")?;
    assert!(init(&file).succeed().await?.contains("is ready"));
    let mut running = run(&file).start().await?;
    assert_eq!(values(&running, 1).await?, ["1"]);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_needs_the_converters_and_reports_a_table_without_key_or_type() -> Result<()> {
    let (files, server) = (tempfile::tempdir()?, Server::start().await?);
    let client = server.connect().await?;
    client
        .batch_execute(&(TABLE.replace("aggregateid text,", "") + "CREATE PUBLICATION dbz_publication FOR ALL TABLES"))
        .await?;
    client.batch_execute("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')").await?;
    let takeover = run(write(&files, "shop", &server, "")?).arg("--adopt-slot");
    let refusal = takeover.clone().data(files.path().join("unused")).fail().await?;
    assert!(refusal.contains("not set: key.converter, value.converter"), "{refusal}");
    let mut running = takeover.set(PLAIN).start().await?;
    let native = || running.cli("cdc --auto-init --set ui.listen=none --postgres").arg(server.url());
    assert!(native().set(["table.field.event.type=type"]).fail().await?.contains("no column `type`"));
    client.batch_execute(&event("1")).await?;
    let mut second = native().spawn()?;
    assert_eq!(values(&running, 2).await?, ["1", "1"]);
    second.terminate().await?;
    until_reported(&running, "key-missing").await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_between_two_starts_has_its_rows_published_and_deleted_ones_reported() -> Result<()> {
    let (files, server) = (tempfile::tempdir()?, Server::start().await?);
    let file = write(&files, "shop", &server, "snapshot.mode=no_data publication.autocreate.mode=filtered")?;
    let mut running = run(file).start().await?;
    until_reported(&running, "does not exist yet").await?;
    running.terminate().await?;
    server
        .connect()
        .await?
        .batch_execute(&format!("{TABLE} {} DELETE FROM outbox; {}", event("1"), event("2")))
        .await?;
    running.restart().await?;
    assert_eq!(values(&running, 1).await?, ["2"]);
    until_reported(&running, "deleted before its snapshot").await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_the_service_creates_is_awaited() -> Result<()> {
    let (files, server) = (tempfile::tempdir()?, Server::start().await?);
    let client = server.connect().await?;
    client.batch_execute(&(TABLE.to_owned() + &event("1"))).await?;
    let mut running =
        run(write(&files, "shop", &server, "snapshot.mode=no_data")?).set(["database.dbname=shop"]).start().await?;
    until_reported(&running, "create the database").await?;
    client.batch_execute("CREATE DATABASE shop TEMPLATE postgres").await?;
    assert_eq!(values(&running, 1).await?, ["1"]);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn init_prints_the_sql_of_a_connector_in_the_directory() -> Result<()> {
    let (files, server) = (tempfile::tempdir()?, Server::start().await?);
    let init = || Pillion::new("outbox init --config").arg(files.path());
    write(&files, "shop", &server, "table.include.list=public.shop_events")?;
    let sql = init().succeed().await?;
    assert!(sql.contains("dbz_publication") && !sql.contains("pillion_outbox"), "{sql}");
    assert!(init().arg("--trace-context").succeed().await?.contains("shop_events"));
    write(&files, "billing", &server, "slot.name=billing")?;
    assert!(init().fail().await?.contains("--connector: billing, shop"));
    assert_eq!(init().arg("--connector=shop").succeed().await?, sql);
    Ok(())
}
