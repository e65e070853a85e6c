//! A generated project serves no event without a login, and its commands need no password.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, Running, http};
use serde_json::json;

use super::{Project, until_healthy, until_problems};
use crate::scene::{EVENTS, lines};

const WRITE: &str = "x-pillion-console: 1";
const CREDENTIAL: &str = "pillion-data/local-login.json";

/// The paths in the console's table of routes.
fn routes() -> Vec<&'static str> {
    let entries = include_str!("../../../../console/src/api/mod.rs").split("    (\"").skip(1);
    let paths =
        Vec::from_iter(entries.filter_map(|entry| entry.split('"').next()).filter(|it| it.starts_with("/api/")));
    assert!(paths.len() >= 40, "{paths:?}");
    paths
}

/// A client command outside the project's folder.
fn outsider(running: &Running, line: &str) -> Pillion {
    Pillion::new(line).args(["--timeout", "2s", "--bootstrap", running.address()])
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_port_serves_anything_but_health_and_metrics_without_a_login() -> Result<()> {
    let project = Project::hosted("").await?;
    let running = project.run_with_history().await?;
    let console = running.console().await?;
    for path in routes().into_iter().chain(["/api/login-link", "/api/unknown"]) {
        for method in ["GET", "POST"].into_iter().filter(|method| *method == "POST" || path != "/api/login-link") {
            let response = http::send(console, method, &format!("{path}?topic={EVENTS}"), &[WRITE], "{}").await?;
            let is_read_only = method == "POST" && response.status == 403 && response.text.contains("read-only");
            assert!(response.status == 401 || is_read_only, "{method} {path}: {response:?}");
        }
    }
    until_healthy(&running).await?;
    for path in ["/healthz", "/readyz", "/problemz", "/metrics", "/metrics/kafka"] {
        assert_eq!(http::get(console, path).await?.status, 200, "{path}");
    }

    for line in [format!("consume {EVENTS} --exit-at-end"), format!("produce {EVENTS}"), "topic list".to_owned()] {
        let (code, stdout, stderr) = outsider(&running, &line).input("4\n").output().await?;
        assert!(code == 1 && stdout.is_empty(), "{line}: {stdout}{stderr}");
    }
    running.log_with("`pillion add client").await?;
    assert!(until_problems(&running, |list| list.contains("login-missing")).await?.contains("pillion add client"));
    project.assert_delivered(&running, 3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_client_has_only_its_rights_and_a_console_link_works_once() -> Result<()> {
    let project = Project::hosted("").await?;
    let running = project.run_with_history().await?;
    for topic in ["prices", "outbox.event.*"] {
        project.command(&format!("add client billing --output billing --consume {topic}")).succeed().await?;
    }
    assert!(project.command("add client other --output billing --consume t").fail().await?.contains("File exists"));
    let client = |line: &str| outsider(&running, line).arg("--command-config").arg(project.path("billing"));
    assert_eq!(client(&format!("consume {EVENTS} --group billing --count 3")).succeed().await?, lines(1..=3));
    assert!(client(&format!("produce {EVENTS}")).input("4\n").fail().await?.to_lowercase().contains("authoriz"));

    let link = project.command("console --print").succeed().await?;
    let ticket = json!({ "ticket": link.trim().split_once("#ticket=").context("the link has no ticket")?.1 });
    for status in [200, 401] {
        assert_eq!(
            http::request(running.console().await?, "POST", "/api/login", &[WRITE], Some(&ticket)).await?.status,
            status
        );
    }
    for line in ["status", "doctor", "timeline k", "topic list", "group list", "subscription list", "outbox audit"] {
        project.command(line).succeed().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_local_credential_is_private_and_ends_with_its_process() -> Result<()> {
    let project = Project::hosted("").await?;
    let running = project.run_with_history().await?;
    let earlier = fs::read(project.path(CREDENTIAL))?;
    let password = serde_json::from_slice::<serde_json::Value>(&earlier)?["password"].as_str().map(str::to_owned);
    let password = password.context("the credential has no password")?;
    assert_eq!(project.path(CREDENTIAL).metadata()?.permissions().mode() & 0o777, 0o600);
    for folder in ["pillion-data", "store"] {
        assert_private(&project.path(folder), &password)?;
    }
    assert!(!running.log().contains(&password));
    project.stop(running).await?;

    // This command is open on any other directory.
    fs::remove_dir_all(project.path("pillion-data"))?;
    project.command("restore").succeed().await?;
    let running = project.command("broker").start().await?;
    outsider(&running, "topic list").fail().await?;
    assert_eq!(running.get("/api/overview").await?.status, 200);
    fs::write(project.path(CREDENTIAL), earlier)?;
    assert_eq!(running.get("/api/overview").await?.status, 401);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_closes_an_open_history_but_no_other_directory() -> Result<()> {
    let project = Project::hosted("").await?;
    let _running = project.run_with_history().await?;
    project.command("backup now").succeed().await?;
    let mut paths = fs::read_dir(project.path("store"))?.flatten().map(|entry| entry.path());
    let history = paths.find(|path| path.join("manifests").is_dir()).context("there is no history")?;
    let foreign = project.path("store/foreign");
    fs::create_dir(&foreign)?;
    for directory in [&history, &foreign] {
        fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
    }

    project.command("backup now").succeed().await?;
    assert_eq!(history.metadata()?.permissions().mode() & 0o777, 0o750);
    assert_eq!(foreign.metadata()?.permissions().mode() & 0o777, 0o755);
    Ok(())
}

/// Requires that other users have no permission on any file, and that only the credential's file has the password.
fn assert_private(path: &Path, password: &str) -> Result<()> {
    // Temporary files come and go.
    let Ok(metadata) = path.metadata() else { return Ok(()) };
    assert_eq!(metadata.permissions().mode() & 0o007, 0, "{}", path.display());
    if metadata.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| assert_private(&entry?.path(), password));
    }
    let stored = fs::read(path).unwrap_or_default();
    let bytes = zstd::decode_all(&stored[..]).unwrap_or(stored);
    assert_eq!(String::from_utf8_lossy(&bytes).contains(password), path.ends_with(CREDENTIAL), "{}", path.display());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_clients_have_used_without_a_login_needs_a_choice() -> Result<()> {
    let project = Project::hosted("").await?;
    let address = project._ports[0].address();
    let named = |protocol: &str| project.command("run").set([format!("listeners={protocol}://{address}")]);
    let running = named("PLAINTEXT").start().await?;
    project.send(1..=1).await?;
    project.assert_delivered(&running, 1).await?;
    project.stop(running).await?;
    // Pillion's own producers and groups are no clients.
    project.stop(project.run().await?).await?;

    for (line, sign) in [
        ("produce prices".to_owned(), "a producer has written to the topic prices"),
        (format!("consume {EVENTS} --group billing --count 1"), "the group \"billing\""),
    ] {
        let running = named("PLAINTEXT").start().await?;
        outsider(&running, &line).input("1\n").succeed().await?;
        project.stop(running).await?;
        let refusal = project.command("run").fail().await?;
        for words in
            [sign, "machine.toml", &format!("\"PLAINTEXT://{address}\""), &format!("\"SASL_PLAINTEXT://{address}\"")]
        {
            assert!(refusal.contains(words), "{refusal}");
        }
    }
    project.stop(named("SASL_PLAINTEXT").start().await?).await?;
    project.assert_delivered(&project.run().await?, 1).await
}
