//! Scheduling, moving and cancelling events.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use pillion_outbox::scheduled::{self, Scheduled};
use pillion_outbox::{Due, Event, Selector};

use crate::service::{CONTEXT, count, database, rows, scheduled_table};

#[tokio::test]
async fn only_the_selected_events_are_moved_or_cancelled() -> Result<()> {
    let (_server, mut client) = database().await?;
    client.batch_execute(&scheduled_table("scheduled_events", "jsonb")).await?;
    let in_an_hour = Due::After(Duration::from_hours(1));
    let transaction = client.transaction().await?;
    let reminder = Event::new("order", 42, "Remind").json(&[1])?.trace_context(CONTEXT);
    let reminder = Selector::id(scheduled::schedule(&transaction, reminder, in_an_hour).await?);
    for (aggregate_type, id) in [("order", 42), ("order", 42), ("order", 43), ("parcel", 42)] {
        scheduled::schedule(&transaction, Event::new(aggregate_type, id, "TimedOut"), in_an_hour).await?;
    }
    let timeouts = Selector::new("order", 42, "TimedOut");
    for waiting in [2, 0] {
        assert_eq!(scheduled::reschedule(&transaction, &timeouts, in_an_hour).await?, waiting);
        assert_eq!(scheduled::cancel(&transaction, &timeouts).await?, waiting);
    }
    let fixed = Due::At(SystemTime::UNIX_EPOCH + Duration::new(4_102_444_800, 1));
    assert_eq!(scheduled::reschedule(&transaction, &reminder, fixed).await?, 1);
    transaction.commit().await?;

    assert_eq!(count(&client, "scheduled_events WHERE deliver_at - now() BETWEEN '30 min' AND '1 hour'").await?, 2);
    let moved = rows(&client, "scheduled_events WHERE deliver_at = '2100-01-01 00:00:00.000001Z'").await?;
    assert_eq!(moved, [("order".into(), "42".into(), "Remind".into(), Some("[1]".into()), Some(CONTEXT.into()))]);
    Ok(())
}

#[tokio::test]
async fn moving_retries_a_rejected_event_and_a_time_out_of_range_is_an_error() -> Result<()> {
    let (_server, mut client) = database().await?;
    client.batch_execute(&scheduled_table("timers", "bytea")).await?;
    let (table, past) = (Scheduled::new("timers".parse()?), Due::At(SystemTime::UNIX_EPOCH - Duration::from_secs(1)));
    let transaction = client.transaction().await?;
    let event = Selector::id(table.schedule(&transaction, Event::new("order", 42, "Due").bytes([0]), past).await?);
    transaction.batch_execute("UPDATE timers SET error = 'rejected'").await?;
    table.reschedule(&transaction, &event, past).await?;
    assert_eq!(count(transaction.client(), "timers WHERE deliver_at < now() AND error IS NULL").await?, 1);
    assert!(table.reschedule(&transaction, &event, Due::After(Duration::MAX)).await.is_err());
    Ok(())
}

#[tokio::test]
async fn an_event_in_a_new_trace_has_an_empty_context() -> Result<()> {
    let (_server, mut client) = database().await?;
    client.batch_execute(&scheduled_table("scheduled_events", "jsonb")).await?;
    let event = Event::new("report", "daily", "ReportDue").trace_context(CONTEXT).in_new_trace();
    let transaction = client.transaction().await?;
    scheduled::schedule(&transaction, event.clone(), Due::After(Duration::from_hours(24))).await?;
    pillion_outbox::outbox::insert(&transaction, event).await?;
    transaction.commit().await?;
    for table in ["scheduled_events", "outbox"] {
        assert_eq!(rows(&client, table).await?[0].4.as_deref(), Some(""));
    }
    Ok(())
}
