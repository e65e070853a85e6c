//! Resynchronization and `cdc audit`: when they act, when they only report, and what they never delete.

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Program, Running, wait_for};
use pillion_test_postgres::Server;
use serde_json::{Value, json};
use tokio_postgres::Client;

const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY, name varchar(9)); INSERT INTO items SELECT n, 'a' FROM generate_series(1, 6) n";
const TOPIC: &str = "pillion.public.items";
const FRESH: &str = "the table is no longer stale";

struct Setup {
    postgres: Server,
    client: Client,
    broker: Running,
    settings: Vec<String>,
}

impl Setup {
    async fn new(sql: &str, settings: &[&str]) -> Result<Setup> {
        let (postgres, broker) = (Server::start().await?, Pillion::server("broker").start().await?);
        let client = postgres.connect().await?;
        client.batch_execute(sql).await?;
        let common = [
            "capture=tables",
            "table.include.list=public.items",
            "preset=readable",
            "topic.creation.default.partitions=3",
        ];
        Ok(Setup {
            postgres,
            client,
            broker,
            settings: common.iter().chain(settings).map(ToString::to_string).collect(),
        })
    }

    /// Starts the connector, and waits until the table's six rows are published.
    async fn start(&self) -> Result<Program> {
        let running = self.spawn()?;
        wait_for("the first snapshot", || async { Ok((self.count("r").await? >= 6).then_some(())) })
            .await
            .with_context(|| running.log())?;
        Ok(running)
    }

    /// Starts a connector that takes no snapshot, and waits for its stream.
    async fn stream(&self) -> Result<Program> {
        let running = self.spawn()?;
        let streaming = "SELECT FROM pg_stat_replication WHERE state = 'streaming'";
        wait_for("the stream", || async { Ok(self.client.query(streaming, &[]).await?.pop()) }).await?;
        Ok(running)
    }

    fn spawn(&self) -> Result<Program> {
        Pillion::connector(&self.postgres.url(), self.broker.address()).arg("--auto-init").set(&self.settings).spawn()
    }

    fn command(&self, line: &str) -> Pillion {
        let cluster = format!("bootstrap.servers={}", self.broker.address());
        Pillion::new(line).args(["--postgres", &self.postgres.url()]).set([cluster]).set(&self.settings)
    }

    /// Runs each statement in a transaction of its own.
    async fn run(&self, statements: &str) -> Result<()> {
        for statement in statements.split(';') {
            self.client.batch_execute(statement).await?;
        }
        Ok(())
    }

    /// The partition, key and value of each record.
    async fn records(&self) -> Result<Vec<(String, String, Value)>> {
        let output =
            self.broker.cli("consume --read-committed --exit-at-end --format %p|%k|%s\\n").arg(TOPIC).output().await?.1;
        let record = |line: &str| {
            let [partition, key, value] = line.splitn(3, '|').collect::<Vec<_>>()[..] else { return None };
            Some((partition.to_owned(), key.to_owned(), serde_json::from_str(value).unwrap_or_default()))
        };
        Ok(output.lines().filter_map(record).collect())
    }

    async fn count(&self, operation: &str) -> Result<usize> {
        let is_match = |value: &Value| value.get("payload").unwrap_or(value)["op"] == operation;
        Ok(self.records().await?.iter().filter(|(.., value)| is_match(value)).count())
    }
}

async fn until_logged(running: &Program, text: &str) -> Result<()> {
    wait_for(text, || async { Ok(running.log().contains(text).then_some(())) }).await.with_context(|| running.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vanished_row_gets_a_delete_with_its_key_and_partition() -> Result<()> {
    let setup = Setup::new(ITEMS, &[]).await?;
    let mut running = setup.start().await?;
    setup.client.batch_execute("TRUNCATE items; INSERT INTO items VALUES (2, 'b')").await?;
    until_logged(&running, FRESH).await?;
    setup.command("cdc audit").succeed().await?;
    let records = setup.records().await?;
    for id in [1, 3, 4, 5, 6] {
        let history: Vec<_> = records.iter().filter(|(_, key, _)| *key == format!(r#"{{"id":{id}}}"#)).collect();
        let [(read_in, _, read), (deleted_in, _, delete), (_, _, Value::Null)] = history[..] else {
            panic!("{history:?}")
        };
        assert_eq!((deleted_in, &delete["op"], &delete["before"]["id"]), (read_in, &json!("d"), &json!(id)));
        assert!(delete["source"]["lsn"].as_u64() > read["source"]["lsn"].as_u64());
    }
    assert_eq!((setup.count("r").await?, setup.count("d").await?), (6, 5));
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_truncate_becomes_deletes_wherever_a_sink_could_misread_its_record() -> Result<()> {
    let (single, expiring) = ("topic.creation.default.partitions=1", "topic.creation.default.cleanup.policy=delete");
    for settings in [&["resync.mode=report"][..], &[expiring], &[single]] {
        let setup = Setup::new(ITEMS, &[&["skipped.operations=none"], settings].concat()).await?;
        let mut running = setup.start().await?;
        setup.client.batch_execute("TRUNCATE items; INSERT INTO items VALUES (2, 'b'), (7, 'b')").await?;
        until_logged(&running, FRESH).await?;
        assert_eq!((setup.count("t").await?, setup.count("d").await?), (0, 5), "{settings:?}");
        setup.command("cdc audit").succeed().await?;
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncate_whose_deletes_would_be_incomplete_gets_no_record_in_several_partitions() -> Result<()> {
    for cause in ["snapshot.mode=no_data", "skipped.operations=d", "topic.creation.default.cleanup.policy=delete"] {
        let setup = Setup::new(ITEMS, &["skipped.operations=none", cause]).await?;
        let mut running = if cause.ends_with("no_data") { setup.stream().await? } else { setup.start().await? };
        if cause.ends_with("delete") {
            setup.broker.cli("topic records delete --before end").arg(TOPIC).succeed().await?;
        }
        setup.client.batch_execute("TRUNCATE items; INSERT INTO items VALUES (2, 'b'), (7, 'b')").await?;
        until_logged(&running, "pillion cdc resync").await?;
        wait_for("the new rows", || async { Ok((setup.count("c").await? == 2).then_some(())) }).await?;
        assert_eq!(setup.count("t").await?, 0, "{cause}");
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_topic_is_compacted_whoever_created_it_and_doctor_reports_one_that_expires() -> Result<()> {
    for (setting, policy) in
        [("client.id=default", "compact"), ("topic.creation.default.cleanup.policy=delete", "delete")]
    {
        let setup = Setup::new(ITEMS, &[setting]).await?;
        setup.broker.cli("topic create --config cleanup.policy=delete").arg(TOPIC).succeed().await?;
        let mut running = setup.start().await?;
        let description = setup.broker.cli("topic describe").arg(TOPIC).succeed().await?;
        assert!(description.contains(policy), "{description}");
        let (_, findings, _) = setup.command("doctor").output().await?;
        assert_eq!(findings.contains("cleanup.policy=compact"), policy == "delete", "{findings}");
        running.terminate().await?;
    }
    Ok(())
}

const DOCUMENTS: &str = "CREATE TABLE items (id int PRIMARY KEY, name text, body text, until timestamp DEFAULT 'infinity');
    INSERT INTO items SELECT n, 'a', (SELECT string_agg(md5(m::text), '') FROM generate_series(1, 200) m) FROM generate_series(1, 6) n";

#[tokio::test(flavor = "multi_thread")]
async fn an_update_has_its_large_values_and_the_audit_reports_a_placeholder() -> Result<()> {
    for (setting, bytes, code) in [("client.id=default", 6400, 0), ("unavailable.value.mode=placeholder", 28, 1)] {
        let setup = Setup::new(DOCUMENTS, &[setting]).await?;
        let mut running = setup.start().await?;
        setup.run("UPDATE items SET name = 'b' WHERE id = 1").await?;
        let find = || async { Ok(setup.records().await?.into_iter().find(|(.., value)| value["op"] == "u")) };
        let row = &wait_for("the update", find).await?.2["after"];
        assert_eq!((row["body"].as_str().map(str::len), &row["until"]), (Some(bytes), &json!("infinity")));
        assert_eq!(setup.command("cdc audit").output().await?.0, code, "{setting}");
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_whose_values_may_not_be_read_waits_for_a_resynchronization() -> Result<()> {
    for (denial, fix) in [
        ("REVOKE SELECT ON items FROM reader", "GRANT SELECT ON items TO reader"),
        ("ALTER TABLE items ENABLE ROW LEVEL SECURITY", "ALTER TABLE items DISABLE ROW LEVEL SECURITY"),
    ] {
        let setup = Setup::new(DOCUMENTS, &[]).await?;
        setup.command("cdc init --role reader --apply").succeed().await?;
        let url = setup.postgres.url().replace("postgres@", "reader@");
        let mut running = Pillion::connector(&url, setup.broker.address()).set(&setup.settings).spawn()?;
        wait_for("the first snapshot", || async { Ok((setup.count("r").await? == 6).then_some(())) }).await?;
        setup.run(&format!("{denial}; UPDATE items SET name = 'b' WHERE id = 1")).await?;
        until_logged(&running, "cannot be reselected").await?;

        setup.run(fix).await?;
        until_logged(&running, FRESH).await?;
        assert_eq!(setup.count("u").await?, 0);
        setup.command("cdc audit").succeed().await?;
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_if_a_compacted_topic_would_get_a_truncates_record() -> Result<()> {
    let compacted = ["skipped.operations=none", "topic.creation.default.cleanup.policy=compact"];
    for (setting, is_refused) in [
        ("snapshot.mode=initial", false),
        ("snapshot.mode=no_data", true),
        ("truncate.event.mode=every-partition", true),
    ] {
        let setup = Setup::new(ITEMS, &[&compacted[..], &[setting]].concat()).await?;
        let output = setup.command("doctor").output().await?.1;
        assert_eq!(output.contains("refuses records without a key"), is_refused, "{setting}: {output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_a_key_has_its_rows_and_its_truncate_in_one_partition() -> Result<()> {
    let table = "CREATE TABLE items (id int); ALTER TABLE items REPLICA IDENTITY FULL";
    let setup = Setup::new(table, &["skipped.operations=none"]).await?;
    let mut running = setup.stream().await?;
    for _ in 0..3 {
        setup.run("TRUNCATE items; INSERT INTO items SELECT generate_series(1, 10)").await?;
    }
    wait_for("the rows", || async { Ok((setup.count("c").await? == 30).then_some(())) }).await?;
    assert_eq!(setup.count("t").await?, 3);
    assert!(setup.records().await?.iter().all(|(partition, ..)| partition == "0"));
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_a_topic_completes_its_resynchronization() -> Result<()> {
    let mut setup = Setup::new(ITEMS, &[]).await?;
    setup.settings[1] = "table.include.list=public.(items|empty)".to_owned();
    setup.run("CREATE PUBLICATION pillion_tables FOR ALL TABLES").await?;
    let mut running = setup.start().await?;
    setup.run("CREATE TABLE empty (id int PRIMARY KEY, n int)").await?;
    until_logged(&running, r#""snapshot completed","rows":0"#).await?;
    setup.run("ALTER TABLE empty RENAME n TO m").await?;
    until_logged(&running, FRESH).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_leave_the_values_equal_cause_no_snapshot_or_warning() -> Result<()> {
    let tables = "CREATE TYPE size AS ENUM ('s');
        CREATE TABLE items (id int PRIMARY KEY, name varchar(9), size size, secret int, hidden int) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF items FOR VALUES FROM (0) TO (10); INSERT INTO items SELECT generate_series(1, 6);
        CREATE TABLE plain (id int PRIMARY KEY); INSERT INTO plain VALUES (1); ALTER TABLE plain ADD flag bool DEFAULT true";
    let mut setup = Setup::new(tables, &["column.exclude.list=public.items.(secret|hidden)"]).await?;
    setup.settings[1] += ",public.plain";
    let mut running = setup.start().await?;
    let while_running =
        "VACUUM FULL items, plain; ALTER TYPE size ADD VALUE 'm' BEFORE 's'; ALTER TABLE items ALTER name TYPE text;
        CREATE TABLE mid PARTITION OF items FOR VALUES FROM (10) TO (20); INSERT INTO items VALUES (10)";
    setup.run(while_running).await?;
    setup.command("cdc audit").succeed().await?;
    running.terminate().await?;
    let while_down = "ALTER TABLE items ADD note text, ADD other size, DROP secret; CREATE INDEX ON items (name); CLUSTER plain USING plain_pkey;
        CREATE TABLE high (LIKE items INCLUDING ALL); ALTER TABLE items ATTACH PARTITION high FOR VALUES FROM (20) TO (30); INSERT INTO items VALUES (11)";
    setup.run(while_down).await?;
    let mut restarted = setup.spawn()?;
    setup.command("cdc audit").succeed().await?;
    assert_eq!((setup.count("r").await?, setup.count("c").await?), (6, 2));
    for log in [running.log(), restarted.log()] {
        assert!(!log.contains("WARN") && !log.contains("resynchronized"), "{log}");
    }
    restarted.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reported_table_stays_stale_until_the_audit_repairs_it() -> Result<()> {
    let setup = Setup::new(ITEMS, &["resync.mode=report"]).await?;
    setup.start().await?.terminate().await?;
    setup.run("ALTER TABLE items ALTER id TYPE int USING id + 1, ALTER name TYPE varchar(9) USING CASE id WHEN 2 THEN 'b' ELSE name END").await?;
    let mut running = setup.spawn()?;
    until_logged(&running, "With resync.mode=always").await?;
    let (code, findings, _) = setup.command("cdc audit --json").output().await?;
    let findings = &serde_json::from_str::<Value>(&findings)?[0];
    let keys = ["missingKeys", "extraKeys", "differentKeys"].map(|kind| findings[kind].to_string());
    assert_eq!(keys, [7, 1, 3].map(|id| json!([json!({ "id": id }).to_string()]).to_string()));
    assert_eq!((code, &findings["equal"], setup.count("r").await?), (1, &json!(4), 6));
    let doctor = setup.command("doctor").output().await?.1;
    assert!(doctor.split_whitespace().collect::<Vec<_>>().join(" ").contains("public.items may differ"), "{doctor}");

    let repaired = setup.command("cdc audit --repair").succeed().await?;
    assert!(repaired.ends_with("public.items: 6 equal\n"), "{repaired}");
    until_logged(&running, FRESH).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_key_is_deleted_in_a_topic_with_another_source() -> Result<()> {
    let setup = Setup::new(ITEMS, &[]).await?;
    let mut running = setup.start().await?;
    // Another server with the same names, as in a sharded database.
    let shard = Server::start().await?;
    shard.connect().await?.batch_execute(&ITEMS.replace("1, 6", "11, 16")).await?;
    let mut other = Pillion::connector(&shard.url(), setup.broker.address())
        .arg("--auto-init")
        .set(&setup.settings)
        .set(["slot.name=shard"])
        .spawn()?;
    until_logged(&other, "records of another source").await?;
    setup.run("TRUNCATE items").await?;
    until_logged(&running, "records of another source").await?;
    assert_eq!((setup.count("r").await?, setup.count("d").await?), (12, 0));
    setup.command("cdc resync --dismiss").succeed().await?;
    until_logged(&running, FRESH).await?;
    other.terminate().await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_key_is_deleted_if_a_row_may_only_look_deleted() -> Result<()> {
    let cases = [
        ("schemas.enable=true", "ALTER TABLE items ALTER id TYPE bigint", "keys in an earlier encoding"),
        ("schemas.enable=false", "ALTER TABLE items ALTER id TYPE text", "keys in an earlier encoding"),
        ("schemas.enable=false", "ALTER TABLE items ALTER id TYPE numeric(9,2)", "keys in an earlier encoding"),
        (
            "schemas.enable=false",
            "ALTER TABLE items DROP CONSTRAINT items_pkey, ADD PRIMARY KEY (name, id)",
            "keys in an earlier encoding",
        ),
        ("skipped.operations=t", "TRUNCATE items", "left rows unpublished"),
        ("on.error=skip", "ALTER TABLE items ADD grid int[] DEFAULT '{{1},{2}}'", "left rows unpublished"),
        ("message.key.columns=public.items:name", "TRUNCATE items", "the record key is not unique"),
    ];
    for (setting, migration, reason) in cases {
        let setup = Setup::new(
            &format!(
                "{ITEMS}; ALTER TABLE items REPLICA IDENTITY FULL; {}",
                if migration.contains("numeric") { "ALTER TABLE items ALTER id TYPE numeric(7)" } else { "" }
            ),
            &[setting],
        )
        .await?;
        setup.start().await?.terminate().await?;
        setup.run(migration).await?;
        let mut running = setup.spawn()?;
        until_logged(&running, reason).await?;
        if setting == "skipped.operations=t" {
            setup.command("cdc audit --repair").fail().await?;
        }
        running.terminate().await?;
        assert_eq!(setup.count("d").await?, 0, "{setting}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_retention_has_removed_are_reported_and_unverifiable() -> Result<()> {
    let setup =
        Setup::new(ITEMS, &["topic.creation.default.partitions=1", "topic.creation.default.cleanup.policy=delete"])
            .await?;
    let mut running = setup.start().await?;
    setup.broker.cli("topic records delete --before 2").arg(TOPIC).succeed().await?;
    assert_eq!(setup.command("cdc audit --json").json().await?[0]["unverifiable"], 2);
    setup.run("ALTER TABLE items ADD salt float8 DEFAULT random(), ALTER id TYPE bigint").await?;
    until_logged(&running, FRESH).await?;
    setup.client.batch_execute("TRUNCATE items; INSERT INTO items VALUES (1)").await?;
    until_logged(&running, "retention has removed records").await?;
    setup.command("cdc audit").succeed().await?;
    assert_eq!(setup.count("d").await?, 5);

    setup.broker.cli("topic records delete --before end").arg(TOPIC).succeed().await?;
    assert!(setup.command("cdc audit").fail().await?.contains("no row of public.items could be compared"));
    setup.broker.cli("topic alter --set cleanup.policy=compact").arg(TOPIC).succeed().await?;
    setup.command("cdc resync").succeed().await?;
    wait_for("the fix", || async { Ok((running.log().matches(FRESH).count() == 2).then_some(())) }).await?;
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_leave_no_trace_in_the_catalog_are_noticed() -> Result<()> {
    let tables = "CREATE PUBLICATION pillion_tables FOR ALL TABLES; ALTER TABLE items ADD data bytea DEFAULT 'ab'";
    let mut setup = Setup::new(&format!("{ITEMS}; {tables}"), &["binary.handling.mode=base64"]).await?;
    setup.start().await?.terminate().await?;
    let reverted_swap = "CREATE TABLE other (LIKE items INCLUDING ALL); INSERT INTO other TABLE items; ALTER TABLE items RENAME TO aside;
        ALTER TABLE other RENAME TO items; DELETE FROM items WHERE id = 1; INSERT INTO items VALUES (7); DROP TABLE items; ALTER TABLE aside RENAME TO items";
    let migrations = [
        reverted_swap,
        "ALTER TABLE items ADD a int; UPDATE items SET a = 1; ALTER TABLE items DROP a, ADD a int",
        "ALTER TABLE items ADD b int, ADD c int; UPDATE items SET b = 1; ALTER TABLE items RENAME b TO x; ALTER TABLE items RENAME c TO b; ALTER TABLE items RENAME x TO c",
        "CREATE TYPE size AS ENUM ('s'); ALTER TABLE items ADD size size; UPDATE items SET size = 's'; ALTER TYPE size RENAME VALUE 's' TO 'small'",
    ];
    for (statements, setting) in migrations
        .map(|sql| (sql, "binary.handling.mode=base64"))
        .into_iter()
        .chain([("SELECT", "binary.handling.mode=hex")])
    {
        setup.run(statements).await?;
        setup.settings.push(setting.to_owned());
        let mut running = setup.spawn()?;
        until_logged(&running, FRESH).await?;
        setup.command("cdc audit").succeed().await?;
        running.terminate().await?;
    }
    setup.run("ALTER TABLE items REPLICA IDENTITY FULL; UPDATE items SET name = 'b'; ALTER TABLE items DROP id, ADD uid uuid PRIMARY KEY DEFAULT gen_random_uuid()").await?;
    until_logged(&setup.spawn()?, "keys in an earlier encoding").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_insert_from_before_the_first_start_gets_a_later_migration() -> Result<()> {
    let setup =
        Setup::new("CREATE TYPE size AS ENUM ('s'); CREATE TABLE items (id int PRIMARY KEY, size size)", &[]).await?;
    setup.command("cdc init --apply").succeed().await?;
    setup
        .run("INSERT INTO items SELECT generate_series(1, 6), 's'; ALTER TYPE size RENAME VALUE 's' TO 'small'")
        .await?;
    let mut running = setup.start().await?;
    assert_eq!(setup.command("cdc audit --json").json().await?[0]["equal"], 6);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_server_deletes_the_rows_that_only_its_predecessor_had() -> Result<()> {
    let mut setup = Setup::new(ITEMS, &[]).await?;
    setup.start().await?.terminate().await?;
    setup.postgres = Server::start().await?;
    setup.postgres.connect().await?.batch_execute(&ITEMS.replace("1, 6", "3, 8")).await?;
    setup.settings.push("adopt.slot=true".to_owned());
    let mut running = setup.spawn()?;
    until_logged(&running, FRESH).await?;
    assert_eq!(setup.command("cdc audit --json").json().await?[0]["equal"], 6);
    assert_eq!(setup.count("d").await?, 2);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_partition_gets_deletes_and_the_others_are_not_published_again() -> Result<()> {
    let tables =
        "CREATE TABLE items (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF items DEFAULT;
        CREATE TABLE low PARTITION OF items FOR VALUES FROM (0) TO (3); INSERT INTO items SELECT generate_series(1, 6)";
    let setup = Setup::new(tables, &[]).await?;
    let mut running = setup.start().await?;
    setup
        .client
        .batch_execute("DROP TABLE low; CREATE TABLE high PARTITION OF items FOR VALUES FROM (10) TO (20)")
        .await?;
    until_logged(&running, FRESH).await?;
    setup.command("cdc audit").succeed().await?;
    assert_eq!((setup.count("r").await?, setup.count("d").await?), (6, 2));
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_in_an_earlier_form_are_never_deleted_and_go_with_their_topic() -> Result<()> {
    let retype = "ALTER TABLE items ALTER id TYPE timestamp USING to_timestamp(id)";
    let setup = Setup::new(&format!("{ITEMS}; {retype}"), &["resync.mode=report"]).await?;
    setup.start().await?.terminate().await?;
    let swap =
        "CREATE TABLE new (id timestamptz PRIMARY KEY, name text); INSERT INTO new TABLE items; DROP TABLE items;
        ALTER TABLE new RENAME TO items; ALTER PUBLICATION pillion_tables ADD TABLE items";
    setup.run(swap).await?;
    let mut running = setup.spawn()?;
    assert!(setup.command("cdc audit --repair").fail().await?.contains("pillion topic delete"));
    setup.run("INSERT INTO items VALUES (now())").await?;
    setup.client.batch_execute("TRUNCATE items; INSERT INTO items VALUES (to_timestamp(1))").await?;
    assert!(setup.command("cdc audit --repair").fail().await?.contains("pillion topic delete"));
    assert_eq!(setup.count("d").await?, 6, "only the keys in the current form");
    setup.broker.cli("topic delete").arg(TOPIC).succeed().await?;
    until_logged(&running, FRESH).await?;
    assert_eq!(setup.command("cdc audit --json").json().await?[0]["equal"], 1);
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_keeps_its_bytes_when_it_is_widened_or_its_default_changes() -> Result<()> {
    for (setting, change) in [("key.schemas.enable=false", "TYPE bigint"), ("key.schemas.enable=true", "DROP DEFAULT")]
    {
        let setup = Setup::new(&ITEMS.replace("id int", "id serial"), &[setting]).await?;
        setup.start().await?.terminate().await?;
        setup.run(&format!("ALTER TABLE items ALTER id {change}; DELETE FROM items WHERE id = 1")).await?;
        let mut running = setup.spawn()?;
        setup.command("cdc audit").succeed().await?;
        running.terminate().await?;
        let keys = std::collections::BTreeSet::from_iter(setup.records().await?.into_iter().map(|(_, key, _)| key));
        assert_eq!(keys.len(), 6, "{keys:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resynchronization_that_fails_or_is_doubtful_only_reports_its_table() -> Result<()> {
    let setup = Setup::new(ITEMS, &[]).await?;
    setup.start().await?.terminate().await?;
    let cases = [
        ("CREATE ROLE heir SUPERUSER; ALTER PUBLICATION pillion_tables OWNER TO heir", "With resync.mode=always"),
        (
            "ALTER TABLE items ADD grid int[] DEFAULT '{{1},{2}}'; ALTER TABLE items ALTER grid DROP DEFAULT",
            "left rows unpublished",
        ),
    ];
    for (inserts, (migration, report)) in (1..).zip(cases) {
        setup.run(migration).await?;
        let mut running = setup.spawn()?;
        until_logged(&running, report).await?;
        assert!(inserts > 1 || setup.count("r").await? == 6);
        setup.run(&format!("INSERT INTO items VALUES (-{inserts})")).await?;
        wait_for("the insert", || async { Ok((setup.count("c").await? == inserts).then_some(())) }).await?;
        running.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_lists_every_selected_table_and_fails_unless_it_compared_them() -> Result<()> {
    let mut setup = Setup::new(ITEMS, &[]).await?;
    let mut running = setup.start().await?;
    setup.run("CREATE TABLE unpublished (id int PRIMARY KEY)").await?;
    setup.settings[1] += ",public.unpub.*,public.gone";
    let (code, findings, error) = setup.command("cdc audit").output().await?;
    assert_eq!(code, 1, "{error}");
    for line in ["public.items: 6 equal", "public.gone: not compared", "public.unpublished: not compared"] {
        assert!(findings.contains(line), "{findings}");
    }
    setup.command("cdc audit items").succeed().await?;
    running.terminate().await
}
