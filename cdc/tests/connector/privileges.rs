//! What a role may not do, found by the doctor beforehand, each with its fix.

use anyhow::Result;
use pillion_cdc::SnapshotMode;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::preflight::Check;
use pillion_cdc::setup::Setup;
use pillion_test_postgres::Server;

use crate::config;
use crate::findings::{assert_says, of};

#[tokio::test]
async fn a_role_that_may_not_connect_or_read_what_a_snapshot_reads_is_told_what_to_grant() -> Result<()> {
    let server = Server::start().await?;
    let client = server.connect().await?;
    let mut config = config(&server);
    crate::set_up(&config, &Setup::default()).await?;
    client.batch_execute("create role reader login replication").await?;
    config.postgres = server.url().replace("postgres@", "reader@").parse()?;
    // Rows that come from the stream need no such right, and those of a slot that is there are read already.
    config.source_options.snapshot = SnapshotMode::Initial;
    assert_says(&config, Check::Tables, Verdict::Passed, "published").await;
    config.slot = "missing".to_owned();
    assert_says(&config, Check::Tables, Verdict::Failed, r#"GRANT SELECT ON "public"."outbox" TO "reader""#).await;
    client.batch_execute("grant select on outbox to reader").await?;
    assert_says(&config, Check::Tables, Verdict::Passed, "published").await;

    client.batch_execute("revoke connect on database postgres from public").await?;
    assert_says(&config, Check::Connection, Verdict::Failed, "permission denied for database").await;
    assert_says(&config, Check::Connection, Verdict::Failed, "CONNECT").await;
    assert!(of(&config, Check::Slot).await.iter().all(|found| found.verdict == Verdict::Skipped));
    Ok(())
}
