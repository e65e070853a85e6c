//! Taking and failing events, on the SQL of a real subscription.

use anyhow::Result;
use pillion_outbox::received::{self, Received};
use pillion_outbox::{Event, RequestError, outbox};

use crate::service::{CONTEXT, database, deliver, rows};

#[tokio::test]
async fn events_are_taken_in_order_per_key_and_continue_their_trace() -> Result<()> {
    let (_server, mut client) = database().await?;
    deliver(&client, "public", "received_events").await?;
    let transaction = client.transaction().await?;
    let [placed, binary] = &received::take(&transaction, 10).await?[..] else { panic!("one event per key") };
    assert_eq!((placed.id.as_deref(), placed.event_type.as_deref()), (Some("a"), Some("Placed")));
    assert_eq!((placed.topic.as_str(), placed.key_text(), placed.json()?), ("orders", Some("42"), [100]));
    assert_eq!((&binary.key, &binary.payload), (&Some(vec![255]), &Some(vec![0, 255])));
    assert!(binary.key_text().is_none() && binary.json::<u8>().is_err());
    outbox::insert(&transaction, Event::new("payment", 42, "Paid").traced_by(&placed.context())).await?;
    transaction.commit().await?;
    assert_eq!(rows(&client, "outbox").await?[0].4.as_deref(), Some(CONTEXT));
    assert!(!received::fail(&client, placed, "too late").await?);

    let transaction = client.transaction().await?;
    assert_eq!(received::take(&transaction, 1).await?[0].json::<Option<u8>>()?, None);
    assert_eq!(received::take(&transaction, 1).await?, []);
    Ok(())
}

#[tokio::test]
async fn a_failure_is_recorded_only_after_the_rollback() -> Result<()> {
    let (_server, mut client) = database().await?;
    deliver(&client, "billing", "In box").await?;
    let table = Received::new("billing.In box".parse()?);
    let transaction = client.transaction().await?;
    let event = table.take_types(&transaction, &["Placed"], 1).await?.remove(0);
    assert!(table.fail(transaction.client(), &event, "too early").await.is_err());
    drop(transaction);
    assert!(table.fail(&client, &event, "it's \0").await?);

    let retry = "UPDATE billing.\"In box\" SET retry_at = NULL WHERE retry_at > received_at RETURNING error";
    assert_eq!(client.query_one(retry, &[]).await?.get::<_, &str>(0), "it's \\0");
    let transaction = client.transaction().await?;
    let again = table.take_types(&transaction, &["Placed"], 1).await?.remove(0);
    assert_eq!((again.seq, again.attempts), (event.seq, 1));
    Ok(())
}

#[tokio::test]
async fn a_worker_takes_only_its_own_types_in_each_keys_order() -> Result<()> {
    let (_server, mut client) = database().await?;
    let refusal = received::request(&mut client, &["Deleted"]).await;
    assert!(matches!(refusal, Err(RequestError::FunctionsOutdated)), "{refusal:?}");
    deliver(&client, "public", "received_events").await?;

    let mut taken = Vec::new();
    assert_eq!(received::request(&mut client, &["Deleted", "Placed", "orders"]).await?, [""; 0]);
    for types in [&["Deleted"][..], &["Placed", "orders"], &["Deleted"]] {
        let transaction = client.transaction().await?;
        let events = received::take_types(&transaction, types, 10).await?;
        taken.push(Vec::from_iter(events.iter().map(|event| event.seq)));
        transaction.commit().await?;
    }
    assert_eq!(taken, [vec![], vec![1, 3], vec![2]]);
    Ok(())
}
