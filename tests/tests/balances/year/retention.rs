//! Keeps the time of an outage from counting against the retentions.
//!
//! Real retentions are days long, and pillion rightly stops if an outage outlasts them. This year's are about a minute, which
//! a slow machine can need for an upgrade or a restore. Events that call `resume_expiry` recover beside expiry, and all of
//! one event's recoveries must then fit into that minute. The other outages keep expiry suspended until they end.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{PATIENCE, wait_for};
use tokio::net::TcpStream;

use super::Year;
use super::service::Service;
use crate::databases::count;
use crate::workload::pause;

pub(super) const TOPIC_RETENTION: Duration = Duration::from_secs(60);
const SUSPENDED_RETENTION: Duration = Duration::from_secs(86_400);

/// The time for which the expiry of records has been suspended in the current outage.
#[derive(Default)]
pub(super) struct Suspension {
    started: Option<Instant>,
    earlier: Duration,
}

/// Suspends the expiry of records. Pruning continues, but a trigger in `service.sql` keeps the rows written from now on.
pub(super) async fn begin_outage(year: &mut Year) -> Result<()> {
    year.suspension = Suspension::default();
    suspend_expiry(year).await?;
    for service in &year.services {
        service.execute(&format!("INSERT INTO outage VALUES (now(), '{} ms')", service.retention_ms)).await?;
    }
    Ok(())
}

pub(super) async fn suspend_expiry(year: &mut Year) -> Result<()> {
    if year.suspension.started.is_none() {
        set_topic_retention(year, SUSPENDED_RETENTION).await?;
        year.suspension.started = Some(Instant::now());
    }
    Ok(())
}

/// Suspends expiry in topics that were created again during the outage, and thereby lost their settings.
pub(super) async fn suspend_expiry_again(year: &Year) -> Result<()> {
    set_topic_retention(year, SUSPENDED_RETENTION).await
}

/// Lets expiry continue from the record at which it was suspended. A recovery then runs beside it, and `retention.ms` tells
/// the recovery correctly which records may have expired.
pub(super) async fn resume_expiry(year: &mut Year) -> Result<()> {
    let started = year.suspension.started.take().context("expiry is not suspended")?;
    year.suspension.earlier += started.elapsed();
    set_topic_retention(year, TOPIC_RETENTION + year.suspension.earlier).await
}

/// Returns to the usual retentions, once the outage's events have been delivered and noted.
pub(super) async fn end_outage(year: &mut Year) -> Result<()> {
    year.until_caught_up().await?;
    for service in &year.services {
        service.execute("DELETE FROM outage").await?;
    }
    // The broker's time applies again, and waits for the subscriptions.
    alter_topics(year, "--unset retention.ms").await
}

/// Waits until pruning has deleted the oldest row that precedes the current outage.
pub(super) async fn until_oldest_row_is_pruned(service: &Service) -> Result<()> {
    let query = "SELECT min(created_at)::text FROM outbox";
    let oldest: String = service.database.connect().await?.query_one(query, &[]).await?.get(0);
    let rows = format!("outbox, outage WHERE created_at <= '{oldest}' AND created_at < outage.began_at");
    // The row must reach its retention, and a prune that an earlier event has interrupted may wait for a minute.
    let deadline = Instant::now() + 4 * PATIENCE;
    while count(&service.database, &rows).await? > 0 {
        ensure!(Instant::now() < deadline, "{} is not pruned", service.name);
        pause(500).await;
    }
    Ok(())
}

async fn set_topic_retention(year: &Year, retention: Duration) -> Result<()> {
    alter_topics(year, &format!("--set retention.ms={}", retention.as_millis())).await
}

async fn alter_topics(year: &Year, flags: &str) -> Result<()> {
    wait_for("the broker to listen", || async { Ok(TcpStream::connect(year.listener.address()).await.ok()) }).await?;
    for service in &year.services {
        year.client(&format!("topic alter {} {flags}", service.name)).succeed().await?;
    }
    Ok(())
}
