//! The state that observers read, which a replica set's member replaces with each term.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use uuid::Uuid;

use super::enforcement::EnforcementSnapshot;
use super::{ShareSnapshot, topic_snapshot};
use crate::api::dispatch::RequestResources;
use crate::state::BrokerState;

/// A weak reference that all its clones see replaced.
pub(crate) struct Current<T>(Arc<Mutex<Weak<T>>>);

impl<T> Current<T> {
    pub(crate) fn upgrade(&self) -> Option<Arc<T>> {
        self.0.lock().upgrade()
    }
}

impl<T> Clone for Current<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for Current<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

/// The totals of the counters that live in a `BrokerState`, at the end of the last term.
#[derive(Default)]
pub(super) struct Earlier {
    pub(super) enforcement: Option<EnforcementSnapshot>,
    pub(super) shares: Option<ShareSnapshot>,
    /// Appended records, appended bytes and fetched bytes.
    pub(super) topics: HashMap<Uuid, [u64; 3]>,
}

#[derive(Clone, Default)]
pub(crate) struct Observed {
    pub(crate) state: Current<BrokerState>,
    pub(crate) resources: Current<RequestResources>,
    earlier: Arc<Mutex<Arc<Earlier>>>,
}

impl Observed {
    pub(crate) fn show(&self, state: &Arc<BrokerState>, resources: &Arc<RequestResources>) {
        *self.resources.0.lock() = Arc::downgrade(resources);
        *self.state.0.lock() = Arc::downgrade(state);
    }

    /// Hides the state of a term that has ended. The next term's counters continue from its.
    pub(crate) fn hide(&self, state: &BrokerState) {
        let before = Arc::clone(&self.earlier.lock());
        let topics = state.topics.snapshot();
        let topics = topics.all().map(|topic| (topic.id, topic_snapshot(topic, &before)));
        let totals = Earlier {
            enforcement: Some(EnforcementSnapshot::of(state, before.enforcement)),
            shares: Some(ShareSnapshot::of(state, before.shares)),
            topics: topics.map(|(id, it)| (id, [it.appended_records, it.appended_bytes, it.fetched_bytes])).collect(),
        };
        let mut earlier = self.earlier.lock();
        (*self.state.0.lock(), *earlier) = (Weak::new(), Arc::new(totals));
    }

    /// The current state, with the totals that its counters add to.
    pub(super) fn counted(&self) -> Option<(Arc<BrokerState>, Arc<Earlier>)> {
        let earlier = self.earlier.lock();
        Some((self.state.upgrade()?, Arc::clone(&earlier)))
    }
}
