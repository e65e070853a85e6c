//! What the console and `pillion status` report while they cannot know the state of a database or of a new process.

use anyhow::Result;
use pillion_test_kit::{Running, wait_for};
use serde_json::{Value, json};

use crate::diagnosis::Scene;

async fn overview_when(running: &Running, what: &str, is_it: impl Fn(&Value) -> bool) -> Result<Value> {
    wait_for(what, || async {
        let overview: Value = running.get("/api/overview").await?.body;
        Ok(is_it(&overview).then_some(overview))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn status_gives_up_on_a_database_that_never_responds() -> Result<()> {
    let scene = Scene::new("").await?;
    let mut running = scene.run("").await?;
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let command = format!("status --json --timeout 3s --postgres postgres://relay@{}/shop", silent.local_addr()?);
    let status = scene.command(&command).json().await?;
    assert!(status["connectors"][0]["error"].to_string().contains("did not respond within 3"), "{status}");
    running.terminate().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_is_still_checking_before_it_reports_no_problems() -> Result<()> {
    let scene = Scene::new("").await?;
    let mut running = scene.run("").await?;
    let overview = overview_when(&running, "the end of the checks", |it| it["isChecking"] == false).await?;
    assert_eq!(overview["problems"], json!([]));
    assert!(scene.command("status").succeed().await?.contains("no problems"));
    running.terminate().await
}
