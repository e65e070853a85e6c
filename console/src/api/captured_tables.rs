//! The tables that connectors capture, with their topics, change counts and snapshots.

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_cdc::{TableOperation, TableStatus};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::rows::{Rows, respond};
use super::{Api, Page, connectors};
use crate::internal::{CapturedTable, TableSnapshot};
use crate::memory::Reservation;

/// The connector whose tables are listed; all connectors by default.
#[derive(Debug, Deserialize)]
pub(super) struct Selection {
    connector: Option<String>,
}

/// Handles `/api/captured-tables`. Tables with a running snapshot come first, so that they are on the first page.
pub(super) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(page): Query<Page>,
    Query(selection): Query<Selection>,
) -> Result<Response, ApiError> {
    let connectors = match &selection.connector {
        Some(name) => vec![connectors::find(&api, name)?],
        None => api.watched.connectors(),
    };
    let mut rows = Rows::new(memory.bytes() / 3);
    let listed = memory.run_blocking(move || {
        let (is_wanted, mut total) = (page.filter(), 0);
        for is_running in [true, false] {
            for connector in &connectors {
                let tables = connector.status.tables().filter(|table| table.snapshot.is_running() == is_running);
                for table in tables.filter(|one| is_wanted(&one.table.to_string()) && api.watched.may_see_table(one)) {
                    if total >= page.skip && rows.len() < page.limit() {
                        let _ = rows.push(&row(&connector.name, &table));
                    }
                    total += 1;
                }
            }
        }
        respond(json!({ "total": total }), [("tables", rows)])
    });
    Ok(listed.await?)
}

fn row(connector: &str, table: &TableStatus) -> Value {
    let changes = TableOperation::ALL.iter().map(|operation| (operation.name().to_owned(), table.count(*operation)));
    json!(CapturedTable {
        connector: connector.to_owned(),
        table: table.table.to_string(),
        topic: table.topic.to_string(),
        changes: changes.collect(),
        snapshot: TableSnapshot {
            state: table.snapshot.state.name().to_owned(),
            rows_read: table.snapshot.rows_read,
            rows_estimated: table.snapshot.rows_estimated,
        },
    })
}
