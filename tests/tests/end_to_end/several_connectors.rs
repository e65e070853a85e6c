//! Several connectors in one process: two databases, two schemas of one of them, each with a slot of its own.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{Pillion, http, logged_address, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::cluster::{Cluster, Kind};
use tokio_postgres::Client;

use super::consumed::{Consumed, group_member, read_to_end, read_until};

fn url(postgres: &Server, database: &str) -> String {
    postgres.url().trim_end_matches("postgres").to_owned() + database
}

/// A configuration file with three connectors; `stock` is in the same database as `orders`.
fn configuration(postgres: &Server, broker: &str) -> String {
    let shop = url(postgres, "postgres");
    let bank = url(postgres, "bank");
    format!(
        "bootstrap.servers = \"{broker}\"\nauto.init = true\n
         [connector.orders]\npostgres.url = \"{shop}\"\ntable.include.list = \"orders.outbox\"\n
         [connector.stock]\npostgres.url = \"{shop}\"\ntable.include.list = \"stock.outbox\"\n
         [connector.payments]\npostgres.url = \"{bank}\"\n"
    )
}

async fn slots(client: &Client) -> Result<BTreeSet<String>> {
    let rows =
        client.query("SELECT slot_name::text FROM pg_replication_slots WHERE active AND NOT temporary", &[]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

async fn insert(client: &Client, table: &str, aggregate: &str) -> Result<()> {
    Rows::of(aggregate).table(table).key(table).insert(client).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_process_relays_the_outboxes_of_two_databases_and_two_schemas_with_a_slot_each() -> Result<()> {
    let postgres = Server::start().await?;
    let shop = postgres.connect().await?;
    shop.batch_execute("CREATE DATABASE bank").await?;
    let bank = postgres.connect_to("bank").await?;
    let broker = Cluster::start(&Kind::first()?).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), configuration(&postgres, &broker.address()))?;
    let mut connectors = Pillion::new("cdc --set ui.listen=127.0.0.1:0 --config").arg(file.path()).halting().spawn()?;
    let expected: BTreeSet<String> = ["pillion_orders", "pillion_payments", "pillion_stock"].map(str::to_owned).into();
    wait_for("three slots in use", || async { Ok((slots(&shop).await? == expected).then_some(())) })
        .await
        .with_context(|| connectors.log())?;

    insert(&shop, "orders.outbox", "order").await?;
    insert(&shop, "stock.outbox", "stock").await?;
    insert(&bank, "public.outbox", "payment").await?;
    let topics = ["outbox.event.order", "outbox.event.stock", "outbox.event.payment"];
    let reader = group_member(&broker.address(), "reader", &topics)?;
    // Each place of the log once: a topic that appears later rebalances the group, which then reads from the beginning.
    let places = |records: &[Consumed]| -> BTreeSet<(String, i32, i64, Option<String>)> {
        let place = |one: &Consumed| (one.topic.clone(), one.partition, one.offset, one.key.clone());
        records.iter().map(place).collect()
    };
    let enough = |records: &[Consumed]| places(records).len() >= 3;
    let records = read_until(&reader, enough).await.with_context(|| connectors.log())?;
    let seen = places(&records);
    let seen: Vec<_> = seen.iter().map(|(topic, _, _, key)| (topic.as_str(), key.as_deref())).collect();
    assert_eq!(
        seen,
        [
            ("outbox.event.order", Some("orders.outbox")),
            ("outbox.event.payment", Some("public.outbox")),
            ("outbox.event.stock", Some("stock.outbox")),
        ]
    );

    // One that cannot go on ends the process, is named, and the others leave in order.
    bank.batch_execute("ALTER TABLE outbox RENAME COLUMN aggregateid TO something").await?;
    bank.batch_execute(
        "INSERT INTO outbox (id, aggregatetype, something, type) VALUES (gen_random_uuid(), 'a', 'b', 'c')",
    )
    .await?;
    let status = connectors.ended().await?;
    assert_eq!(status.code(), Some(1), "{}", connectors.log());
    let log = connectors.log();
    assert!(log.contains("pillion: connector payments: "), "{log}");
    assert!(log.contains("connector{name=\\\"orders\\\"}") || log.contains("connector{name=\"orders\"}"), "{log}");
    let restart = Pillion::new("cdc --connector payments --set ui.listen=none --config").arg(file.path());
    assert!(restart.fail().await?.contains("no column `aggregateid`"), "a restart does not drop the keys either");
    wait_for("the slots to be free", || async { Ok(slots(&shop).await?.is_empty().then_some(())) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emitted_message_is_published_once_by_the_connectors_of_its_database() -> Result<()> {
    let postgres = Server::start().await?;
    let shop = postgres.connect().await?;
    shop.batch_execute("CREATE DATABASE bank").await?;
    let broker = Cluster::start(&Kind::first()?).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), configuration(&postgres, &broker.address()))?;
    let command = Pillion::new("cdc").set(["ui.listen=127.0.0.1:0", "topic.creation.default.partitions=1"]);
    let mut connectors = command.set(["message.prefix=outbox"]).arg("--config").arg(file.path()).spawn()?;
    until_streaming(&shop, 3).await?;

    let message = r#"{"id": "1", "aggregatetype": "shop", "aggregateid": "message", "type": "Made", "payload": {}}"#;
    shop.execute("SELECT pg_logical_emit_message(true, 'outbox', $1::text)", &[&message]).await?;
    // A connector that has published its row has passed the message.
    insert(&shop, "orders.outbox", "shop").await?;
    insert(&shop, "stock.outbox", "shop").await?;
    let reader = group_member(&broker.address(), "reader", &["outbox.event.shop"])?;
    let has = |records: &[Consumed], key| records.iter().any(|record| record.key.as_deref() == Some(key));
    read_until(&reader, |records| has(records, "orders.outbox") && has(records, "stock.outbox")).await?;

    let records = read_to_end(&broker.address(), "outbox.event.shop", 1).await?;
    assert_eq!(records.iter().filter(|record| record.key.as_deref() == Some("message")).count(), 1, "{records:?}");
    connectors.log_with("The connector orders publishes them; message.prefix=none applies to stock").await?;
    connectors.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_belongs_to_the_connector_that_wrote_it() -> Result<()> {
    let (postgres, broker) = (Server::start().await?, Cluster::start(&Kind::first()?).await?);
    let (shop, file) = (postgres.connect().await?, tempfile::NamedTempFile::new()?);
    shop.batch_execute("CREATE DATABASE bank").await?;
    std::fs::write(file.path(), configuration(&postgres, &broker.address()))?;
    let cli = |line| {
        Pillion::new(line).set(["ui.listen=127.0.0.1:0", "on.error=dead-letter"]).arg("--config").arg(file.path())
    };
    let connectors = cli("cdc").spawn()?;
    let console = logged_address(&connectors, "console on ").await?;
    until_streaming(&shop, 3).await?;
    insert(&shop, "stock.outbox", "bad name").await?;
    let letter = wait_for("the letter", || async { Ok(cli("dead-letter list -J").json().await.ok()) }).await?;

    for (name, count) in [("stock", 1), ("orders", 0)] {
        assert_eq!(cli("dead-letter list -J").args(["--connector", name]).succeed().await?.lines().count(), count);
        let status = &cli("outbox status -J").args(["--connector", name]).json().await?[0];
        let listed = http::get(&console, &format!("/api/dead-letters?connector={name}")).await?.body;
        for number in [&status["deadLetters"], &status["openDeadLetters"], &listed["total"], &listed["open"]] {
            assert_eq!(number, count, "{name}");
        }
        assert_eq!(listed["others"], 1 - count);
        assert_eq!(listed["othersOpen"], 1 - count);
    }
    let place = format!("{}:{}", letter["partition"], letter["offset"]);
    cli("dead-letter replay -c aggregatetype=stock").arg(place).succeed().await?;
    let listed = http::get(&console, "/api/dead-letters?connector=orders").await?.body;
    assert_eq!([&listed["others"], &listed["othersOpen"]], [1, 0]);
    shop.query_one("SELECT FROM stock.outbox WHERE aggregatetype = 'stock'", &[]).await?;
    Ok(())
}
