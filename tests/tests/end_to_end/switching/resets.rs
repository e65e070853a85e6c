//! A development stack starts from an empty database, and its ORM recreates the tables.

use super::*;

const ORDERED: &str = "num.partitions=1";

fn native(server: &Server) -> Pillion {
    Pillion::server("run --postgres").arg(server.url()).set([ORDERED, "on.failure=pause", "ui.listen=127.0.0.1:0"])
}

/// Recreates the outbox at once, after a pause, and while pillion is stopped.
async fn assert_survives_resets(server: &Server, pillion: Pillion, table: &str) -> Result<()> {
    let client = server.connect().await?;
    client.batch_execute(table).await?;
    let mut running = pillion.start().await?;
    until_streaming(&client, 1).await?;
    client.batch_execute(&event("1")).await?;
    values(&running, 1).await?;
    for statement in ["DROP TABLE outbox CASCADE", table, &event("2"), &(event("3") + &event("4"))] {
        client.batch_execute(statement).await?;
    }
    values(&running, 4).await?;

    client.batch_execute("DROP TABLE outbox").await?;
    until_reported(&running, "waits for the service to create it").await?;
    client.batch_execute(&format!("{table} {}", event("5"))).await?;
    values(&running, 5).await?;
    client.batch_execute(&event("6")).await?;
    values(&running, 6).await?;

    running.terminate().await?;
    client.batch_execute(&event("7")).await?;
    client.batch_execute(&format!("DROP TABLE outbox; {table} {}", event("8"))).await?;
    running.restart().await?;
    values(&running, 8).await?;
    client.batch_execute(&event("9")).await?;
    assert_eq!(read(&running, "outbox.event.t", 9).await?.concat(), "123456789");
    assert_eq!(client.query("SELECT FROM outbox", &[]).await?.len(), 2);
    assert!(!running.get("/api/overview").await?.text.contains("gap-accepted"));
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filtered_publication_gets_every_row_of_a_recreated_outbox() -> Result<()> {
    let files = tempfile::tempdir()?;
    let server = Server::start().await?;
    let file = write(&files, "shop", &server, "publication.autocreate.mode=filtered")?;
    assert_survives_resets(&server, run(file).set([ORDERED]), TABLE).await
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_init_gets_every_row_of_a_recreated_outbox_whose_ids_start_again() -> Result<()> {
    let server = Server::start_version(18, &[]).await?;
    let table =
        TABLE.replace("uuid PRIMARY KEY DEFAULT gen_random_uuid()", "int PRIMARY KEY GENERATED ALWAYS AS IDENTITY");
    assert_survives_resets(&server, native(&server).arg("--auto-init"), &table).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_outbox_is_reported_if_it_is_a_copy_has_lost_rows_or_cannot_be_rewritten() -> Result<()> {
    let of_one_key = "INSERT INTO outbox (aggregateid, payload) SELECT 'k', generate_series(2, 4)";
    let referenced = "CREATE TABLE notes (id uuid REFERENCES outbox ON DELETE CASCADE)";
    for (contents, words) in [
        ("INSERT INTO outbox TABLE saved".to_owned(), "connector-failed"),
        (
            format!(
                "ALTER TABLE outbox DROP CONSTRAINT outbox_pkey; {} ALTER TABLE outbox ADD PRIMARY KEY (id)",
                event("0")
            ),
            "connector-failed",
        ),
        (format!("{of_one_key}; UPDATE outbox SET at = now() WHERE payload = '3'"), "may be out of order"),
        (event("2") + referenced, "connector-failed"),
        (event("2") + "DELETE FROM outbox", "deleted before it joined"),
    ] {
        let server = Server::start().await?;
        let client = server.connect().await?;
        client.batch_execute(TABLE).await?;
        Pillion::new("outbox init --apply --postgres").arg(server.url()).succeed().await?;
        client.batch_execute(&event("1")).await?;
        let mut running = native(&server).start().await?;
        values(&running, 1).await?;
        client
            .batch_execute(&format!("CREATE TABLE saved AS TABLE outbox; DROP TABLE outbox; {TABLE} {contents}"))
            .await?;
        until_reported(&running, words).await?;
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outbox_and_a_table_connector_set_a_new_database_up_with_one_publication() -> Result<()> {
    for mode in ["all_tables", "filtered"] {
        let files = tempfile::tempdir()?;
        let server = Server::start().await?;
        let line = format!("publication.autocreate.mode={mode}");
        write(&files, "orders", &server, &line)?;
        write_products(&files, &server, &line)?;
        let mut running = run(files.path()).set([ORDERED, "on.failure=pause"]).start().await?;
        until_reported(&running, "does not exist yet").await?;
        let client = server.connect().await?;
        let products = "CREATE TABLE products (id int PRIMARY KEY); INSERT INTO products VALUES (1)";
        client.batch_execute(&format!("{TABLE} {} {products}", event("1"))).await?;
        assert_eq!(values(&running, 1).await?, ["1"]);
        read(&running, "shop.public.products", 1).await?;
        client.batch_execute("DELETE FROM products").await?;
        assert!(read(&running, "shop.public.products", 2).await?[1].contains(r#""op":"d""#));
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_starts_before_its_database_stays_ready_while_the_outbox_is_awaited() -> Result<()> {
    let files = tempfile::tempdir()?;
    let mut server = Server::start().await?;
    server.stop().await?;
    let mut running = run(write(&files, "shop", &server, "")?).start().await?;
    running.log_with("waiting for Postgres").await?;
    server.restart().await?;
    let mark = running.data().join("pillion-empty");
    wait_for("the new slot to be accepted", || async { Ok((!mark.exists()).then_some(())) }).await?;
    assert_eq!(running.get("/readyz?part=broker").await?.status, 200);
    running.terminate().await
}
