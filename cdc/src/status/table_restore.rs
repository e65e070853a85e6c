//! The state that decides whether a restored broker can get its later events from the outbox table, without a slot's copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A busier outbox is sampled.
const UNCHECKED_ROWS_MAX: usize = 256;
const ID_BYTES_MAX: usize = 255;

/// The place from which a restore of the next backup would get the events that follow it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RestoreSource {
    /// The connector has stored no horizon yet, which takes a moment after its first start.
    #[default]
    Undecided,
    /// A recovery reads them from the outbox.
    Table,
    /// Only a copy of the slot has all of them in order.
    SlotCopy,
}

/// A row that the table should still have.
#[derive(Debug)]
pub(crate) struct PublishedRow {
    pub(crate) table: Arc<str>,
    pub(crate) id: String,
    pub(crate) xid: u32,
    pub(crate) published: SystemTime,
}

#[derive(Debug, Default)]
pub(crate) struct TableRestore {
    is_enabled: AtomicBool,
    /// Whether a recovery cannot read the tables, or cannot order their rows.
    has_unfit_table: AtomicBool,
    /// The source according to the last committed progress record.
    committed: Mutex<RestoreSource>,
    unchecked: Mutex<Vec<PublishedRow>>,
    check_due: Notify,
}

impl TableRestore {
    pub(crate) fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    pub(crate) fn source(&self) -> RestoreSource {
        if !self.is_enabled() || self.has_unfit_table.load(Ordering::Relaxed) {
            return RestoreSource::SlotCopy;
        }
        *self.committed.lock()
    }

    pub(crate) fn set_unfit(&self, is_unfit: bool) {
        self.has_unfit_table.store(is_unfit, Ordering::Relaxed);
    }

    pub(super) fn set_committed(&self, source: RestoreSource) {
        *self.committed.lock() = source;
    }

    pub(crate) fn add_row(&self, table: &Arc<str>, id: &[u8], xid: u32) {
        if !self.is_enabled() {
            return;
        }
        let mut rows = self.unchecked.lock();
        if rows.len() < UNCHECKED_ROWS_MAX
            && id.len() <= ID_BYTES_MAX
            && let Ok(id) = str::from_utf8(id)
        {
            rows.push(PublishedRow { table: Arc::clone(table), id: id.to_owned(), xid, published: SystemTime::now() });
            self.request_check();
        }
    }

    pub(crate) fn take_rows(&self) -> Vec<PublishedRow> {
        std::mem::take(&mut self.unchecked.lock())
    }

    pub(crate) fn request_check(&self) {
        self.check_due.notify_one();
    }

    pub(crate) async fn until_check_is_due(&self) {
        self.check_due.notified().await;
    }
}
