//! Matches regular expressions against topic names, off the event loop and outside the shards.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use super::super::modern::re2::compile;
use crate::metadata::catalogue::TopicsSnapshot;
use crate::security::{Access, Operation, Resource};

/// The time that one expression may take for all topics. An ordinary one takes milliseconds for ten thousand.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// Resolves one expression at a time, so that expensive ones occupy at most one thread.
pub(crate) struct RegexResolver {
    turn: Arc<Semaphore>,
}

impl Default for RegexResolver {
    fn default() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)) }
    }
}

impl RegexResolver {
    /// The matching topics that `access` may describe, sorted.
    ///
    /// # Errors
    /// The reason why the expression is invalid or too expensive.
    pub(crate) async fn resolve(
        &self,
        pattern: Arc<str>,
        topics: Arc<TopicsSnapshot>,
        access: Access,
    ) -> Result<Vec<Arc<str>>, String> {
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let work = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let (regex, deadline) = (compile(&pattern)?, Instant::now() + TIME_LIMIT);
            let mut matched = Vec::new();
            for topic in topics.all() {
                if Instant::now() > deadline {
                    return Err(format!("matching it against all topics takes more than {TIME_LIMIT:?}"));
                }
                if regex.is_match(&topic.name)
                    && access.is_allowed_quietly(Operation::Describe, Resource::Topic(&topic.name))
                {
                    matched.push(Arc::clone(&topic.name));
                }
            }
            Ok(matched)
        });
        work.await.map_err(|error| error.to_string())?
    }
}
