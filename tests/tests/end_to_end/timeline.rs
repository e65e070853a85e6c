//! The timeline of a deployment with several databases.

use std::net::TcpListener;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::Rows;

use crate::diagnosis::Scene;

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_hangs_does_not_hide_the_rows_of_the_others() -> Result<()> {
    // The kernel completes each connection to this listener, and nothing ever responds.
    let hanging = TcpListener::bind("127.0.0.1:0")?;
    let address = hanging.local_addr()?;
    let section = |number| {
        let name = format!("billing{number}");
        format!("[connector.{name}]\npostgres.url = 'postgresql://service@{address}/{name}'\nslot.name = '{name}'\n")
    };
    let scene = Scene::new(&String::from_iter((0..20).map(section))).await?;
    scene.command("outbox init --apply --connector default").succeed().await?;
    Rows::of("order").key("42").insert(&scene.client).await?;
    let mut broker = scene.command("broker").start().await?;

    let timeline = scene.command("timeline 42 --json").json().await?;
    let row = timeline["events"].get(0).with_context(|| format!("the row is missing: {timeline}"))?;
    assert_eq!(row["kind"], "outbox");
    assert_eq!(row["sender"], "default");
    assert!(timeline["notes"].to_string().contains("and 37 more: there was no response in time"), "{timeline}");
    broker.terminate().await
}
