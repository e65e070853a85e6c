//! The flow of events: the topics that each connector sends to, and that each subscription and group receives.
//!
//! Topics and groups come from the viewer's own view of the cluster, so its ACLs apply. The numbers of connectors and
//! subscriptions are in `/api/overview`.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use axum::extract::State;
use axum::{Extension, Json};
use pillion_broker::BrokerObserver;
use pillion_cdc::admin::destinations::recall_destinations;
use serde::Serialize;

use super::Api;
use super::error::ApiError;
use crate::memory::Reservation;
use crate::viewer::Role;
use crate::watched::{Watched, WatchedConnector};

const TOPICS_MAX: usize = 200;
/// The groups that are examined, in the order of their names, and those of them that are shown.
const GROUPS_EXAMINED_MAX: usize = 500;
const GROUPS_MAX: usize = 40;
/// A group with a longer name is omitted.
const NAME_BYTES_MAX: usize = 512;

type TopicFilter<'a> = &'a dyn Fn(&str) -> bool;

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Flow {
    topics: Vec<String>,
    connectors: Vec<Party>,
    subscriptions: Vec<Party>,
    groups: Vec<Party>,
    /// Whether groups were looked for. Only the broker in this process lists them cheaply, and only as the leader.
    has_groups: bool,
    /// Whether a limit has left out topics or groups.
    is_partial: bool,
}

/// A sender or a receiver.
#[derive(Debug, Default, Serialize)]
struct Party {
    name: String,
    /// Indexes into [`Flow::topics`].
    topics: Vec<usize>,
    /// The offsets that a group has not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<usize>,
}

/// Handles `/api/flow`.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
) -> Result<Json<Flow>, ApiError> {
    let watched = api.watched.clone();
    recall_in_background(&watched);
    if let Some(broker) = watched.broker() {
        return Ok(Json(memory.run_blocking(move || Flow::of_broker(&watched, &broker)).await?));
    }
    let listed = api.cluster.get().await?.admin().list_topics().await?;
    let find_topics = move |is_wanted: TopicFilter<'_>| {
        let wanted = listed.iter().filter(|topic| is_wanted(&topic.name));
        Vec::from_iter(wanted.take(TOPICS_MAX + 1).map(|topic| topic.name.clone()))
    };
    Ok(Json(memory.run_blocking(move || Flow::of_services(&watched, &find_topics)).await?))
}

/// The response does not wait for this, because a database may be down. A later one has the result.
fn recall_in_background(watched: &Watched) {
    let mut due = watched.connectors();
    due.retain(|connector| connector.status.claim_recall());
    tokio::spawn(async move {
        for connector in due {
            Box::pin(recall_destinations(&connector)).await;
        }
    });
}

/// Dead letters are shown as waiting at their connector, so their topic is not a destination.
fn is_destination(connector: &WatchedConnector, topic: &str) -> bool {
    topic != connector.config.dead_letter_topic && connector.status.sends_to(topic)
}

impl Flow {
    /// The whole flow through the broker in this process. It may block.
    fn of_broker(watched: &Watched, broker: &BrokerObserver) -> Self {
        let mut flow = Self::of_services(watched, &|is_wanted| {
            let mut names = Vec::new();
            broker.visit_topics(is_wanted, 0, &mut |topic| {
                names.push(topic.name);
                if names.len() > TOPICS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            names
        });
        if !watched.is_follower() {
            flow.add_groups(watched, broker);
        }
        flow
    }

    /// The connectors and subscriptions. `find_topics` returns the existing topics that the viewer may describe.
    fn of_services(watched: &Watched, find_topics: &dyn Fn(TopicFilter<'_>) -> Vec<String>) -> Self {
        let connectors = watched.connectors();
        let subscriptions = watched.subscriptions();
        let denied = watched.viewer().denied();
        // A subscription's settings are for operators. Other users see the topics of its group.
        let is_shown = |topic: &str| watched.permits(Role::Operator) && !denied.hides(Some(topic));
        let filters = Vec::from_iter(subscriptions.iter().map(|one| one.config.topic_filter()));
        let is_sent = |topic: &str| connectors.iter().any(|one| is_destination(one, topic));
        let is_received = |topic: &str| is_shown(topic) && filters.iter().any(|includes| includes(topic));

        let mut flow = Self::default();
        for topic in find_topics(&|topic| !topic.starts_with("__") && (is_sent(topic) || is_received(topic))) {
            flow.add_topic(&topic);
        }
        for connector in &connectors {
            flow.connectors.push(flow.party(&connector.name, &|topic| is_destination(connector, topic)));
        }
        for (subscription, includes) in subscriptions.iter().zip(&filters) {
            flow.subscriptions.push(flow.party(&subscription.config.name, &|topic| is_shown(topic) && includes(topic)));
        }
        flow
    }

    /// Adds the groups with the most lag. A subscription's own group only names its topics, for a viewer who may not see its settings.
    fn add_groups(&mut self, watched: &Watched, broker: &BrokerObserver) {
        let subscriptions = watched.subscriptions();
        let own_groups =
            Vec::from_iter(subscriptions.iter().take(self.subscriptions.len()).map(|one| one.config.group()));
        let mut examined = 0;
        let total = broker.visit_groups(&|_| true, 0, &mut |group, _| {
            let lag = group.lag();
            let names = group.topics.iter().map(|read| read.topic.as_str());
            if let Some(index) = own_groups.iter().position(|name| *name == group.name) {
                if !watched.permits(Role::Operator) {
                    self.subscriptions[index].topics = names.filter_map(|name| self.add_topic(name)).collect();
                }
            } else if group.members > 0 || !group.topics.is_empty() {
                let topics = names.filter_map(|name| self.add_topic(name)).collect();
                self.add_group(Party { name: group.name, topics, lag: Some(lag), members: Some(group.members) });
            }
            examined += 1;
            if examined < GROUPS_EXAMINED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        self.groups.sort_by(|one, other| one.name.cmp(&other.name));
        self.has_groups = true;
        self.is_partial |= total > Some(GROUPS_EXAMINED_MAX);
    }

    fn add_group(&mut self, group: Party) {
        if group.name.len() > NAME_BYTES_MAX {
            self.is_partial = true;
            return;
        }
        self.groups.push(group);
        if self.groups.len() > GROUPS_MAX {
            self.groups.sort_by_key(|group| Reverse(group.lag));
            self.groups.pop();
            self.is_partial = true;
        }
    }

    /// Returns the topic's index, or `None` if there is no room for it.
    fn add_topic(&mut self, name: &str) -> Option<usize> {
        if let Some(index) = self.topics.iter().position(|known| known == name) {
            return Some(index);
        }
        if self.topics.len() == TOPICS_MAX {
            self.is_partial = true;
            return None;
        }
        self.topics.push(name.to_owned());
        Some(self.topics.len() - 1)
    }

    fn party(&self, name: &str, has_topic: TopicFilter<'_>) -> Party {
        let topics = (0..self.topics.len()).filter(|index| has_topic(&self.topics[*index])).collect();
        Party { name: name.to_owned(), topics, ..Party::default() }
    }
}
