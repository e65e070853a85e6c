//! What the doctor and `outbox status` say where rows are polled: nothing about slots.

use anyhow::Result;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::admin::{doctor, health, prune, republish};
use pillion_cdc::preflight::Check;
use pillion_cdc::{ConnectorConfig, SourceMode};
use pillion_test_postgres::Server;

use crate::findings::assert_says;
use crate::recorder::Recorder;
use crate::{config, start};

/// A server that decodes nothing, and a table that polling may go by.
async fn polled() -> Result<(Server, tokio_postgres::Client, ConnectorConfig)> {
    let server = Server::start_with(&["wal_level=replica"]).await?;
    let client = server.connect().await?;
    client
        .batch_execute(
            "create table outbox (id uuid primary key, aggregatetype text, aggregateid text, type text, payload jsonb,
                 place bigserial, at timestamptz default now(), xid xid8, late int);
             create role reader login",
        )
        .await?;
    let mut config = config(&server);
    config.auto_init = false;
    config.source_options.mode = SourceMode::Polling;
    config.postgres = server.url().replace("postgres@", "reader@").parse()?;
    Ok((server, client, config))
}

#[tokio::test]
async fn the_doctor_wants_nothing_of_replication_and_a_table_that_may_be_read() -> Result<()> {
    let (_server, client, mut config) = polled().await?;
    assert_says(&config, Check::Tables, Verdict::Failed, "GRANT SELECT ON \"public\".\"outbox\" TO \"reader\"").await;
    client.batch_execute("grant select on outbox to reader").await?;
    assert_says(&config, Check::Columns, Verdict::Warning, "Set polling.column").await;
    config.set("polling.column", "place")?;
    let findings = doctor::examine_database(&config).await;
    assert!(findings.iter().all(|found| found.verdict == Verdict::Passed), "{findings:#?}");
    assert_says(&config, Check::Replication, Verdict::Passed, "not needed with source.mode=polling").await;
    let running = start(config.clone(), &Recorder::default());
    running.until_streaming().await;
    assert_says(&config, Check::Role, Verdict::Passed, "pillion is polled by pillion (process").await;
    running.stop().await?;
    config.tables = vec!["elsewhere".parse()?];
    assert_says(&config, Check::Tables, Verdict::Failed, "public.elsewhere does not exist").await;
    Ok(())
}

#[tokio::test]
async fn doctor_accepts_seq_as_the_order_only_if_it_is_an_identity_column() -> Result<()> {
    let (_server, client, config) = polled().await?;
    client.batch_execute("grant select on outbox to reader; alter table outbox add seq bigint not null").await?;
    assert_says(&config, Check::Columns, Verdict::Warning, "Set polling.column").await;
    client.batch_execute("alter table outbox alter seq add generated always as identity").await?;
    assert_says(&config, Check::Columns, Verdict::Passed, "").await;
    Ok(())
}

#[tokio::test]
async fn the_doctor_looks_at_the_columns_that_polling_goes_by() -> Result<()> {
    let (_server, client, mut config) = polled().await?;
    client.batch_execute("grant select on outbox to reader").await?;
    config.set("polling.column", "gone")?;
    assert_says(&config, Check::Columns, Verdict::Failed, "no column gone, which polling.column names").await;
    config.set("polling.column", "at")?;
    assert_says(&config, Check::Columns, Verdict::Warning, "SET DEFAULT clock_timestamp()").await;
    config.set("polling.column", "place")?;
    assert_says(&config, Check::Columns, Verdict::Passed, "").await;
    config.set("polling.transaction.column", "late")?;
    assert_says(&config, Check::Columns, Verdict::Failed, "requires xid8").await;
    config.set("polling.transaction.column", "xid")?;
    assert_says(&config, Check::Columns, Verdict::Warning, "SET DEFAULT pg_current_xact_id()").await;
    assert_says(&config, Check::Columns, Verdict::Warning, "CREATE INDEX CONCURRENTLY").await;
    client
        .batch_execute("alter table outbox alter xid set default pg_current_xact_id(); create index on outbox (xid)")
        .await?;
    assert_says(&config, Check::Columns, Verdict::Passed, "").await;
    config.set("table.field.event.key", "customer")?;
    assert_says(&config, Check::Columns, Verdict::Failed, "table.field.event.key names").await;
    Ok(())
}

#[tokio::test]
async fn status_says_who_polls_nothing_is_republished_beside_it_and_pruning_asks_the_cluster() -> Result<()> {
    let (_server, client, config) = polled().await?;
    client.batch_execute("grant select on outbox to reader").await?;
    let running = start(config.clone(), &Recorder::default());
    running.until_streaming().await;
    let health = health::health(&config).await?;
    let polling = health.polling.expect("rows are polled");
    assert!(polling.holder.is_some_and(|holder| holder.starts_with("pillion (process")));
    assert_eq!((polling.rows_waiting, health.slot), (None, None));
    assert!(health.cluster.is_err(), "there is none");
    // Publishing again beside it would put newer events before older ones.
    let from = republish::RepublishFrom::Id(crate::id(0));
    let error = republish::republish_with(&config, &from, &Recorder::idempotent()).await.unwrap_err();
    assert!(matches!(error, republish::RepublishError::Running { .. }), "{error}");
    running.stop().await?;
    let older_than = std::time::Duration::ZERO;
    let options = prune::PruneOptions { older_than, batch: 100, wait: older_than, dry_run: false };
    let error = prune::prune(&config, &options).await.unwrap_err();
    assert!(error.to_string().contains("nothing was removed"), "{error}");
    Ok(())
}
