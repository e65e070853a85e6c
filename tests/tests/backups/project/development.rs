//! The variables and the traces of a project under `pillion dev`.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running, wait_for};
use pillion_test_postgres::HeldPort;
use pillion_tests::otlp::OtlpReceiver;
use serde_json::Value;
use tempfile::TempDir;
use tokio_postgres::NoTls;

const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

struct Folder {
    directory: TempDir,
    _ports: [HeldPort; 2],
}

impl Folder {
    async fn new() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        Pillion::new("init orders payments").current_dir(&directory).succeed().await?;
        let ports = [HeldPort::any()?, HeldPort::any()?];
        let [broker, console] = ports.each_ref().map(HeldPort::address);
        let file = directory.path().join("pillion.toml");
        let generated = fs::read_to_string(&file)?;
        fs::write(
            file,
            format!("listeners = '{broker}'\nui.listen = '{console}'\nlog.min.free.bytes = 0\n{generated}"),
        )?;
        Ok(Self { directory, _ports: ports })
    }

    fn command(&self, line: &str) -> Pillion {
        Pillion::new(line).current_dir(&self.directory)
    }

    fn dev(&self) -> Pillion {
        self.command("dev").envs([("PILLION_LOG", "info")])
    }

    /// The variables of a shell that has read the file.
    fn variables(&self) -> Result<BTreeMap<String, String>> {
        let mut shell = std::process::Command::new("/bin/sh");
        shell.args(["-c", ". .pillion-dev/env && env"]).env_clear().current_dir(&self.directory);
        let text = String::from_utf8(shell.output()?.stdout)?;
        let assignments = text.lines().filter_map(|line| line.split_once('='));
        Ok(assignments.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    async fn send(&self, context: Option<&str>) -> Result<()> {
        let (client, connection) = tokio_postgres::connect(&self.variables()?["ORDERS_DATABASE_URL"], NoTls).await?;
        tokio::spawn(connection);
        let insert = "INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload, tracingspancontext)
            VALUES ('order', 'k', 'Placed', '1', $1)";
        client.execute(insert, &[&context]).await?;
        Ok(())
    }
}

async fn until_api(dev: &Running, path: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
    wait_for("the console's response", || async {
        Ok(serde_json::from_str(&dev.get(path).await?.text).ok().filter(&condition))
    })
    .await
}

#[tokio::test]
async fn the_variables_stay_the_same_in_a_shell_that_has_read_them() -> Result<()> {
    let folder = Folder::new().await?;
    let mut dev = folder.dev().start().await?;
    let variables = folder.variables()?;
    assert_eq!(variables["KAFKA_BOOTSTRAP_SERVERS"], dev.address());
    assert_eq!(variables["OTEL_EXPORTER_OTLP_PROTOCOL"], "http/protobuf");
    assert!(variables["ORDERS_JDBC_DATABASE_URL"].contains("/orders?user=postgres&password="));
    let own = [("KAFKA_BOOTSTRAP_SERVERS", dev.address()), ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")];
    folder.command("subscription failing orders").envs(own).succeed().await?;
    let (_, _, errors) = folder.command("doctor").envs(&variables).output().await?;
    assert_eq!(errors.trim(), "Using pillion.toml");
    dev.terminate().await?;

    let mut dev = folder.dev().envs(&variables).start().await?;
    assert_eq!(folder.variables()?, variables);
    until_api(&dev, "/api/traces", |it| it["endpoint"] == variables[ENDPOINT]).await?;
    assert!(!dev.log().contains("KAFKA_"), "{}", dev.log());
    dev.terminate().await?;

    let _taken = TcpListener::bind(variables[ENDPOINT].trim_start_matches("http://"))?;
    for folder in [folder, Folder::new().await?] {
        let mut dev = folder.dev().envs(&variables).start().await?;
        assert_ne!(folder.variables()?[ENDPOINT], variables[ENDPOINT]);
        dev.terminate().await?;
    }
    Ok(())
}

#[tokio::test]
async fn events_without_a_context_get_advice_until_one_has_it() -> Result<()> {
    let folder = Folder::new().await?;
    let collector = OtlpReceiver::start().await?;
    let mut dev = folder.dev().envs([(ENDPOINT, collector.endpoint())]).start().await?;
    assert_eq!(folder.variables()?[ENDPOINT], collector.endpoint());
    folder.send(None).await?;
    let traces = until_api(&dev, "/api/traces", |it| it["advice"].is_object()).await?;
    let report = folder.command("doctor").succeed().await?;
    assert!(report.contains("events of orders have no trace context"), "{report}");
    assert!(report.contains("enable_commenter=True"), "{report}");
    assert_eq!(folder.command("doctor --json").json().await?[0]["traceAdvice"], traces["advice"]);
    let overview = until_api(&dev, "/api/overview", |it| it["hasTraceAdvice"] == true).await?;
    assert!(!overview["problems"].to_string().contains("context"), "{overview}");

    let unsampled = format!("00-{TRACE_ID}-00f067aa0ba902b7-00");
    folder.send(Some(&unsampled)).await?;
    until_api(&dev, "/api/traces", |it| it["advice"].is_null()).await?;
    assert!(!folder.command("doctor").succeed().await?.contains("no trace context"));
    dev.terminate().await?;
    Ok(())
}

#[tokio::test]
async fn a_relay_names_its_service_and_a_delivery_its_subscription() -> Result<()> {
    let folder = Folder::new().await?;
    let mut dev = folder.dev().start().await?;
    folder.send(Some(&format!("00-{TRACE_ID}-00f067aa0ba902b7-01"))).await?;
    let trace = until_api(&dev, &format!("/api/trace?id={TRACE_ID}"), |it| it["spans"] == 3).await?;
    let spans = trace["all"].as_array().context("the trace has no spans")?;
    let mut routes = Vec::from_iter(spans.iter().filter_map(|span| span["route"].as_str()));
    routes.sort_unstable();
    assert_eq!(routes, ["from orders", "to orders", "to payments"]);
    dev.terminate().await?;
    Ok(())
}

#[tokio::test]
async fn the_variables_are_written_before_a_port_opens() -> Result<()> {
    let folder = Folder::new().await?;
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let (code, _, _) = folder.dev().set([format!("ui.listen={}", taken.local_addr()?)]).output().await?;
    assert_ne!(code, 0);
    let variables = folder.variables()?;
    for name in ["ORDERS_DATABASE_URL", "KAFKA_BOOTSTRAP_SERVERS", ENDPOINT] {
        assert!(variables.contains_key(name), "{name} is missing");
    }
    Ok(())
}
