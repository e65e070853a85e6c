//! A sample of `tests/workers/run.py`, all of which `make test-workers` runs, and doctor's view of the running workers.

use anyhow::{Result, ensure};
use pillion_test_kit::tool;

use crate::scene::Scene;

#[tokio::test]
#[ignore = "downloads psycopg: make test-all"]
async fn the_python_worker() -> Result<()> {
    run_cases("psycopg", "pgbouncer").await
}

#[tokio::test]
#[ignore = "downloads Django: make test-all"]
async fn the_django_worker() -> Result<()> {
    run_cases("django", "direct").await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_running_worker_of_an_older_version() -> Result<()> {
    let scene = Scene::start().await?;
    for (version, finding) in [(3, "no running worker is older"), (2, "older than the current version 3")] {
        scene.database.batch_execute(&format!("SELECT received_events_heartbeat('{{Placed}}', {version})")).await?;
        scene.produce("a1").await?;
        let findings = scene.configured("doctor", &[]).succeed().await?;
        ensure!(findings.contains(finding), "{findings}");
    }
    Ok(())
}

/// Each case has its own time limits.
async fn run_cases(library: &str, route: &str) -> Result<()> {
    let mut cases = tool("python3");
    cases.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/workers/run.py")]);
    cases.arg(pillion_test_kit::program::path("pillion")?).args([library, "--route", route, "--jobs", "2"]);
    let output = cases.output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}
