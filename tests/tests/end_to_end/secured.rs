//! Secured processes: the shipped manifests with the real binary, and `pillion run` beside its own secured broker.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::postgres::Rows;
use pillion_test_kit::{Pillion, http, logged_address, wait_for};
use pillion_test_postgres::Server;
use rustix::process::Signal;

const MANIFEST: &str = include_str!("../../../deploy/kubernetes/shared-broker.yaml");
const COMPOSE: &str = include_str!("../../../docker-compose.yml");

/// The lines of the first YAML block that starts with `heading`, trimmed and without comments.
fn block<'a>(text: &'a str, heading: &str) -> Vec<&'a str> {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text.lines().skip_while(|line| line.trim() != heading);
    let depth = indentation(lines.next().unwrap());
    lines.take_while(|line| indentation(line) > depth).map(str::trim).filter(|line| !line.starts_with('#')).collect()
}

/// The list under `key`, in flow or block style.
fn list<'a>(block: &[&'a str], key: &str) -> Vec<&'a str> {
    let mut lines = block.iter().skip_while(|line| !line.starts_with(key));
    match lines.next().unwrap().split_once('[') {
        Some((_, items)) => items.trim_end_matches(']').split(", ").collect(),
        None => lines.map_while(|line| line.strip_prefix("- ")).collect(),
    }
}

/// A container's variables. A secret's value is `secret-` and its key.
fn variables(block: &[&str]) -> Vec<(String, String)> {
    let (mut found, mut name): (Vec<(String, String)>, _) = (Vec::new(), "");
    for line in block {
        let named = line.strip_prefix("- name: ").or_else(|| line.strip_prefix("- { name: "));
        name = named.and_then(|rest| rest.split(',').next()).unwrap_or(name);
        let literal = line.split_once("value: \"").and_then(|(_, rest)| rest.split('"').next()).map(str::to_owned);
        let secret = line.split_once(", key: ").map(|(_, key)| format!("secret-{}", key.trim_end_matches(" }")));
        if let Some(value) = literal.or(secret) {
            let value = found.iter().fold(value, |value, (other, own)| value.replace(&format!("$({other})"), own));
            found.push((name.to_owned(), value));
        }
    }
    found
}

/// A command whose paths and addresses are replaced by those of this test.
fn pillion(arguments: &[&str], variables: &[(String, String)], places: &[(&str, &str)]) -> Pillion {
    let placed = |text: &str| places.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    Pillion::default()
        .args(arguments.iter().map(|argument| placed(argument)))
        .envs(variables.iter().map(|(name, value)| (name, placed(value))))
}

fn first_event() -> Rows {
    Rows::of("order").payload_sql("text 'first event'")
}

async fn init(directory: &Path) -> Result<String> {
    Pillion::new("security init").arg(directory).succeed().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shared_broker_manifest_carries_an_event_to_the_one_service_that_may_read_it() -> Result<()> {
    let (postgres, directory) = (Server::start().await?, tempfile::tempdir()?);
    let root = directory.path().to_str().context("a path")?;
    init(directory.path()).await?;
    for (made, mounted) in [("broker.pem", "tls.crt"), ("broker.key", "tls.key"), ("ca.pem", "ca.crt")] {
        std::fs::copy(directory.path().join(made), directory.path().join(mounted))?;
    }
    let (data, url) = (format!("{root}/data"), postgres.url());
    let mut places = vec![
        ("/etc/pillion-tls", root),
        ("/var/lib/pillion", &data),
        ("0.0.0.0:9092=pillion-broker:9092", "127.0.0.1:0"),
        ("0.0.0.0:9181", "127.0.0.1:0"),
        ("secret-url", &url),
    ];
    let local = ["--set=ui.listen=127.0.0.1:0"];
    let container = block(MANIFEST, "- name: broker");
    let arguments = [&list(&container, "args:"), &local[..], &["--set=log.min.free.bytes=0"]].concat();
    let mut broker = pillion(&arguments, &variables(&container), &places).start().await?;
    let address = broker.first_line().to_owned();
    places.push(("pillion-broker:9092", &address));

    let admin = variables(&block(MANIFEST, "- name: order-connector"));
    for user in ["order-connector", "payment-connector", "order", "payment"] {
        let container = block(MANIFEST, &format!("- name: {user}"));
        pillion(&list(&container, "args:"), &admin, &places).succeed().await?;
    }
    let container = block(MANIFEST, "- name: connector");
    let arguments = [&list(&container, "args:"), &local[..], &["--set=ui.login=true"]].concat();
    let mut connector = pillion(&arguments, &variables(&container), &places).spawn()?;
    let database = postgres.connect().await?;
    let slot = "SELECT FROM pg_replication_slots WHERE slot_name = 'order'";
    wait_for("the slot", || async { Ok(database.query_opt(slot, &[]).await?) })
        .await
        .with_context(|| connector.log())?;
    let console = logged_address(&connector, "console on ").await?;
    let is_ready = || async { Ok((http::get(&console, "/readyz").await?.status == 200).then_some(())) };
    wait_for("readiness", is_ready).await.with_context(|| connector.log())?;
    // No topic can have this name, so the next row waits until this one is given up.
    Rows::of("order line").insert(&database).await?;
    let id: String = database.query_one("SELECT id::text FROM outbox", &[]).await?.try_get(0)?;
    first_event().insert(&database).await?;
    connector.log_with(&format!("outbox give-up {id}")).await?;
    pillion(&["outbox", "give-up", &id], &variables(&container), &places).succeed().await?;

    let consume = |service: &str, flags: &[&str]| {
        let deployment = MANIFEST.split("kind: Deployment").find(|text| text.contains(&format!("app: {service} ")));
        let given = variables(&block(deployment.unwrap(), &format!("- name: {service}")));
        let given: Vec<_> =
            given.into_iter().map(|(name, value)| (name.replace("KAFKA_", "PILLION_"), value)).collect();
        let arguments = [&["consume", "outbox.event.order", "-b", &address, "-n", "1"], flags].concat();
        pillion(&arguments, &given, &places)
    };
    let is_created = || async {
        Ok(pillion(&["topic", "list"], &admin, &places).succeed().await?.contains("outbox.event.order").then_some(()))
    };
    wait_for("the event's topic", is_created).await.with_context(|| connector.log())?;
    ensure!(consume("payment", &["--group=payment"]).succeed().await?.contains("first event"));
    let refused = consume("order", &[]).succeed().await.err().context("order reads its own events")?;
    // The command looks the topic up in a listing, which omits it.
    ensure!(refused.to_string().contains("topic outbox.event.order"), "{refused}");
    for program in [&mut connector, &mut *broker] {
        ensure!(!program.log().contains("secret-"), "{}", program.log());
        program.terminate().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_compose_profile_starts_a_broker_that_health_and_status_can_check() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let places = [
        ("/var/lib/pillion", directory.path().to_str().context("a path")?),
        ("0.0.0.0:9093", "127.0.0.1:0"),
        ("0.0.0.0:9092", "127.0.0.1:0"),
        ("0.0.0.0:9180", "127.0.0.1:0"),
    ];
    for _start in 0..2 {
        pillion(&list(&block(COMPOSE, "secure-init:"), "command:"), &[], &places).succeed().await?;
    }
    let service = block(COMPOSE, "secure:");
    let given = service.iter().filter(|line| line.starts_with("PILLION_")).filter_map(|line| line.split_once(": "));
    let given: Vec<_> = given.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let local = ["--set=advertised.listeners=SASL_SSL://127.0.0.1", "--set=log.min.free.bytes=0"];
    let mut broker = pillion(&[&list(&service, "command:"), &local[..]].concat(), &given, &places).start().await?;
    broker.log_with("console on https://").await?;
    broker.until_ready().await?;
    let console = broker.console().await?;
    pillion(&["health", "--console", console], &given, &places).succeed().await?;
    let status = ["status", "--json", "-b", broker.first_line(), "--console", console];
    let status = pillion(&status, &given, &places).succeed().await?;
    ensure!(status.contains("residentBytes"), "{status}");
    broker.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn run_needs_no_credentials_for_its_own_broker_and_reloads_certificates_on_sighup() -> Result<()> {
    let (postgres, directory) = (Server::start().await?, tempfile::tempdir()?);
    let (first, second) = (directory.path().join("first"), directory.path().join("second"));
    init(&first).await?;
    init(&second).await?;
    let url = postgres.url();
    let places = [("DIR", first.to_str().context("a path")?), ("URL", &url)];
    let run = "run --config=DIR/server.properties --data-dir=DIR/data --postgres=URL --auto-init \
               --listener=SASL_SSL://127.0.0.1:0 --set=advertised.listeners=SASL_SSL://127.0.0.1 \
               --set=ui.listen=127.0.0.1:0 --set=log.min.free.bytes=0 --set=kafka.environment=true";
    let topics = [("KAFKA_CREATE_TOPICS".to_owned(), "outbox.event.order:1:1,initial:1:1".to_owned())];
    let mut process = pillion(&run.split(' ').collect::<Vec<_>>(), &topics, &places).start().await?;
    let console = process.console().await?;
    process.until_ready().await?;
    ensure!(process.get("/api/topics").await?.status == 401);
    first_event().insert(&postgres.connect().await?).await?;

    let address = process.first_line().to_owned();
    let as_admin = async |line: &str| {
        let line = format!("{line} -b {address} --command-config DIR/client.properties");
        pillion(&line.split(' ').collect::<Vec<_>>(), &[], &places).succeed().await
    };
    ensure!(as_admin("consume outbox.event.order -n 1").await?.contains("first event"));
    ensure!(as_admin(&format!("status --json --console {console}")).await?.contains("residentBytes"));
    as_admin("doctor --config=DIR/server.properties --postgres=URL").await?;

    for name in ["broker.pem", "broker.key", "ca.pem"] {
        std::fs::copy(second.join(name), first.join(name))?;
    }
    process.signal(Signal::HUP)?;
    process.log_with("the configuration was reloaded").await?;
    ensure!(as_admin("topic list").await?.contains("initial"));
    process.terminate().await
}
