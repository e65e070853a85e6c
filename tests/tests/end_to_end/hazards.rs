//! Leftovers in the database, retained WAL, open dead letters and expired certificates are problems.

use anyhow::{Context, Result};
use pillion_test_kit::postgres::{Rows, until_streaming};
use pillion_test_kit::{Pillion, Running, http, wait_for};
use pillion_test_postgres::Server;
use serde_json::json;

/// Waits until the problems with this code have exactly these subjects.
async fn until_listed(process: &Running, code: &str, subjects: &[&str]) -> Result<()> {
    let is_listed = || async {
        let overview = process.get("/api/overview").await?.body;
        let problems = overview["problems"].as_array().context("no problems")?.iter().filter(|one| one["code"] == code);
        Ok(problems.map(|one| one["subject"]["name"].as_str().unwrap()).eq(subjects.iter().copied()).then_some(()))
    };
    wait_for(code, is_listed).await.with_context(|| process.log())
}

fn run(postgres: &Server) -> Pillion {
    Pillion::server("run --auto-init --postgres").arg(postgres.url())
}

#[tokio::test(flavor = "multi_thread")]
async fn leftovers_of_a_setup_are_reported_with_and_without_a_process() -> Result<()> {
    let postgres = Server::start().await?;
    for line in ["outbox init --scheduled", "outbox init --slot pillion_old", "subscription init old"] {
        Pillion::new(line).args(["--apply", "--postgres", &postgres.url()]).succeed().await?;
    }
    let broker = Pillion::server("broker").start().await?;
    let doctor = broker.cli("doctor --set ui.listen=none --postgres").arg(postgres.url());
    let report = doctor.succeed().await?;
    for text in ["slot pillion_old retains", "public.received_events", "public.scheduled_events"] {
        assert_eq!(report.lines().filter(|line| line.contains(text)).count(), 1, "{text}: {report}");
    }

    let sql = postgres.connect().await?;
    sql.batch_execute(
        "INSERT INTO received_events_owner (name, token, seen_at) VALUES ('old', 1, now() - interval '1 hour')",
    )
    .await?;
    let process = run(&postgres).start().await?;
    until_listed(&process, "subscription-missing", &["public.received_events"]).await?;
    until_listed(&process, "timers-unconfigured", &["public.scheduled_events"]).await?;
    let beside = process.cli("doctor --postgres").arg(postgres.url());
    let (_, report, _) = beside.set([format!("ui.listen={}", process.console().await?)]).output().await?;
    assert_eq!(report.lines().filter(|line| line.contains("public.scheduled_events")).count(), 1, "{report}");

    let settings = ["slot.name=pillion_old", "message.prefix=none", "subscription.old.topics=t"];
    let _other = Pillion::connector(&postgres.url(), broker.address()).set(settings).spawn()?;
    until_streaming(&sql, 2).await?;
    until_listed(&process, "subscription-missing", &[]).await?;
    let report = format!("{:?}", doctor.output().await?);
    assert!(!report.contains("pillion_old") && !report.contains("received_events"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wal_of_a_paused_connector_is_a_problem_before_its_slot_is_lost() -> Result<()> {
    let postgres = Server::start_with(&["max_slot_wal_keep_size=16MB", "max_wal_size=1GB"]).await?;
    let (process, sql) = (run(&postgres).set(["ui.allow.writes=true"]).start().await?, postgres.connect().await?);
    process.until_ready().await?;
    let (console, name) = (process.console().await?, json!({ "name": "default" }));
    http::request(console, "POST", "/api/connector/pause", &["x-pillion-console: 1"], Some(&name)).await?;
    until_streaming(&sql, 0).await?;
    sql.batch_execute("SELECT pg_logical_emit_message(true, 'other', repeat('x', 32 << 20))").await?;
    until_listed(&process, "wal-retained", &["default"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_letter_stays_a_problem_when_its_connector_is_replaced() -> Result<()> {
    let (postgres, data) = (Server::start().await?, tempfile::tempdir()?);
    let command = || run(&postgres).data(data.path()).set(["on.error=dead-letter"]);
    let (mut process, sql) = (command().start().await?, postgres.connect().await?);
    until_streaming(&sql, 1).await?;
    Rows::of("bad name").insert(&sql).await?;
    until_listed(&process, "dead-letters-open", &["default"]).await?;
    process.terminate().await?;
    let process = command().set(["slot.name=renamed"]).start().await?;
    until_listed(&process, "dead-letters-open", &["outbox.dead-letter"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_ca_is_a_problem_until_its_renewal_is_added() -> Result<()> {
    let (directory, key) = (tempfile::tempdir()?, rcgen::KeyPair::generate()?);
    let certificate = |name: &str, year| {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        parameters.self_signed(&key).unwrap().pem()
    };
    let write = |name, text: String| std::fs::write(directory.path().join(name), text);
    write("own.pem", certificate("broker", 3000) + &key.serialize_pem())?;
    write("ca.pem", certificate("ca", 2020))?;
    let settings = [
        "listener.security.protocol.map=PLAINTEXT:SSL",
        "ssl.keystore.location=own.pem",
        "ssl.truststore.location=ca.pem",
        "ssl.client.auth=required",
        "ui.login=false",
    ];
    let broker = Pillion::server("broker").current_dir(directory.path()).set(settings).start().await?;
    until_listed(&broker, "certificate-expired", &["CN=ca"]).await?;
    write("ca.pem", certificate("ca", 2020) + &certificate("ca", 3000) + &certificate("unrelated", 2020))?;
    until_listed(&broker, "certificate-expired", &[]).await
}
