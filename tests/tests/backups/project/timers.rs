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
async fn the_wait_begins_again_after_an_outage_that_the_other_service_noticed_first() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let (orders, payments, server) =
        (project.orders().await?, project.payments().await?, project.postgres.connect().await?);
    for name in ["payments", "orders"] {
        server.batch_execute(&format!("ALTER DATABASE {name} ALLOW_CONNECTIONS false")).await?;
        let end = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay' AND datname = '{name}'"
        );
        server.batch_execute(&end).await?;
        super::until_problems(&running, |list| list.contains(&format!(r#""kind":"connector","name":"{name}""#)))
            .await?;
    }
    payments.batch_execute(&format!("{INSERT} SELECT 'order', n, 'Paid', '0' FROM generate_series(1, 20) n")).await?;
    orders.batch_execute(TIMEOUTS).await?;

    server.batch_execute("ALTER DATABASE orders ALLOW_CONNECTIONS true").await?;
    until(&orders, "SELECT count(*) = 20 FROM pillion.outbox WHERE type = 'TimedOut'").await?;
    let has_waited =
        "SELECT bool_and(created_at > backend_start + interval '20 s') FROM pillion.outbox, pg_stat_activity
        WHERE type = 'TimedOut' AND backend_type = 'walsender' AND datname = 'orders'";
    assert!(orders.query_one(has_waited, &[]).await?.get::<_, bool>(0));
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
