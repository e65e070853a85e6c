//! Applies `declared.topics`. Nothing is ever shrunk or deleted. A failure is reported as a problem, because a broker on a full
//! disk must still start.

use super::{BrokerState, TopicSpec};
use crate::config::declared_topics::DeclaredTopic;
use crate::config::topic::TopicConfig;
use crate::storage::in_words;

impl BrokerState {
    /// Creates the missing topics. It runs before clients are served, which could otherwise create them first. Blocks.
    pub(crate) fn create_declared_topics(&self) {
        let missing =
            Vec::from_iter(self.config.declared_topics.iter().filter(|it| self.topics.by_name(&it.name).is_none()));
        if missing.is_empty() {
            return;
        }
        let specs = missing.iter().map(|declared| TopicSpec {
            name: declared.name.clone(),
            partitions: declared.partitions.unwrap_or(self.config.default_partitions),
            config: TopicConfig::inherited(&self.topic_defaults()),
        });
        for (declared, outcome) in missing.iter().zip(self.create_topics(specs.collect())) {
            if let Err(error) = outcome {
                self.report_declaration(declared, format!("it could not be created: {}", in_words(&error)));
            }
        }
    }

    /// Adds the missing partitions. The coordinators must have been started. Blocks.
    pub(crate) fn grow_declared_topics(&self) {
        for declared in &self.config.declared_topics {
            let Some((topic, count)) = self.topics.by_name(&declared.name).zip(declared.partitions) else { continue };
            if topic.partitions.len() >= count as usize {
                continue;
            }
            let grow = || {
                self.check_resize(&topic, count as usize, &topic.config).map_err(|error| in_words(&error))?;
                self.start_groups_in_added_partitions(&topic, count).map_err(|code| code.to_string())?;
                self.add_partitions(&topic.name, count).map_err(|error| in_words(&error))
            };
            match grow() {
                Ok(()) => tracing::info!(topic = declared.name, partitions = count, "added the declared partitions"),
                Err(error) => {
                    self.report_declaration(declared, format!("it could not get {count} partitions: {error}"))
                }
            }
        }
    }

    /// The topics whose entries failed and are still not satisfied, each with the error.
    pub(crate) fn failed_declarations(&self) -> Vec<(String, String)> {
        let mut failures = self.declaration_failures.lock();
        failures.retain(|(declared, _)| {
            let wanted = declared.partitions.unwrap_or(1) as usize;
            self.topics.by_name(&declared.name).is_none_or(|topic| topic.partitions.len() < wanted)
        });
        failures.iter().map(|(declared, error)| (declared.name.clone(), error.clone())).collect()
    }

    fn report_declaration(&self, declared: &DeclaredTopic, error: String) {
        tracing::error!(topic = declared.name, error, "cannot apply an entry of declared.topics");
        let mut failures = self.declaration_failures.lock();
        failures.retain(|(other, _)| other != declared);
        failures.push((declared.clone(), error));
    }
}
