//! Pillion takes over slots in which changes wait, or which another client still reads.

use pillion_test_kit::{Program, tool};
use tempfile::TempDir;

use super::*;

/// Returns a server as Debezium leaves it, with one waiting change for each connector, and the setting with their offset.
async fn left_by_debezium(version: u32) -> Result<(Server, String)> {
    let server = Server::start_version(version, &[]).await?;
    let client = server.connect().await?;
    let others = "CREATE TABLE products (id int PRIMARY KEY); CREATE PUBLICATION dbz_publication FOR ALL TABLES";
    client.batch_execute(&format!("{TABLE} {others}")).await?;
    let offset: String = client.query_one("SELECT pg_current_wal_lsn()::text", &[]).await?.get(0);
    for slot in ["debezium", "products"] {
        client.execute("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", &[&slot]).await?;
    }
    client.batch_execute(&(event("1") + "INSERT INTO products VALUES (1)")).await?;
    Ok((server, format!("slot.start.lsn={offset}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_younger_publication_is_refused_and_the_shared_one_delivers_the_waiting_changes() -> Result<()> {
    for version in [15, 18] {
        let files = tempfile::tempdir()?;
        let (server, offset) = left_by_debezium(version).await?;
        let client = server.connect().await?;
        let renamed = format!("{offset} publication.name=younger");
        let outbox = write_outbox(&files, "orders", &server, &renamed)?;
        let products = write_products(&files, &server, &renamed)?;
        for (command, file) in
            [("outbox init", &outbox), ("setup", &outbox), ("cdc init", &products), ("setup", &products)]
        {
            let refusal = Pillion::new(command).args(["--apply", "--config", file]).fail().await?;
            assert!(refusal.contains("the tables are in dbz_publication"), "{command}: {refusal}");
        }
        let printed = Pillion::new("outbox init --only migration --config").arg(&outbox).succeed().await?;
        assert!(client.batch_execute(&printed).await.is_err());

        client.batch_execute("CREATE PUBLICATION younger FOR ALL TABLES").await?;
        let mut running = run(files.path()).set(["on.failure=pause"]).start().await?;
        let have_both_failed = || async {
            let log = running.long_log();
            let failures = log.lines().filter(|line| line.contains("set it back") && line.contains("has failed"));
            Ok((failures.count() >= 2).then_some(()))
        };
        wait_for("both connectors to fail", have_both_failed).await.with_context(|| running.log())?;
        running.terminate().await?;

        write_outbox(&files, "orders", &server, &offset)?;
        write_products(&files, &server, &offset)?;
        running.restart().await?;
        assert_eq!(values(&running, 1).await?, ["1"]);
        assert!(read(&running, "shop.public.products", 1).await?[0].contains(r#""op":"c""#));
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_precedes_both_the_outbox_and_its_publication_works_on_postgresql_18() -> Result<()> {
    let files = tempfile::tempdir()?;
    let server = Server::start_version(18, &[]).await?;
    let client = server.connect().await?;
    client.batch_execute("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')").await?;
    client.batch_execute("CREATE TABLE migrations AS SELECT 1").await?;
    client.batch_execute(&format!("{TABLE} CREATE PUBLICATION dbz_publication FOR TABLE outbox")).await?;
    client.batch_execute(&event("1")).await?;
    let mut running = run(write_outbox(&files, "shop", &server, "")?).arg("--adopt-slot").start().await?;
    assert_eq!(values(&running, 1).await?, ["1"]);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_program_on_the_slot_is_critical_and_so_are_the_changes_that_it_took() -> Result<()> {
    let files = tempfile::tempdir()?;
    let (server, offset) = left_by_debezium(15).await?;
    let mut command = tool(server.binaries().join("pg_recvlogical"));
    command.args(["--start", "--slot=debezium", "--file=-", "--no-loop", "--dbname", &server.url()]);
    command.args(["--option=proto_version=1", "--option=publication_names=dbz_publication"]);
    let mut other = Program::start_silent("pg_recvlogical", command)?;
    until_streaming(&server.connect().await?, 1).await?;
    let file = write_outbox(&files, "shop", &server, &offset)?;
    let mut running = run(&file).start().await?;
    until_reported(&running, "slot-taken").await?;
    assert_eq!(running.get("/problemz").await?.status, 503);
    let doctor = running.cli("doctor --config").arg(&file).set([format!("ui.listen={}", running.console().await?)]);
    assert!(doctor.output().await?.1.contains("publishes nothing until that client is stopped"));
    running.terminate().await?;
    other.kill().await?;
    running.restart().await?;
    until_reported(&running, "another client may have consumed the changes").await?;
    assert!(!running.get("/api/overview").await?.text.contains("slot-taken"));
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_reports_a_pillion_on_its_slot_only_if_that_publishes_elsewhere() -> Result<()> {
    let files = tempfile::tempdir()?;
    let server = Server::start().await?;
    let client = server.connect().await?;
    client.batch_execute(&(TABLE.to_owned() + &event("1"))).await?;
    let file = write_outbox(&files, "shop", &server, "")?;
    let working = run(&file).start().await?;
    values(&working, 1).await?;
    let standby = run(&file).set([format!("bootstrap.servers={}", working.address())]).start().await?;
    until_reported(&standby, "is held by").await?;
    let elsewhere = run(&file).start().await?;
    wait_for("the problem", || async {
        client.batch_execute(&event("2")).await?;
        Ok(elsewhere.get("/api/overview").await?.text.contains("slot-taken").then_some(()))
    })
    .await?;
    assert_eq!(standby.get("/problemz").await?.status, 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_adds_no_table_to_the_wrong_publication() -> Result<()> {
    let files = tempfile::tempdir()?;
    let (server, offset) = left_by_debezium(18).await?;
    let client = server.connect().await?;
    client.batch_execute("CREATE PUBLICATION wrong").await?;
    let broker = Pillion::server("broker").start().await?;
    let lines = "publication.name=wrong publication.autocreate.mode=filtered";
    for file in [write_outbox(&files, "orders", &server, lines)?, write_products(&files, &server, lines)?] {
        let (_, report, _) = broker.cli("doctor --set ui.listen=none --config").arg(&file).output().await?;
        assert!(report.contains("the tables are in dbz_publication") && !report.contains("ADD TABLE"), "{report}");
        let refusal = broker.cli("cdc --set ui.listen=none --config").arg(file).set([&offset]).fail().await?;
        assert!(refusal.contains("the tables are in dbz_publication"), "{refusal}");
    }
    assert!(client.query("SELECT FROM pg_publication_rel", &[]).await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_connector_with_a_slot_adds_no_table_that_only_a_pattern_selects() -> Result<()> {
    let files = tempfile::tempdir()?;
    let server = Server::start().await?;
    let client = server.connect().await?;
    client.batch_execute("CREATE TABLE products (id int PRIMARY KEY); INSERT INTO products VALUES (1)").await?;
    let file = write_products(&files, &server, "")?;
    Pillion::new("cdc init --apply --config").arg(&file).succeed().await?;
    client.batch_execute("CREATE TABLE users (password text PRIMARY KEY)").await?;
    let mut running = run(&file).set(["table.include.list=public.*"]).start().await?;
    read(&running, "shop.public.products", 1).await?;
    assert_eq!(client.query("SELECT FROM pg_publication_rel", &[]).await?.len(), 1);
    running.terminate().await
}

/// Writes the file of an outbox connector that names its converters, as a takeover requires.
fn write_outbox(files: &TempDir, name: &str, server: &Server, lines: &str) -> Result<String> {
    let converter = "org.apache.kafka.connect.storage.StringConverter";
    super::write(files, name, server, &format!("key.converter={converter} value.converter={converter} {lines}"))
}
