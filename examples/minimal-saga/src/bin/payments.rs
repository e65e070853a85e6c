//! The payment service charges the customer for each order, and publishes the outcome.

use anyhow::Result;
use minimal_saga::event::Event;
use minimal_saga::{consumer, database, shutdown_signal, telemetry};
use tokio_postgres::Transaction;
use tracing::info;

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS accounts (customer text PRIMARY KEY, balance bigint NOT NULL);
    INSERT INTO accounts VALUES ('alice', 100), ('bob', 10) ON CONFLICT DO NOTHING;";

#[tokio::main]
async fn main() -> Result<()> {
    let traces = telemetry::init("payments")?;
    let pool = database::connect("payments", TABLES).await?;
    info!("waiting for orders");

    let result = tokio::select! {
        result = consumer::run("payments", "outbox.event.order", &pool, charge) => result,
        result = shutdown_signal() => result,
    };
    let _ = traces.shutdown(); // An unreachable collector is not a failure of the service.
    result
}

/// Step 2: charges the customer if the balance allows it. The charge and its event commit together.
async fn charge(transaction: &Transaction<'_>, event: Event) -> Result<()> {
    let Event::OrderPlaced { order_id, customer, amount } = event else { return Ok(()) };

    let debit = "UPDATE accounts SET balance = balance - $2 WHERE customer = $1 AND balance >= $2";
    if transaction.execute(debit, &[&customer, &amount]).await? == 1 {
        info!("order {order_id} paid");
        Event::PaymentCompleted { order_id }.publish(transaction).await
    } else {
        info!("order {order_id} declined: insufficient funds");
        Event::PaymentDeclined { order_id }.publish(transaction).await
    }
}
