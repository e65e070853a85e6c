//! Captured tables as an operator sees them: in `pillion status`, the console's API and the metrics.

use anyhow::{Context, Result};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, Running, output, wait_for};
use pillion_test_postgres::Server;
use serde_json::{Value, json};

use super::paused::{start, until_metric};

const TABLES: &str = "CREATE TABLE customers (id int PRIMARY KEY, email text);
                      CREATE TABLE orders (id int PRIMARY KEY);
                      INSERT INTO customers VALUES (1, 'a@example.com'), (2, 'b@example.com')";

/// The `capturedTables` of `pillion status`, once they satisfy `is_expected`.
async fn until_listed(pillion: &Running, flags: &[&str], is_expected: impl Fn(&Value) -> bool) -> Result<Value> {
    let status = pillion.cli("status --json --console").arg(pillion.console().await?).args(flags);
    let listed = wait_for("the captured tables", || async {
        Ok(Some(status.json().await?["capturedTables"].take()).filter(&is_expected))
    });
    listed.await.with_context(|| pillion.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_connector_runs_beside_an_outbox_and_reports_its_tables() -> Result<()> {
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    client.batch_execute(TABLES).await?;
    let arguments = [
        "--auto-init",
        "--set=connector.cdc.capture=tables",
        "--set=connector.cdc.table.include.list=customers,orders",
        "--set=connector.cdc.column.mask.hash.v2.SHA-256.with.salt.pepper=public.customers.email",
    ];
    let mut pillion = start(&postgres, &arguments).await?;
    pillion.until_ready().await?;
    until_listed(&pillion, &[], |tables| [0, 1].iter().all(|n| tables[n]["snapshot"]["state"] == "completed")).await?;
    client.batch_execute("UPDATE customers SET email = 'c@example.com'; DELETE FROM customers WHERE id = 1").await?;
    Rows::of("order").key("42").insert(&client).await?;
    until_metric(&pillion, "published_events_total", "default", 1).await?;

    let tables = until_listed(&pillion, &[], |tables| tables[0]["changes"]["delete"] == 1).await?;
    assert_eq!(tables[0]["changes"], json!({ "create": 0, "update": 2, "delete": 1, "truncate": 0, "read": 2 }));
    assert_eq!([&tables[0]["connector"], &tables[0]["topic"]], ["cdc", "pillion.public.customers"]);
    assert_eq!(tables[1]["table"], "public.orders");
    wait_for("the tables on the status screen", || async {
        let screen = pillion.cli("status --console").arg(pillion.console().await?).succeed().await?;
        Ok((screen.contains("2 captured tables") && screen.contains("completed, 2 rows")).then_some(()))
    })
    .await?;
    let metrics = pillion.get("/metrics").await?.text;
    for series in [
        r#"pillion_table_changes_total{connector="cdc",table="public.customers",operation="update"} 2"#,
        r#"pillion_connector_tables{connector="cdc"} 2"#,
        r#"pillion_connector_unfinished_snapshots{connector="cdc"} 0"#,
        r#"pillion_connector_stale_tables{connector="cdc",state="reported"} 0"#,
    ] {
        assert!(metrics.lines().any(|line| line == series), "{series} in {metrics}");
    }
    assert!(!pillion.log().contains("pepper"));
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_table_shows_in_the_status_the_console_and_the_metrics_until_it_is_fixed() -> Result<()> {
    const LEFT_OUT: &str = r#"pillion_connector_stale_tables{connector="default",state="left_out"}"#;
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    client.batch_execute(&format!("{TABLES}; CREATE TABLE orders_backup AS TABLE customers")).await?;
    let mut pillion = start(&postgres, &["--auto-init", "--capture=tables", r"--table=public\..*"]).await?;
    pillion.until_ready().await?;

    let tables = until_listed(&pillion, &[], |tables| tables[0]["stale"]["state"] == "left_out").await?;
    assert_eq!(tables[0]["table"], "public.orders_backup", "it is listed first");
    let reason = tables[0]["stale"]["reason"].as_str().context("a stale table has a reason")?;
    let status = pillion.cli("status --console").arg(pillion.console().await?);
    let screen = status.succeed().await?;
    assert!(screen.contains("1 stale table,"), "{screen}");
    assert!(screen.contains(&format!("public.orders_backup (default, left out): {}", &reason[..20])), "{screen}");
    assert_eq!(status.clone().arg("--json").json().await?["staleTables"], 1);
    let connectors: Value = serde_json::from_str(&pillion.get("/api/connectors").await?.text)?;
    assert_eq!(connectors["connectors"][0]["staleTables"], 1);
    assert_eq!(pillion.metric(LEFT_OUT).await?, 1.0);

    client.batch_execute("ALTER TABLE orders_backup ADD PRIMARY KEY (id)").await?;
    until_listed(&pillion, &[], |tables| (0..3).all(|n| tables[n].get("stale") == Some(&Value::Null))).await?;
    assert_eq!(pillion.metric(LEFT_OUT).await?, 0.0);
    assert!(!status.succeed().await?.contains("stale"));
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_the_tables_whose_topics_it_may_describe() -> Result<()> {
    const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let postgres = Server::start().await?;
    postgres.connect().await?.batch_execute(&format!("{TABLES}; INSERT INTO orders VALUES (1)")).await?;
    let users =
        format!(r#"--set=listener.name.plaintext.plain.sasl.jaas.config={MODULE} user_admin="s3" user_eve="s3";"#);
    let arguments = [
        "--auto-init",
        "--capture=tables",
        "--table=customers,orders",
        "--set=listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "--set=sasl.enabled.mechanisms=PLAIN",
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=super.users=User:admin",
        &users,
    ];
    let mut pillion = start(&postgres, &arguments).await?;
    pillion.until_ready().await?;
    let directory = tempfile::tempdir()?;
    let [admin, eve] = ["admin", "eve"].map(|user| {
        let file = directory.path().join(user);
        let login = format!(r#"sasl.jaas.config={MODULE} username="{user}" password="s3";"#);
        std::fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{login}")).unwrap();
        format!("--command-config={}", file.display())
    });
    pillion
        .cli("acl grant eve --operation=describe --cluster --topic=pillion.public.orders")
        .arg(&admin)
        .succeed()
        .await?;

    until_listed(&pillion, &[&admin], |tables| [0, 1].iter().all(|n| tables[n]["snapshot"]["state"] == "completed"))
        .await?;
    let tables = until_listed(&pillion, &[&eve], |tables| tables[0].is_object()).await?;
    assert_eq!((&tables[0]["table"], &tables[1]), (&json!("public.orders"), &Value::Null));
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_with_only_a_url_find_the_table_connector() -> Result<()> {
    let postgres = Server::start().await?;
    postgres.connect().await?.batch_execute(TABLES).await?;
    let mut pillion = start(&postgres, &["--auto-init", "--capture=tables", "--table=customers"]).await?;
    pillion.until_ready().await?;
    let database = format!("--postgres={}", postgres.url());
    wait_for("the connector's slot in the status", || async {
        let status = pillion.cli("status --json --console").args([pillion.console().await?, &database]);
        let connector = status.json().await?["connectors"][0].take();
        Ok((connector["slot"] == "pillion_tables" && connector["state"] == "streaming").then_some(()))
    })
    .await?;

    let (_, report, _) = output(&["doctor", &database, "--bootstrap", pillion.address()]).await?;
    assert!(report.contains("--capture tables") && !report.contains("public.outbox published"), "{report}");
    for (range, is_empty) in [(["--from=2", "--to=1"], true), (["--from=2", "--to=2"], false)] {
        let (code, _, stderr) = output(&["cdc", "snapshot", "customers", &database, range[0], range[1]]).await?;
        assert_eq!((code, stderr.contains("has no rows")), (0, is_empty), "{stderr}");
    }
    pillion.terminate().await
}

#[tokio::test]
async fn a_postgres_flag_that_the_connector_would_ignore_is_refused() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("pillion.toml");
    let section = "capture = 'tables'\ntable.include.list = 't'\npostgres.url = 'postgresql://me@127.0.0.1:1/shop'";
    std::fs::write(&file, format!("[connector.shop]\n{section}"))?;
    let flags = ["--config", &file.to_string_lossy(), "--postgres=postgresql://me@127.0.0.1:1/other"];
    for command in [["cdc", "init", "--apply"], ["cdc", "snapshot", "t"]] {
        let (code, _, stderr) = output(&[command, flags].concat()).await?;
        assert!(code == 1 && stderr.contains("add --connector shop"), "{stderr}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_does_not_repeat_the_state_of_many_tables_and_a_restart_continues_from_it() -> Result<()> {
    const COMMITS: usize = 40;
    let postgres = Server::start().await?;
    let client = postgres.connect().await?;
    let tables: Vec<_> = (0..400).map(|n| format!("CREATE TABLE t{n} (id serial PRIMARY KEY, body int)")).collect();
    client.batch_execute(&tables.join(";")).await?;
    let arguments = ["--auto-init", "--capture=tables", r"--table=public\..*", "--set=snapshot.mode=no_data"];
    let mut pillion = start(&postgres, &arguments).await?;
    pillion.until_ready().await?;
    for count in 1..=COMMITS {
        client.batch_execute("INSERT INTO t0 DEFAULT VALUES").await?;
        until_metric(&pillion, "published_events_total", "default", count as u64).await?;
    }
    let topics = pillion.cli("topic list --internal").succeed().await?;
    let progress =
        topics.split_whitespace().find(|word| word.starts_with("__pillion-progress-")).context("no topic")?;
    let sizes = pillion.cli(r"consume --read-committed -e --format=%S\n").arg(progress).succeed().await?;
    let sizes: Vec<usize> = sizes.lines().map(str::parse).collect::<Result<_, _>>()?;
    assert!(sizes.len() >= COMMITS && sizes.iter().filter(|size| **size > 1000).count() < 10, "{sizes:?}");

    pillion.kill().await?;
    // Only the stored state reveals that this changes the published rows.
    client.batch_execute("ALTER TABLE t249 ALTER body TYPE bigint USING 1; INSERT INTO t0 DEFAULT VALUES").await?;
    pillion.restart().await?;
    until_metric(&pillion, "published_events_total", "default", 1).await?;
    wait_for("the stale table", || async { Ok(pillion.log().contains("public.t249").then_some(())) }).await?;
    let keys = pillion.cli(r"consume pillion.public.t0 --read-committed -e --format=%k\n").succeed().await?;
    assert_eq!(keys.lines().count(), COMMITS + 1);
    assert!(keys.contains(&format!(r#""id":{}"#, COMMITS + 1)), "{keys}");
    pillion.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_that_only_captures_tables_has_no_false_alarm_and_its_advice_works() -> Result<()> {
    let (postgres, folder) = (Server::start().await?, tempfile::tempdir()?);
    let client = postgres.connect().await?;
    client.batch_execute("CREATE TABLE prices (id int PRIMARY KEY, amount numeric(9, 2))").await?;
    let file = |more: &str, decimals: &str| {
        let url = postgres.url();
        let sections = format!(
            "{more}\n[connector.rows]\npostgres.url = '{url}'\ncapture = 'tables'\ntable.include.list = 'prices'\n\
             decimal.handling.mode = '{decimals}'\n[subscription.shop]\npostgres.url = '{url}'\ntopics.pattern = 'outbox\\.event\\..*'\n"
        );
        std::fs::write(folder.path().join("pillion.toml"), sections)
    };
    let data = tempfile::tempdir()?;
    let start = async |decimals: &str| {
        file("", decimals)?;
        let pillion = Pillion::server("run --auto-init").current_dir(&folder).data(&data).start().await?;
        pillion.until_ready().await?;
        file(&format!("listeners = 'PLAINTEXT://{}'", pillion.address()), decimals)?;
        anyhow::Ok(pillion)
    };
    let mut pillion = start("precise").await?;
    client.batch_execute("INSERT INTO prices VALUES (1, 1), (2, 'NaN')").await?;
    let problems = wait_for("the dead letter", || async {
        let problems = pillion.get("/api/overview").await?.body["problems"].take();
        Ok(problems.to_string().contains("dead-letters-open").then_some(problems))
    })
    .await?;
    assert_eq!(problems.as_array().map(Vec::len), Some(1), "{problems}");

    // The cause is removed without a change of the row, so only the advice can publish it.
    pillion.terminate().await?;
    let mut pillion = start("string").await?;
    let fix = problems[0]["fix"].as_str().context("no fix")?;
    let commands = Vec::from_iter(fix.split('`').filter_map(|part| part.strip_prefix("pillion ")));
    assert_eq!(commands.len(), 3, "{fix}");
    for command in commands {
        Pillion::new(command).current_dir(&folder).succeed().await?;
    }
    let records = pillion.cli("consume pillion.public.prices --read-committed -e").succeed().await?;
    assert!(records.contains("NAN"), "{records}");
    let (_, report, _) = Pillion::new("doctor").current_dir(&folder).output().await?;
    let warns_of_topics = report.lines().any(|line| line.contains("no topic") && !line.trim_start().starts_with("ok"));
    assert!(report.contains("subscription shop") && !warns_of_topics, "{report}");
    wait_for("no problem", || async {
        Ok((pillion.get("/api/overview").await?.body["problems"] == json!([])).then_some(()))
    })
    .await?;

    // A mistyped pattern for the captured tables is still reported.
    pillion.terminate().await?;
    file("", "string")?;
    let path = folder.path().join("pillion.toml");
    std::fs::write(&path, std::fs::read_to_string(&path)?.replace(r"outbox\.event\.", r"pillion\.prices"))?;
    let mut pillion = Pillion::server("run").current_dir(&folder).data(&data).start().await?;
    client.batch_execute("INSERT INTO prices VALUES (3, 3)").await?;
    wait_for("the alarm", || async {
        Ok(pillion.get("/api/overview").await?.text.contains("topics-unmatched").then_some(()))
    })
    .await?;
    pillion.terminate().await
}
