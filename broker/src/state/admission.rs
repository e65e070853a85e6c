//! Checks new topics against the names in use and the broker's limits.

use std::collections::HashMap;
use std::sync::Arc;

use pillion_wire::ErrorCode;
use thiserror::Error;

use super::{BrokerState, TopicChangeError, TopicSpec};
use crate::config::MemoryBudget;
use crate::metadata::catalogue::{TopicUsage, TopicsSnapshot};
use crate::storage::names::{INTERNAL, RESERVED};

/// The reason that a topic was not created or did not grow.
#[derive(Debug, Error)]
pub(crate) enum TopicRefusal {
    /// The change would exceed `max.partitions` or the memory budget.
    #[error("{0}")]
    Limit(String),
    /// The change is invalid, or it failed.
    #[error(transparent)]
    Change(#[from] TopicChangeError),
}

impl From<&TopicRefusal> for ErrorCode {
    fn from(refusal: &TopicRefusal) -> Self {
        match refusal {
            TopicRefusal::Limit(_) => Self::PolicyViolation,
            TopicRefusal::Change(error) => error.into(),
        }
    }
}

/// Admits the topics of one request, each on top of the earlier ones.
pub(crate) struct TopicAdmission<'a> {
    broker: &'a BrokerState,
    existing: Arc<TopicsSnapshot>,
    /// The admitted names, by their spelling in metric names, where dots are underscores.
    admitted: HashMap<String, String>,
    usage: TopicUsage,
}

impl<'a> TopicAdmission<'a> {
    /// Starts from the topics that exist now.
    pub(crate) fn new(broker: &'a BrokerState) -> Self {
        let existing = broker.topics.snapshot();
        Self { broker, usage: existing.usage(), existing, admitted: HashMap::new() }
    }

    /// Checks that a name is free.
    ///
    /// # Errors
    /// [`TopicChangeError::Exists`], [`TopicChangeError::Collides`] and [`TopicChangeError::DiffersInCase`].
    pub(crate) fn check_name(&self, name: &str) -> Result<(), TopicChangeError> {
        let metric_name = name.replace('.', "_");
        let existing = self.existing.by_name(name).map(|topic| &topic.name);
        let existing = existing.or_else(|| self.existing.by_metric_name(&metric_name)).map(|name| &**name);
        match existing.or_else(|| self.admitted.get(&metric_name).map(String::as_str)) {
            Some(existing) if existing == name => Err(TopicChangeError::Exists(name.to_owned())),
            Some(existing) => Err(TopicChangeError::Collides { name: name.to_owned(), existing: existing.to_owned() }),
            None if self.broker.ignores_case => self.check_case(name),
            None => Ok(()),
        }
    }

    /// Checks that no other topic would get the same directories on a file system that ignores case.
    fn check_case(&self, name: &str) -> Result<(), TopicChangeError> {
        let taken = self.existing.all().map(|topic| &*topic.name).chain(self.admitted.values().map(String::as_str));
        let mut taken = taken.chain(RESERVED).chain(INTERNAL);
        match taken.find(|other| *other != name && other.eq_ignore_ascii_case(name)) {
            Some(other) => Err(TopicChangeError::DiffersInCase { name: name.to_owned(), existing: other.to_owned() }),
            None => Ok(()),
        }
    }

    /// Reserves a topic's name and its share of the limits.
    ///
    /// # Errors
    /// As [`TopicAdmission::check_name`] and [`BrokerState::check_growth`].
    pub(crate) fn admit(&mut self, spec: &TopicSpec) -> Result<(), TopicRefusal> {
        self.check_name(&spec.name)?;
        let growth = TopicUsage::of(&spec.name, usize::try_from(spec.partitions).unwrap_or(0), &spec.config);
        self.broker.check_growth(self.usage, growth)?;
        self.usage = self.usage + growth;
        self.admitted.insert(spec.name.replace('.', "_"), spec.name.clone());
        Ok(())
    }
}

impl BrokerState {
    /// Checks that topics may grow by `growth` from `usage`. A change that adds nothing is always allowed.
    ///
    /// # Errors
    /// [`TopicRefusal::Limit`].
    pub(super) fn check_growth(&self, usage: TopicUsage, growth: TopicUsage) -> Result<(), TopicRefusal> {
        let exceeded =
            |limit: Option<usize>, used: usize, more: usize| limit.filter(|limit| more > 0 && used + more > *limit);
        let reason = if let Some(limit) = exceeded(self.limits.partitions, usage.partitions, growth.partitions) {
            format!(
                "the broker has {} partitions, and {} more would exceed max.partitions={limit}. Delete topics or raise \
                 max.partitions",
                usage.partitions, growth.partitions
            )
        } else if let Some(limit) = exceeded(self.limits.topic_bytes, usage.bytes, growth.bytes) {
            format!(
                "the broker's {} partitions use {} of the {limit} bytes of memory for topics, and this change needs {} \
                 more. Delete topics, or raise {} or max.partitions",
                usage.partitions,
                usage.bytes,
                growth.bytes,
                MemoryBudget::KEY
            )
        } else {
            return Ok(());
        };
        if self.topic_refusals.is_due() {
            tracing::warn!("refusing a topic change: {reason}");
        }
        Err(TopicRefusal::Limit(reason))
    }
}
