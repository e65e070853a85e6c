//! Restricts an observer to the topics and groups that one user may describe.

use std::net::IpAddr;

use super::BrokerObserver;
use crate::metrics::GroupSnapshot;
use crate::security::{Access, Operation, Principal, Resource};

/// The permissions that an observer applies; `None` permits nothing. The default permits everything.
#[derive(Clone)]
pub(super) struct Visibility(Option<Access>);

impl Default for Visibility {
    fn default() -> Self {
        Self(Some(Access::default()))
    }
}

impl Visibility {
    pub(super) fn shows_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(name))
    }

    pub(super) fn shows_group(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::Group(name))
    }

    /// Removes the topics that may not be described from a group's lag.
    pub(super) fn hide_topics_of(&self, group: &mut GroupSnapshot) {
        group.topics.retain(|topic| self.shows_topic(&topic.topic));
    }

    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_some_and(|access| access.is_allowed_quietly(operation, resource))
    }
}

impl BrokerObserver {
    /// An observer that lists only the topics and groups that `User:name` may describe from `host`, under the current
    /// ACLs. Totals are not restricted. The caller must have authenticated the user.
    #[must_use]
    pub fn for_user(&self, name: &str, host: IpAddr) -> Self {
        // Only the local credential logs in to the console under that name.
        let principal =
            if name == Principal::Internal.name() { Principal::Internal } else { Principal::User(name.into()) };
        let access =
            self.observed.state.upgrade().map(|state| Access::new(state.authorizer.as_ref(), &principal, host));
        Self { visibility: Visibility(access), ..self.clone() }
    }

    /// An observer that has totals, and lists no topic or group.
    #[must_use]
    pub fn without_names(&self) -> Self {
        Self { visibility: Visibility(None), ..self.clone() }
    }

    /// Whether this observer's user may describe the group.
    #[must_use]
    pub fn may_describe_group(&self, name: &str) -> bool {
        self.visibility.shows_group(name)
    }

    /// Whether this observer's user may create a topic with some name.
    #[must_use]
    pub fn may_create_topics(&self) -> bool {
        self.visibility.allows(Operation::Create, Resource::Cluster)
            || self.visibility.0.as_ref().is_some_and(|access| access.is_allowed_on_some_topic(Operation::Create))
    }

    /// Whether this observer's user may describe the cluster.
    #[must_use]
    pub fn may_describe_cluster(&self) -> bool {
        self.visibility.allows(Operation::Describe, Resource::Cluster)
    }

    /// Whether this observer's user may alter the cluster, which includes its ACLs.
    #[must_use]
    pub fn may_alter_cluster(&self) -> bool {
        self.visibility.allows(Operation::Alter, Resource::Cluster)
    }
}

/// The topics that ACLs explicitly deny to a user. A prefix ends with `*`.
#[derive(Debug, Clone, Default)]
pub struct DeniedTopics {
    /// The topics with a denial of Read or Describe.
    pub reading: Vec<String>,
    /// The topics with a denial of Write.
    pub writing: Vec<String>,
}

impl DeniedTopics {
    /// The current denials of an observer's user.
    pub fn of(observer: &BrokerObserver) -> Self {
        let denied = |operation| observer.visibility.0.iter().flat_map(move |access| access.denied_topics(operation));
        Self {
            reading: denied(Operation::Read).chain(denied(Operation::Describe)).collect(),
            writing: denied(Operation::Write).collect(),
        }
    }

    /// Whether the user must not see the events of a topic. `None` is an unknown topic, which may be any.
    pub fn hides(&self, topic: Option<&str>) -> bool {
        covers(&self.reading, topic)
    }

    /// Whether the user must not change the events of a topic.
    pub fn forbids_writing(&self, topic: &str) -> bool {
        self.hides(Some(topic)) || covers(&self.writing, Some(topic))
    }
}

fn covers(patterns: &[String], topic: Option<&str>) -> bool {
    let Some(topic) = topic else { return !patterns.is_empty() };
    patterns
        .iter()
        .any(|pattern| pattern.strip_suffix('*').map_or(pattern == topic, |prefix| topic.starts_with(prefix)))
}
