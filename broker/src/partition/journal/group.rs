//! Decides between the journal and a partition's own sync.
//!
//! The journal takes the coordinators' partitions, and partitions that one request writes to together. A lone partition
//! syncs its segment, which is as quick and writes the bytes once.

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use std::sync::Arc;

use crate::partition::sync::SyncJob;
use crate::partition::{Partition, ReplicationHub};

thread_local! {
    /// The partitions of this thread's open group.
    static GROUP: RefCell<Option<Vec<Arc<Partition>>>> = const { RefCell::new(None) };
    /// The hub whose followers are woken when that group ends.
    static HUB: Cell<Option<Arc<ReplicationHub>>> = const { Cell::new(None) };
}

/// Holds back the syncs that this thread's appends request until it is dropped, so that they share one round.
///
/// Other writers of those partitions wait meanwhile, so the thread must do nothing but append while it has a group.
#[must_use]
pub(crate) struct SyncGroup {
    is_outermost: bool,
    /// It cannot be held across an `await`.
    _thread: PhantomData<*const ()>,
}

impl SyncGroup {
    /// Opens a group, or joins the one that is open.
    pub(crate) fn open() -> Self {
        let is_outermost = GROUP.with_borrow_mut(|group| {
            let was_closed = group.is_none();
            group.get_or_insert_default();
            was_closed
        });
        Self { is_outermost, _thread: PhantomData }
    }
}

impl Drop for SyncGroup {
    fn drop(&mut self) {
        if self.is_outermost {
            start_syncs(GROUP.take().unwrap_or_default());
            HUB.take().inspect(|hub| hub.wake_followers());
        }
    }
}

fn start_syncs(partitions: Vec<Arc<Partition>>) {
    let Some(first) = partitions.first() else { return };
    match first.shared.journal.clone() {
        Some(journal) if partitions.len() > 1 || first.internal => journal.submit(partitions),
        _ => partitions.iter().for_each(Partition::schedule_sync),
    }
}

impl Partition {
    /// Makes the partition's appends durable by the cheapest means. The caller has claimed the sync.
    pub(in crate::partition) fn request_sync(self: &Arc<Self>) {
        let _group = SyncGroup::open();
        GROUP.with_borrow_mut(|group| group.get_or_insert_default().push(Arc::clone(self)));
    }

    /// Wakes a leader's followers once the open group ends, so that its appends share one message and one sync there too.
    pub(in crate::partition) fn request_copies(&self) {
        if let Some(hub) = self.shared.replication.as_ref().filter(|hub| hub.is_leader()) {
            let _group = SyncGroup::open();
            HUB.set(Some(Arc::clone(hub)));
        }
    }

    /// Queues a sync of the partition's own files. The caller has claimed the sync.
    pub(in crate::partition) fn schedule_sync(self: &Arc<Self>) {
        self.shared.scheduler.schedule(Arc::clone(self) as Arc<dyn SyncJob>);
    }
}
