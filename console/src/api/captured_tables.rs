//! The tables that connectors capture, with their topics, change counts, snapshots and staleness.

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use pillion_cdc::{StaleState, TableOperation, TableStatus};
use pillion_trace_context::redact;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::rows::Rows;
use super::{Api, Page, connectors};
use crate::documents::{CapturedTable, Staleness, TableSnapshot};
use crate::memory::Reservation;

/// The connector whose tables are listed; all connectors by default.
#[derive(Debug, Deserialize)]
pub(super) struct Selection {
    connector: Option<String>,
}

/// The groups of the list, so that the tables that matter are on the first page.
#[derive(Clone, Copy, PartialEq)]
enum Group {
    NeedsOperator,
    Snapshotting,
    Resynchronizing,
    Current,
}

impl Group {
    const IN_ORDER: [Self; 4] = [Self::NeedsOperator, Self::Snapshotting, Self::Resynchronizing, Self::Current];

    fn of(table: &TableStatus) -> Self {
        match &table.stale {
            Some(stale) if stale.state != StaleState::Resynchronizing => Self::NeedsOperator,
            _ if table.snapshot.is_running() => Self::Snapshotting,
            Some(_) => Self::Resynchronizing,
            None => Self::Current,
        }
    }
}

/// Handles `/api/captured-tables`. The numbers of stale and hidden tables ignore the search.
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
        let (is_wanted, mut total, mut stale) = (page.filter(), 0, 0);
        for group in Group::IN_ORDER {
            for connector in &connectors {
                let tables = connector.status.tables().filter(|table| Group::of(table) == group);
                for table in tables.filter(|one| api.watched.may_see_table(one)) {
                    stale += usize::from(table.stale.is_some());
                    if !is_wanted(&table.table.to_string()) {
                        continue;
                    }
                    if total >= page.skip && rows.len() < page.limit() {
                        let _ = rows.push(&row(&connector.name, &table));
                    }
                    total += 1;
                }
            }
        }
        let hidden =
            connectors.iter().flat_map(|one| one.status.tables()).filter(|one| !api.watched.may_see_table(one));
        page.respond(json!({ "stale": stale, "hidden": hidden.count() }), total, "tables", rows)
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
        stale: table
            .stale
            .as_ref()
            .map(|stale| Staleness { state: stale.state.name().to_owned(), reason: redact::text(&stale.reason) }),
    })
}
