//! `POST /orders`: an order, its saga and the first event, in one transaction.

use anyhow::Result;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;
use serde_json::json;
use tracing::info_span;
use uuid::Uuid;

use super::Orders;
use crate::events::{Order, Style};
use crate::http::Failure;
use crate::trace_context;
use crate::traced::Traced as _;

/// Longest name of a customer or an item that is taken, in bytes.
const TEXT_BYTES_MAX: usize = 255;

/// The body of the request.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewOrder {
    customer: String,
    sku: String,
    quantity: i32,
    amount_cents: i64,
    #[serde(default)]
    style: Style,
}

/// Answers as soon as the order is durable; how it ends is for `GET /orders/{id}`.
pub(super) async fn place_order(State(orders): State<Orders>, Json(new): Json<NewOrder>) -> Result<Response, Failure> {
    let is_text = |text: &str| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains('\0');
    if new.quantity < 1 || new.amount_cents < 0 || !is_text(&new.customer) || !is_text(&new.sku) {
        let error = "quantity must be at least 1, amountCents must not be negative, and customer and sku must have 1 to 255 bytes";
        return Ok((StatusCode::UNPROCESSABLE_ENTITY, Json(json!({ "error": error }))).into_response());
    }
    let order = Order {
        order_id: Uuid::now_v7(),
        customer: new.customer,
        sku: new.sku,
        quantity: new.quantity,
        amount_cents: new.amount_cents,
        style: new.style,
        reason: None,
    };
    let order_id = order.order_id;
    orders.group_commit.create(order).traced(info_span!("create order", order.id = %order_id)).await?;
    let trace_id = trace_context::current_trace_id().map(|id| id.to_string());
    let body = json!({ "orderId": order_id, "traceId": trace_id, "style": new.style });
    Ok((StatusCode::ACCEPTED, Json(body)).into_response())
}
