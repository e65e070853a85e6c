//! Recalls the topics to which a connector sent before this process started.
//!
//! A connector that starts to stream learns most of them from its progress record. That leaves the connectors that do not
//! stream, the topics whose events have no key, and `delivery=at-least-once`, which stores no progress.

use std::time::Duration;

use tokio::time::timeout;

use crate::catalog::Catalog;
use crate::handle::Connector;
use crate::postgres::profile::MONITOR;
use crate::postgres::quoting::identifier;
use crate::postgres::{Control, ask};
use crate::publish::authorship;
use crate::router::TopicRoute;
use crate::status::State;

const STEP_TIME_MAX: Duration = Duration::from_secs(5);
const SAMPLED_ROWS: usize = 10_000;
const ROUTES_MAX: usize = 100;

/// Adds the topics to the connector's status. A source that fails is skipped, because the connector reports that itself.
pub async fn recall_destinations(connector: &Connector) {
    if connector.status.snapshot().state != State::Streaming {
        let _ = timeout(STEP_TIME_MAX, authorship::recall_destinations(connector)).await;
    }
    if !connector.capture.is_enabled() {
        let _ = timeout(STEP_TIME_MAX, sample_outboxes(connector)).await;
    }
}

async fn sample_outboxes(connector: &Connector) -> Option<()> {
    let route = TopicRoute::new(&connector.router.topic_regex, &connector.router.topic_replacement).ok()?;
    let control = Control::connect(&connector.postgres).await.ok()?;
    let catalog = Catalog::of(control.client(), &connector.tables, &connector.publication).await.ok()?;
    for table in catalog.tables {
        let query = format!(
            "{MONITOR} SELECT DISTINCT route
            FROM (SELECT left({}::text, 1000) AS route FROM {} LIMIT {SAMPLED_ROWS}) sample LIMIT {ROUTES_MAX}",
            identifier(&connector.router.route_by),
            table.name().quoted()
        );
        let rows = ask(control.client(), &query).await.ok()?;
        for topic in rows.iter().filter_map(|row| route.topic(row.get(0)?).ok()) {
            connector.status.add_destination(&topic);
        }
    }
    Some(())
}
