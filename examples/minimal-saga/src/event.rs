//! The events of the saga, and how a service publishes them.

use anyhow::Result;
use pillion_outbox::outbox;
use serde::{Deserialize, Serialize};
use tokio_postgres::Transaction;

/// An event, as the JSON value of a Kafka record.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Event {
    /// The stock is reserved, and the order waits for its payment.
    OrderPlaced { order_id: i64, customer: String, amount: i64 },
    /// The customer has paid.
    PaymentCompleted { order_id: i64 },
    /// The customer cannot pay.
    PaymentDeclined { order_id: i64 },
}

impl Event {
    /// Inserts the event into the outbox table, together with the current trace context.
    ///
    /// The service never produces to Kafka itself. pillion publishes the row if, and only if, the transaction commits.
    pub async fn publish(&self, transaction: &Transaction<'_>) -> Result<()> {
        // The aggregate type selects the topic, `outbox.event.<aggregate type>`. The order ID becomes the record's
        // key, which keeps the events of one order in sequence.
        let row = match self {
            Event::OrderPlaced { order_id, .. } => pillion_outbox::Event::new("order", order_id, "OrderPlaced"),
            Event::PaymentCompleted { order_id } => pillion_outbox::Event::new("payment", order_id, "PaymentCompleted"),
            Event::PaymentDeclined { order_id } => pillion_outbox::Event::new("payment", order_id, "PaymentDeclined"),
        };
        outbox::insert(transaction, row.json(self)?).await?;
        Ok(())
    }
}
