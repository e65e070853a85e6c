//! A timeout does not overtake a reply that was committed before its deadline.

use anyhow::Result;

use super::{INSERT, Project, TEN_SLOTS};
use crate::scene::until;

const TIMEOUTS: &str = "INSERT INTO pillion.scheduled_events (aggregatetype, aggregateid, type, payload, deliver_at)
    SELECT 'order', n, 'TimedOut', '4', now() FROM generate_series(1, 20) n";

#[tokio::test(flavor = "multi_thread")]
async fn timers_wait_for_another_services_backlog_and_for_its_recovery() -> Result<()> {
    for loses_slots in [false, true] {
        let project = Project::new(TEN_SLOTS, "").await?;
        project.stop(project.run_with_history().await?).await?;
        if loses_slots {
            project.drop_slots().await?;
        }
        let replies = format!(
            "{INSERT} SELECT 'statement', n, 'Sent', '0' FROM generate_series(1, 5000) n;
             {INSERT} SELECT 'order', n, 'Paid', '0' FROM generate_series(1, 20) n"
        );
        project.payments().await?.batch_execute(&replies).await?;
        project.execute(TIMEOUTS).await?;

        let _running = project.run().await?;
        let orders = project.orders().await?;
        until(&orders, "SELECT count(*) = 40 FROM pillion.received_events WHERE type IN ('Paid', 'TimedOut')").await?;
        let firsts = "SELECT DISTINCT ON (key) type FROM pillion.received_events WHERE type IN ('Paid', 'TimedOut') ORDER BY key, seq";
        let firsts = Vec::from_iter(orders.query(firsts, &[]).await?.iter().map(|row| row.get::<_, String>(0)));
        assert_eq!(firsts, ["Paid"; 20]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_database_delays_the_other_services_timers_only_briefly() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.execute("ALTER DATABASE payments ALLOW_CONNECTIONS false").await?;
    project.execute(TIMEOUTS).await?;
    let _running = project.run().await?;
    until(&project.orders().await?, "SELECT count(*) = 20 FROM pillion.outbox WHERE type = 'TimedOut'").await
}
