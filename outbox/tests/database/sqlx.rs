use std::time::{Duration, SystemTime};

use anyhow::Result;
use opentelemetry::Context;
use opentelemetry::context::FutureExt as _;
use opentelemetry::trace::{TraceContextExt as _, Tracer as _, TracerProvider as _};
use opentelemetry_sdk::trace::SdkTracerProvider;
use pillion_outbox::sqlx::inbox::{self, Inbox};
use pillion_outbox::sqlx::outbox::{self, Outbox};
use pillion_outbox::sqlx::received::{self, Received};
use pillion_outbox::sqlx::scheduled;
use pillion_outbox::{Due, Event, Selector};
use serde_json::json;
use sqlx::{Connection as _, PgConnection, PgPool};
use uuid::Uuid;

use crate::service::{CONTEXT, count, database, deliver, outbox_table, rows, scheduled_table};

#[tokio::test]
async fn events_are_written_with_the_current_span_and_gone_after_a_rollback() -> Result<()> {
    let (server, client) = database().await?;
    let pool = PgPool::connect(&server.url()).await?;
    let mut transaction = pool.begin().await?;
    outbox::insert(&mut transaction, Event::new("order", 41, "TakenBack")).await?;
    transaction.rollback().await?;

    let provider = SdkTracerProvider::builder().build();
    let context = Context::new().with_span(provider.tracer("service").start("pay"));
    let write = async {
        let mut transaction = pool.begin().await?;
        outbox::insert(&mut transaction, Event::new("order", 42, "OrderPaid").json(&json!({"total": 100}))?).await?;
        transaction.commit().await?;
        anyhow::Ok(())
    };
    write.with_context(context.clone()).await?;

    let span = context.span();
    let span = span.span_context();
    let expected = format!("traceparent=00-{}-{}-01", span.trace_id(), span.span_id());
    let rows = rows(&client, "outbox").await?;
    assert_eq!(rows.len(), 1);
    assert_eq!((rows[0].1.as_str(), rows[0].3.as_deref()), ("42", Some(r#"{"total": 100}"#)));
    assert_eq!(rows[0].4.as_deref(), Some(expected.as_str()));
    Ok(())
}

#[tokio::test]
async fn many_events_keep_their_order_and_another_table_holds_bytes() -> Result<()> {
    const EVENTS: u32 = 2_500;
    let (server, client) = database().await?;
    client.batch_execute(&outbox_table("\"Out box\"", "bytea")).await?;
    let pool = PgPool::connect(&server.url()).await?;
    let mut transaction = pool.begin().await?;
    let bytes = |number: u32| Event::new("order", number, "Counted").bytes(number.to_be_bytes());
    let outbox = Outbox::new("Out box".parse()?);
    let ids = outbox.insert_all(&mut transaction, (0..EVENTS).map(bytes)).await?;
    outbox.insert(&mut transaction, Event::new("order", EVENTS, "Last")).await?;
    outbox::insert_all(&mut transaction, [Event::new("order", 1, "Elsewhere")]).await?;
    transaction.commit().await?;

    assert_eq!(ids.len(), EVENTS as usize);
    let rows = rows(&client, "\"Out box\"").await?;
    assert_eq!(rows.len(), EVENTS as usize + 1);
    for (number, row) in (0..EVENTS).zip(&rows) {
        assert_eq!((&row.1, row.3.as_deref()), (&number.to_string(), Some(format!("\\x{number:08x}").as_str())));
    }
    assert_eq!(count(&client, "outbox").await?, 1);
    Ok(())
}

#[tokio::test]
async fn an_event_is_acted_upon_once_and_forgotten_with_a_rollback() -> Result<()> {
    let (server, client) = database().await?;
    client.batch_execute("CREATE TABLE other (LIKE inbox INCLUDING ALL)").await?;
    let pool = PgPool::connect(&server.url()).await?;
    let event = Uuid::now_v7();
    let mut transaction = pool.begin().await?;
    assert!(inbox::once(&mut transaction, event).await?);
    transaction.rollback().await?;
    for is_first in [true, false] {
        let mut transaction = pool.begin().await?;
        assert_eq!(inbox::once(&mut transaction, event).await?, is_first);
        assert_eq!(Inbox::new("other".parse()?).once(&mut transaction, event).await?, is_first);
        transaction.commit().await?;
    }
    Ok(())
}

#[tokio::test]
async fn events_are_taken_in_order_per_key_and_continue_their_trace() -> Result<()> {
    let (server, client) = database().await?;
    let mut connection = PgConnection::connect(&server.url()).await?;
    deliver(&client, "public", "received_events").await?;
    let mut transaction = connection.begin().await?;
    let [placed, binary] = &received::take(&mut transaction, 10).await?[..] else { panic!("one event per key") };
    assert_eq!((placed.id.as_deref(), placed.event_type.as_deref()), (Some("a"), Some("Placed")));
    assert_eq!((placed.topic.as_str(), placed.key_text(), placed.json()?), ("orders", Some("42"), [100]));
    assert_eq!((&binary.key, &binary.payload), (&Some(vec![255]), &Some(vec![0, 255])));
    assert!(binary.key_text().is_none() && binary.json::<u8>().is_err());
    outbox::insert(&mut transaction, Event::new("payment", 42, "Paid").traced_by(&placed.context())).await?;
    transaction.commit().await?;
    assert_eq!(rows(&client, "outbox").await?[0].4.as_deref(), Some(CONTEXT));
    assert!(!received::fail(&mut connection, placed, "too late").await?);

    let mut transaction = connection.begin().await?;
    assert_eq!(received::take(&mut transaction, 1).await?[0].json::<Option<u8>>()?, None);
    assert_eq!(received::take(&mut transaction, 1).await?, []);
    Ok(())
}

#[tokio::test]
async fn a_failure_is_recorded_only_after_the_rollback() -> Result<()> {
    let (server, client) = database().await?;
    let mut connection = PgConnection::connect(&server.url()).await?;
    deliver(&client, "billing", "In box").await?;
    let table = Received::new("billing.In box".parse()?);
    let mut transaction = connection.begin().await?;
    let event = table.take_types(&mut transaction, &["Placed"], 1).await?.remove(0);
    assert!(table.fail(&mut transaction, &event, "too early").await.is_err());
    drop(transaction);
    assert!(table.fail(&mut connection, &event, "it's \0").await?);

    let retry = "UPDATE billing.\"In box\" SET retry_at = NULL WHERE retry_at > received_at RETURNING error";
    assert_eq!(client.query_one(retry, &[]).await?.get::<_, &str>(0), "it's \\0");
    let mut transaction = connection.begin().await?;
    let again = table.take_types(&mut transaction, &["Placed"], 1).await?.remove(0);
    assert_eq!((again.seq, again.attempts), (event.seq, 1));
    Ok(())
}

#[tokio::test]
async fn only_the_selected_events_are_moved_or_cancelled() -> Result<()> {
    let (server, client) = database().await?;
    let mut connection = PgConnection::connect(&server.url()).await?;
    client.batch_execute(&scheduled_table("scheduled_events", "jsonb")).await?;
    let in_an_hour = Due::After(Duration::from_hours(1));
    let mut transaction = connection.begin().await?;
    let reminder = Event::new("order", 42, "Remind").json(&[1])?.trace_context(CONTEXT);
    let reminder = Selector::id(scheduled::schedule(&mut transaction, reminder, in_an_hour).await?);
    for (aggregate_type, id) in [("order", 42), ("order", 42), ("order", 43), ("parcel", 42)] {
        scheduled::schedule(&mut transaction, Event::new(aggregate_type, id, "TimedOut"), in_an_hour).await?;
    }
    let timeouts = Selector::new("order", 42, "TimedOut");
    for waiting in [2, 0] {
        assert_eq!(scheduled::reschedule(&mut transaction, &timeouts, in_an_hour).await?, waiting);
        assert_eq!(scheduled::cancel(&mut transaction, &timeouts).await?, waiting);
    }
    let fixed = Due::At(SystemTime::UNIX_EPOCH + Duration::new(4_102_444_800, 1));
    assert_eq!(scheduled::reschedule(&mut transaction, &reminder, fixed).await?, 1);
    transaction.commit().await?;

    assert_eq!(count(&client, "scheduled_events WHERE deliver_at - now() BETWEEN '30 min' AND '1 hour'").await?, 2);
    let moved = rows(&client, "scheduled_events WHERE deliver_at = '2100-01-01 00:00:00.000001Z'").await?;
    assert_eq!(moved, [("order".into(), "42".into(), "Remind".into(), Some("[1]".into()), Some(CONTEXT.into()))]);
    Ok(())
}

#[tokio::test]
async fn a_worker_takes_only_its_own_types_in_each_keys_order() -> Result<()> {
    let (server, client) = database().await?;
    let mut connection = PgConnection::connect(&server.url()).await?;
    let refusal = received::request(&mut connection, &["Deleted"]).await;
    assert!(matches!(refusal, Err(pillion_outbox::RequestError::FunctionsOutdated)), "{refusal:?}");
    deliver(&client, "public", "received_events").await?;

    let mut taken = Vec::new();
    assert_eq!(received::request(&mut connection, &["Deleted", "Placed", "orders"]).await?, [""; 0]);
    for types in [&["Deleted"][..], &["Placed", "orders"], &["Deleted"]] {
        let mut transaction = connection.begin().await?;
        let events = received::take_types(&mut transaction, types, 10).await?;
        taken.push(Vec::from_iter(events.iter().map(|event| event.seq)));
        transaction.commit().await?;
    }
    assert_eq!(taken, [vec![], vec![1, 3], vec![2]]);
    Ok(())
}
