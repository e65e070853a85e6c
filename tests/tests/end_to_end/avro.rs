//! Table capture in Avro, through a schema registry.

mod registry;

use anyhow::{Context, Result};
use pillion_test_kit::{PATIENCE, Pillion, Program, Running};
use pillion_test_postgres::{HeldPort, Server};
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::{Value, json};
use tokio_postgres::Client;

use self::registry::{Registry, USER_INFO};

const TOPIC: &str = "pillion.public.items";
const KEYS: &str = "pillion.public.items-key";
const VALUES: &str = "pillion.public.items-value";

/// A database with the table `items` and one row, a broker, a registry and a consumer.
struct Scene {
    postgres: Server,
    client: Client,
    broker: Running,
    registry: Registry,
    consumer: StreamConsumer,
}

impl Scene {
    async fn start(columns: &str) -> Result<Scene> {
        let (postgres, broker) = (Server::start().await?, Pillion::server("broker").start().await?);
        let client = postgres.connect().await?;
        let table = format!("CREATE TABLE items (id int PRIMARY KEY, {columns}); INSERT INTO items VALUES (1)");
        client.batch_execute(&table).await?;
        broker.cli("topic create -p 1").arg(TOPIC).succeed().await?;
        let consumer: StreamConsumer = ClientConfig::new()
            .set("bootstrap.servers", broker.address())
            .set("group.id", "avro")
            .set("enable.auto.commit", "false")
            .set("isolation.level", "read_committed")
            .create()?;
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(TOPIC, 0, Offset::Beginning)?;
        consumer.assign(&assignment)?;
        Ok(Scene { postgres, client, broker, registry: Registry::start().await?, consumer })
    }

    /// Starts a connector. `settings` take precedence over those of the scene.
    fn capture(&self, settings: &[(&str, &str)]) -> Result<Program> {
        self.configured(
            Pillion::connector(&self.postgres.url(), self.broker.address()).halting().arg("--auto-init"),
            settings,
        )
        .spawn()
    }

    fn configured(&self, command: Pillion, settings: &[(&str, &str)]) -> Pillion {
        let defaults = [
            ("key.format", "avro"),
            ("value.format", "avro"),
            ("schema.registry.url", &self.registry.url),
            ("schema.registry.ssl.ca.location", self.registry.certificate.path().to_str().unwrap()),
            ("basic.auth.user.info", USER_INFO),
        ];
        let settings = defaults.iter().chain(settings).map(|(key, value)| format!("{key}={value}"));
        command.args(["--table=public.items", "--capture=tables"]).set(settings)
    }

    /// The next record's decoded key and value.
    async fn next(&self, capture: &Program) -> Result<(Value, Value)> {
        let record = tokio::time::timeout(PATIENCE, self.consumer.recv()).await.with_context(|| capture.log())??;
        let value = record.payload().map_or(Value::Null, |bytes| self.registry.decode(VALUES, bytes));
        Ok((self.registry.decode(KEYS, record.key().context("no key")?), value))
    }

    /// The next record's operation and new row.
    async fn next_change(&self, capture: &Program) -> Result<Value> {
        let (_, value) = self.next(capture).await?;
        Ok(json!([value["op"], value["after"]]))
    }
}

/// Waits for the connector to fail, and returns its log.
async fn failure(mut capture: Program) -> Result<String> {
    assert!(!capture.ended().await?.success(), "{}", capture.log());
    Ok(capture.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_published_in_avro_and_a_new_column_registers_a_new_version() -> Result<()> {
    let columns = r#""unit price" numeric(6, 2), name text DEFAULT 'none', tags text[], weight float8, day date"#;
    let scene = Scene::start(columns).await?;
    let closed = HeldPort::any()?;
    let servers = format!("http://{},{}", closed.address(), scene.registry.url);
    let capture = scene.capture(&[("schema.registry.url", &servers)])?;
    let mut row = json!({ "id": 1, "unit_price": null, "name": "none", "tags": null, "weight": null, "day": null });
    assert_eq!(scene.next_change(&capture).await?, json!(["r", row]));

    let changes = "INSERT INTO items VALUES (2, 2.56, NULL, '{né,NULL}', 0.5, '1970-01-03');
                   ALTER TABLE items ADD is_sold boolean;
                   UPDATE items SET is_sold = true WHERE id = 1;
                   DELETE FROM items WHERE id = 2";
    scene.client.batch_execute(changes).await?;
    let (key, value) = scene.next(&capture).await?;
    let inserted =
        json!({ "id": 2, "unit_price": [1, 0], "name": null, "tags": ["né", null], "weight": 0.5, "day": 2 });
    assert_eq!((key, &value["after"]), (json!({ "id": 2 }), &inserted));
    assert_eq!([&value["source"]["table"], &value["source"]["snapshot"]], ["items", "false"]);
    row["is_sold"] = json!(true);
    assert_eq!(scene.next_change(&capture).await?, json!(["u", row]));
    let (_, value) = scene.next(&capture).await?;
    assert_eq!(json!([value["op"], value["before"]["id"], value["after"]]), json!(["d", 2, null]));
    assert_eq!(scene.next(&capture).await?, (json!({ "id": 2 }), Value::Null));
    // The audit does not register the schema that no record has yet.
    scene.client.batch_execute("ALTER TABLE items ADD note text").await?;
    let audit = scene.configured(scene.broker.cli("cdc audit --postgres").arg(scene.postgres.url()), &[]);
    assert!(audit.output().await?.1.contains("1 unverifiable"));
    assert_eq!([KEYS, VALUES].map(|subject| scene.registry.state().subjects[subject].len()), [1, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unavailable_registry_is_waited_for_and_an_incompatible_schema_leaves_its_table_out() -> Result<()> {
    let scene = Scene::start("size int").await?;
    let capture = scene.capture(&[])?;
    assert_eq!(scene.next_change(&capture).await?, json!(["r", { "id": 1, "size": null }]));

    scene.registry.state().outage = Some(503);
    let changes = "INSERT INTO items VALUES (2, 20); ALTER TABLE items ADD note text; INSERT INTO items VALUES (3, 30)";
    scene.client.batch_execute(changes).await?;
    capture.log_with("is unavailable: Error in the backend data store (HTTP 503)").await?;
    scene.registry.state().outage = None;
    assert_eq!(scene.next_change(&capture).await?, json!(["c", { "id": 2, "size": 20 }]));
    assert_eq!(scene.next_change(&capture).await?, json!(["c", { "id": 3, "size": 30, "note": null }]));

    scene.client.batch_execute("ALTER TABLE items ALTER size TYPE text; INSERT INTO items VALUES (4, 'large')").await?;
    capture.log_with("the table is left out").await?;
    let log = capture.log();
    assert!(
        log.contains(&format!("incompatible with subject {VALUES}")) && log.contains("compatibility level"),
        "{log}"
    );
    scene.registry.state().accepts_any_schema = true;
    for (id, size) in [(1, None), (2, Some("20")), (3, Some("30")), (4, Some("large"))] {
        assert_eq!(scene.next_change(&capture).await?, json!(["r", { "id": id, "size": size, "note": null }]));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_stops_the_connector_with_its_fix_and_without_the_password() -> Result<()> {
    let scene = Scene::start("size int").await?;
    let wrong_path = format!("{}/api", scene.registry.url);
    for (setting, fix) in [
        // A missing schema refuses only the first start; later it leaves the table out.
        (("auto.register.schemas", "false"), r#"register this schema: {"type":"record""#),
        (("basic.auth.user.info", "capture:wrong-sesame"), "Check basic.auth.user.info"),
        (("schema.registry.url", wrong_path.as_str()), "Check that schema.registry.url is the base URL"),
    ] {
        let log = failure(scene.capture(&[setting])?).await?;
        assert!(log.contains(fix) && !log.contains("sesame"), "{log}");
    }
    assert!(scene.registry.state().subjects.is_empty());

    let mut capture = scene.capture(&[])?;
    assert_eq!(scene.next_change(&capture).await?, json!(["r", { "id": 1, "size": null }]));
    capture.terminate().await?;
    scene.client.batch_execute("INSERT INTO items VALUES (2, 20)").await?;
    let capture = scene.capture(&[("auto.register.schemas", "false")])?;
    assert_eq!(scene.next_change(&capture).await?, json!(["c", { "id": 2, "size": 20 }]));
    Ok(())
}
