//! The list of consumer groups and share groups with their lag, in all topics or in one.

use std::ops::ControlFlow;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use pillion_broker::BrokerObserver;
use pillion_client::GroupListing;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::error::ApiError;
use super::group::Group;
use super::rows::{Rows, respond};
use super::{Api, Page};
use crate::memory::Reservation;
use crate::problems::SUBSCRIPTION_PREFIX;

/// Another cluster has to be asked about each group, so a page ends after this time.
const PAGE_TIME_MAX: Duration = Duration::from_secs(3);

/// The groups to list.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Selection {
    /// Omits the groups of subscriptions.
    #[serde(default)]
    hide_internal: bool,
    /// Lists only the groups that read this topic, with their lag in it.
    topic: Option<String>,
}

impl Selection {
    fn has(&self, group: &str) -> bool {
        !(self.hide_internal && group.starts_with(SUBSCRIPTION_PREFIX))
    }

    fn has_topic(&self, topic: &str) -> bool {
        self.topic.as_deref().is_none_or(|only| only == topic)
    }
}

/// The numbers are unknown for a group that is no consumer group or share group.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    name: &'a str,
    state: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    protocol_type: &'a str,
    members: Option<usize>,
    topics: Option<usize>,
    lag: Option<u64>,
}

/// Handles `/api/groups`.
pub(super) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(page): Query<Page>,
    Query(selection): Query<Selection>,
) -> Result<Response, ApiError> {
    let rows = Rows::new(memory.bytes() / 3);
    // A follower runs no coordinators.
    match api.watched.broker().filter(|_| !api.watched.is_follower()) {
        Some(broker) => memory.run_blocking(move || own_page(&broker, &page, &selection, rows)).await?,
        None => remote_page(&api, &memory, &page, &selection, rows).await,
    }
}

/// A page of the groups of the broker in this process. It may block.
fn own_page(broker: &BrokerObserver, page: &Page, selection: &Selection, mut rows: Rows) -> Result<Response, ApiError> {
    let matches = page.filter();
    let is_wanted = |name: &str| selection.has(name) && matches(name);
    let mut next = page.skip;
    let total = broker.visit_typed_groups(&is_wanted, page.skip, &mut |mut group, protocol_type, kind| {
        group.topics.retain(|read| selection.has_topic(&read.topic));
        if selection.topic.is_none() || !group.topics.is_empty() {
            if rows.len() == page.limit() {
                return ControlFlow::Break(());
            }
            rows.push(&json!(Row {
                name: &group.name,
                state: group.state,
                kind,
                protocol_type,
                members: Some(group.members),
                topics: Some(group.topics.len()),
                lag: Some(group.lag()),
            }))?;
        }
        next += 1;
        ControlFlow::Continue(())
    });
    Ok(response(selection, total.ok_or_else(ApiError::stopped)?, next, rows))
}

/// A page of the groups of another cluster.
async fn remote_page(
    api: &Api,
    memory: &Reservation,
    page: &Page,
    selection: &Selection,
    mut rows: Rows,
) -> Result<Response, ApiError> {
    let admin = api.cluster.for_leader().await?.admin();
    let matches = page.filter();
    let mut all = admin.list_groups().await?;
    all.retain(|group| selection.has(&group.group_id) && matches(&group.group_id));
    let deadline = Instant::now() + PAGE_TIME_MAX;
    let mut next = page.skip;
    for listed in all.iter().skip(page.skip) {
        if rows.len() == page.limit() || Instant::now() > deadline {
            break;
        }
        let mut row = listed_row(listed);
        match Group::read(&admin, &listed.group_id).await {
            Ok(mut group) => {
                group.topics.retain(|topic, _| selection.has_topic(topic));
                let mut topics = 0;
                row.lag = Some(group.measure(api, memory, |_, _| topics += 1).await?.unsigned_abs());
                row.members = Some(group.description.members.len());
                row.topics = Some(topics);
            }
            Err(error) if [StatusCode::NOT_FOUND, StatusCode::FORBIDDEN].contains(&error.status()) => {}
            Err(error) => return Err(error),
        }
        if (selection.topic.is_none() || row.topics > Some(0)) && rows.push(&json!(row)).is_break() {
            break;
        }
        next += 1;
    }
    Ok(response(selection, all.len(), next, rows))
}

fn listed_row(listed: &GroupListing) -> Row<'_> {
    Row {
        name: &listed.group_id,
        state: &listed.state,
        // Brokers that report no type have only classic groups.
        kind: if listed.kind.is_empty() { "classic" } else { &listed.kind },
        protocol_type: &listed.protocol_type,
        members: None,
        topics: None,
        lag: None,
    }
}

/// `next` is the index of the first of the `total` groups that was not examined. The number of a topic's groups is unknown.
fn response(selection: &Selection, total: usize, next: usize, rows: Rows) -> Response {
    let resume = (next < total).then(|| next.to_string());
    let total = selection.topic.is_none().then_some(total);
    respond(json!({ "total": total, "resume": resume }), [("groups", rows.into_page())])
}
