//! A database's owner keeps its routines after an administrator has run the setup.

use anyhow::Result;
use pillion_test_kit::program::succeed;

use super::{Project, TEN_SLOTS, until_healthy};

/// Dumps the database of orders as its owner, and restores it into a new one, which is dropped again.
async fn dump_and_restore(project: &Project, flags: &[&str]) -> Result<()> {
    let url = |database: &str| format!("postgresql://shop@{}/{database}", project.proxy.address());
    let tool = |name: &str| pillion_test_kit::program::tool(project.postgres.binaries().join(name));
    let dump = project.path("dump");
    succeed(tool("pg_dump").args(["--format=custom", "--file"]).arg(&dump).arg(url("orders"))).await?;
    project.execute("CREATE DATABASE copy OWNER shop").await?;
    succeed(tool("pg_restore").args(flags).args(["--exit-on-error", "--dbname", &url("copy")]).arg(&dump)).await?;
    let copy = project.postgres.connect_to("copy").await?;
    assert_eq!(copy.query("TABLE pillion.outbox", &[]).await?.len(), 3);
    project.execute("DROP DATABASE copy WITH (FORCE)").await
}

#[tokio::test]
async fn the_owner_dumps_restores_and_drops_its_database() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let server = project.postgres.connect().await?;
    for statement in
        ["CREATE ROLE shop LOGIN", "CREATE ROLE worker", "DROP DATABASE orders", "CREATE DATABASE orders OWNER shop"]
    {
        server.batch_execute(statement).await?;
    }
    let summary = project.setup().args(["--worker-role", "worker"]).succeed().await?;
    assert!(!summary.contains("--no-owner"), "{summary}");
    let running = project.run_with_history().await?;
    dump_and_restore(&project, &[]).await?;
    project.stop(running).await?;
    server.batch_execute("SET ROLE shop").await?;
    Ok(server.batch_execute("DROP DATABASE orders").await?)
}

#[tokio::test]
async fn the_setup_repairs_a_running_project() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    // The objects now belong to other roles than the database, as they do after the setup of release 0.3.0.
    project
        .execute(
            "CREATE ROLE shop LOGIN; ALTER DATABASE orders OWNER TO shop;
             CREATE ROLE migrations; ALTER TABLE pillion.scheduled_events OWNER TO migrations",
        )
        .await?;
    assert!(format!("{:#}", dump_and_restore(&project, &[]).await.unwrap_err()).contains("permission denied"));
    assert!(project.setup().succeed().await?.contains("scheduled_events, so it needs --no-owner"));
    dump_and_restore(&project, &["--no-owner"]).await?;
    project.send(4..=4).await?;
    project.assert_delivered(&running, 4).await?;
    until_healthy(&running).await
}
