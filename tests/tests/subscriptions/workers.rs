//! A sample of `tests/workers`, all of which `make test-workers` runs, and doctor's view of the running workers.

use anyhow::{Result, ensure};
use pillion_test_kit::tool;

use crate::scene::Scene;

#[tokio::test]
async fn the_quick_cases_pass_in_python() -> Result<()> {
    run_script("run.py", "psycopg sqlalchemy --quick --jobs 2").await
}

#[tokio::test]
async fn the_quick_cases_pass_in_django() -> Result<()> {
    run_script("run.py", "django --quick --jobs 2").await
}

#[tokio::test]
async fn the_quick_cases_pass_in_node() -> Result<()> {
    run_script("run.py", "pg drizzle --quick --jobs 2").await
}

#[tokio::test]
async fn the_libraries_pass_their_unit_tests() -> Result<()> {
    run_script("packages.py", "--quick").await
}

#[tokio::test]
async fn the_python_worker() -> Result<()> {
    run_script("run.py", "psycopg --route pgbouncer --jobs 2").await
}

#[tokio::test]
async fn the_django_worker() -> Result<()> {
    run_script("run.py", "django --route direct --jobs 2").await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_running_worker_of_an_older_version() -> Result<()> {
    let scene = Scene::start().await?;
    for (version, finding) in [(4, "no running worker is older"), (3, "older than the current version 4")] {
        scene.database.batch_execute(&format!("SELECT received_events_heartbeat('{{Placed}}', {version})")).await?;
        scene.produce("a1").await?;
        let findings = scene.configured("doctor", &[]).succeed().await?;
        ensure!(findings.contains(finding), "{findings}");
    }
    Ok(())
}

/// Each case has its own time limits.
async fn run_script(name: &str, arguments: &str) -> Result<()> {
    let mut cases = tool("python3");
    cases.args(["-B", &format!("{}/workers/{name}", env!("CARGO_MANIFEST_DIR"))]);
    cases.arg(pillion_test_kit::program::path("pillion")?).args(arguments.split(' '));
    let output = cases.output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}
