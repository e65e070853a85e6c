//! The order service starts the saga and ends it.
//!
//! It reserves the stock for an order and publishes `OrderPlaced`. If the payment completes, it confirms the order. If
//! the payment is declined, it compensates: it cancels the order and releases the stock.

use std::num::NonZeroU16;

use anyhow::Result;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use deadpool_postgres::Pool;
use minimal_saga::event::Event;
use minimal_saga::{consumer, database, shutdown_signal, telemetry};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_postgres::Transaction;
use tracing::{Instrument, error, info, info_span};

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS stock (item text PRIMARY KEY, price bigint NOT NULL, available integer NOT NULL);
    CREATE TABLE IF NOT EXISTS orders (
        id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        item text NOT NULL,
        quantity integer NOT NULL,
        status text NOT NULL DEFAULT 'pending'
    );
    INSERT INTO stock VALUES ('book', 30, 10) ON CONFLICT DO NOTHING;";

#[derive(Deserialize)]
struct NewOrder {
    customer: String,
    item: String,
    quantity: NonZeroU16,
}

#[tokio::main]
async fn main() -> Result<()> {
    let traces = telemetry::init("orders")?;
    let pool = database::connect("orders", TABLES).await?;

    let routes = Router::new().route("/orders", post(post_order)).route("/orders/{id}", get(get_order));
    let listener = TcpListener::bind(std::env::var("HTTP_LISTEN").unwrap_or("127.0.0.1:8080".into())).await?;
    info!("listening on http://{}", listener.local_addr()?);

    let result = tokio::select! {
        result = axum::serve(listener, routes.with_state(pool.clone())) => result.map_err(Into::into),
        result = consumer::run("orders", "outbox.event.payment", &pool, finish_order) => result,
        result = shutdown_signal() => result,
    };
    let _ = traces.shutdown(); // An unreachable collector is not a failure of the service.
    result
}

/// Step 1: reserves the stock, stores the order and publishes `OrderPlaced`, all in one transaction.
///
/// Returns the order's ID, or `None` if there is not enough stock.
async fn place_order(pool: &Pool, order: NewOrder) -> Result<Option<i64>> {
    let quantity = i32::from(order.quantity.get());
    let mut client = pool.get().await?;
    let transaction = client.transaction().await?;

    let reserve =
        "UPDATE stock SET available = available - $2 WHERE item = $1 AND available >= $2 RETURNING price * $2";
    let Some(reserved) = transaction.query_opt(reserve, &[&order.item, &quantity]).await? else { return Ok(None) };
    let insert = "INSERT INTO orders (item, quantity) VALUES ($1, $2) RETURNING id";
    let order_id = transaction.query_one(insert, &[&order.item, &quantity]).await?.get(0);
    Event::OrderPlaced { order_id, customer: order.customer, amount: reserved.get(0) }.publish(&transaction).await?;

    transaction.commit().await?;
    info!("order {order_id} placed, stock reserved");
    Ok(Some(order_id))
}

/// Step 3: confirms the order, or compensates for step 1. Step 2 is in `payments.rs`.
async fn finish_order(transaction: &Transaction<'_>, event: Event) -> Result<()> {
    match event {
        Event::PaymentCompleted { order_id } => {
            transaction.execute("UPDATE orders SET status = 'confirmed' WHERE id = $1", &[&order_id]).await?;
            info!("order {order_id} confirmed");
        }
        // Step 1 has committed and cannot be rolled back. A new transaction reverses its effect.
        Event::PaymentDeclined { order_id } => {
            transaction.execute("UPDATE orders SET status = 'cancelled' WHERE id = $1", &[&order_id]).await?;
            let release = "UPDATE stock SET available = available + quantity FROM orders
                           WHERE orders.id = $1 AND orders.item = stock.item";
            transaction.execute(release, &[&order_id]).await?;
            info!("order {order_id} cancelled, stock released");
        }
        Event::OrderPlaced { .. } => {}
    }
    Ok(())
}

type Response = Result<Json<Value>, (StatusCode, &'static str)>;

/// `POST /orders` responds as soon as the order is stored. The saga continues in the background.
async fn post_order(State(pool): State<Pool>, headers: HeaderMap, Json(order): Json<NewOrder>) -> Response {
    let span = info_span!("POST /orders", otel.kind = "server");
    telemetry::continue_trace(&span, |name| headers.get(name)?.to_str().ok());
    let id = place_order(&pool, order).instrument(span).await.map_err(internal_error)?;
    let id = id.ok_or((StatusCode::CONFLICT, "out of stock"))?;
    Ok(Json(json!({ "id": id, "status": "pending" })))
}

/// `GET /orders/{id}` has no span, so polling it creates no traces.
async fn get_order(State(pool): State<Pool>, Path(id): Path<i64>) -> Response {
    let client = pool.get().await.map_err(internal_error)?;
    let row = client.query_opt("SELECT status FROM orders WHERE id = $1", &[&id]).await.map_err(internal_error)?;
    let status: String = row.ok_or((StatusCode::NOT_FOUND, "no such order"))?.get(0);
    Ok(Json(json!({ "id": id, "status": status })))
}

fn internal_error(error: impl Into<anyhow::Error>) -> (StatusCode, &'static str) {
    error!("{:#}", error.into());
    (StatusCode::INTERNAL_SERVER_ERROR, "internal error")
}
