//! The facts with which a recovery finds the unpublished rows in the outbox table, after the slot is gone.
//!
//! They are a header of each progress record. Invariant: a stored horizon's rows are all covered by that record.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use pillion_client::Header;
use serde::{Deserialize, Serialize};

use super::Progress;

pub(super) const HEADER: &str = "anchor";
/// A promotion may lose the commits of about this time.
const EARLIER_MS: i64 = 60_000;
/// An idle connector stores a new horizon this often.
const REFRESH_MS: i64 = 300_000;
const SAMPLES_MAX: usize = 16;
const WITNESSES_MAX: usize = 8;
const ID_BYTES_MAX: usize = 255;

/// The witnesses by table.
pub(crate) type Witnesses = BTreeMap<String, Witness>;

/// The anchor of a connector. All fields are stored, once `current` has a horizon.
///
/// The events named below are methods of [`ProgressHeaders`](super::headers::ProgressHeaders). In addition, `resume`,
/// `recovering` and `recovered` replace the whole anchor, and `skipped`, `diverged` and `recovered_by_polling` clear it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Anchor {
    /// The configured hosts and database, which outlive a system id. Each new horizon sets it to the address that
    /// `connected` received.
    pub(crate) address: String,
    /// The time of the first horizon, which sets it. Earlier rows may never have been meant for publishing.
    pub(crate) since_ms: i64,
    /// The latest horizon and witnesses. `headers` advances the horizon when the progress has passed a sample, and
    /// `row_sent` replaces a witness.
    pub(crate) current: Point,
    /// An older value of `current`, for a standby that was promoted before it had reached `current`. The first horizon
    /// sets it, and a later one replaces it when a value that is at least a minute old is available.
    pub(crate) earlier: Point,
    /// Whether the service emits logical messages. `message_received` sets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_messages: bool,
    /// Whether the table has been found to lack a recent event. `row_deleted` sets it, and so does the first recovery
    /// after a restore if it finds an event without a row.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_rows: bool,
    /// Whether the broker was restored, so that the slot is expected to be ahead. `restored` sets it, and the next
    /// horizon or `recovered` clears it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_restored: bool,
    /// The number of recoveries since the connector last streamed. `recovered` increments it, and `row_sent` or a new
    /// horizon resets it.
    pub(crate) recoveries: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) horizon: Horizon,
    /// The last published row of each table.
    pub(crate) witnesses: Witnesses,
}

/// Every transaction that had written by `time_ms` precedes `xid`, and had ended by `lsn`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Horizon {
    pub(crate) system: String,
    pub(crate) timeline: u32,
    pub(crate) lsn: u64,
    pub(crate) xid: u64,
    pub(crate) time_ms: i64,
    /// [`Sample::updates`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) updates: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Witness {
    pub(crate) id: String,
    pub(crate) xid: u32,
    /// A time by which it was committed.
    pub(crate) time_ms: i64,
}

/// The server's transactions at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) oldest_xid: u64,
    pub(crate) next_xid: u64,
    pub(crate) lsn: u64,
    pub(crate) time_ms: i64,
    /// The number of updates that the statistics of the outbox tables had counted before this moment, if it was read.
    pub(crate) updates: Option<u64>,
}

impl Anchor {
    /// Whether the service sends events that the table cannot bring back.
    pub(crate) fn has_events_without_rows(&self) -> bool {
        self.has_messages || self.lacks_rows
    }

    /// The anchor of a progress record. One that cannot be read counts as missing.
    pub(crate) fn of(headers: &[Header]) -> Option<Anchor> {
        serde_json::from_slice(headers.iter().find(|header| &*header.key == HEADER)?.value.as_deref()?).ok()
    }
}

impl Sample {
    pub(crate) fn horizon(self, progress: &Progress) -> Horizon {
        let Sample { next_xid: xid, lsn, time_ms, updates, .. } = self;
        Horizon { system: progress.system_id.clone(), timeline: progress.timeline, lsn, xid, time_ms, updates }
    }
}

/// The anchor of a running connector.
#[derive(Debug, Default)]
pub(super) struct SharedAnchor(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// It is stored once it has a horizon.
    anchor: Anchor,
    next_earlier: Option<Point>,
    address: String,
    /// The oldest sample whose transactions have not all ended.
    open: Option<Sample>,
    /// Samples that become the horizon when the progress reaches their `lsn`.
    ended: VecDeque<Sample>,
    /// The last transaction that added a table to the publication, and the last such one whose tables were searched.
    joined: u64,
    searched: u64,
}

impl SharedAnchor {
    pub(super) fn set(&self, anchor: Option<Anchor>) {
        let mut state = self.0.lock();
        (state.anchor, state.next_earlier, state.searched) = (anchor.unwrap_or_default(), None, 0);
    }

    /// A time after which no published row was written.
    pub(super) fn published_until_ms(&self) -> Option<i64> {
        let Point { horizon, witnesses } = &self.0.lock().anchor.current;
        witnesses.values().map(|it| it.time_ms + 1).chain([horizon.time_ms]).max().filter(|time_ms| *time_ms > 0)
    }

    pub(super) fn mark_restored(&self) {
        self.0.lock().anchor.is_restored = true;
    }

    /// Forgets the samples of an earlier session, which may be of another server.
    pub(super) fn begin_session(&self, address: String) {
        let mut state = self.0.lock();
        (state.address, state.open, state.ended) = (address, None, VecDeque::new());
    }

    pub(super) fn add_sample(&self, now: Sample) {
        let mut state = self.0.lock();
        for sample in state.open.take().into_iter().chain([now]) {
            if sample.next_xid > now.oldest_xid {
                state.open.get_or_insert(sample);
            } else {
                state.ended.truncate(SAMPLES_MAX - 1);
                state.ended.push_back(Sample { lsn: now.lsn, ..sample });
            }
        }
    }

    /// Returns the horizon if it precedes transaction `joined`, and keeps it there until [`Self::release_join`].
    pub(super) fn hold_for_join(&self, joined: u64) -> Option<Horizon> {
        let mut state = self.0.lock();
        state.joined = joined;
        state.is_held().then(|| state.anchor.current.horizon.clone())
    }

    pub(super) fn release_join(&self) {
        let mut state = self.0.lock();
        state.searched = state.joined;
    }

    /// Notes a row that is being published. It allocates only for a table's first one.
    pub(super) fn add_row(&self, table: &str, id: &[u8], xid: u32, time_ms: i64) {
        let anchor = &mut self.0.lock().anchor;
        anchor.recoveries = 0;
        let Some(id) = str::from_utf8(id).ok().filter(|id| id.len() <= ID_BYTES_MAX) else { return };
        let witnesses = &mut anchor.current.witnesses;
        if let Some(witness) = witnesses.get_mut(table) {
            id.clone_into(&mut witness.id);
            (witness.xid, witness.time_ms) = (xid, time_ms);
            return;
        }
        if witnesses.len() >= WITNESSES_MAX {
            let oldest = witnesses.values().map(|it| it.time_ms).min();
            witnesses.retain(|_, it| Some(it.time_ms) != oldest);
        }
        witnesses.insert(table.to_owned(), Witness { id: id.to_owned(), xid, time_ms });
    }

    pub(super) fn set_recoveries(&self, count: u32) {
        self.0.lock().anchor.recoveries = count;
    }

    pub(super) fn get(&self) -> Anchor {
        self.0.lock().anchor.clone()
    }

    pub(super) fn mark_lacking_rows(&self) {
        self.0.lock().anchor.lacks_rows = true;
    }

    pub(super) fn add_message(&self) {
        self.0.lock().anchor.has_messages = true;
    }

    /// Whether `progress` should be committed again, for a newer horizon.
    pub(super) fn is_due(&self, progress: &Progress) -> bool {
        let state = self.0.lock();
        let due_ms = state.anchor.current.horizon.time_ms + REFRESH_MS;
        state.reached(progress).is_some_and(|sample| sample.time_ms >= due_ms || state.anchor.recoveries > 0)
    }

    /// The header for the record of `progress`.
    pub(super) fn header(&self, progress: &Progress) -> Option<Header> {
        let mut state = self.0.lock();
        if let Some(sample) = state.reached(progress) {
            state.ended.retain(|later| later.lsn > sample.lsn);
            state.advance(sample.horizon(progress));
        }
        if state.anchor.current.horizon.xid == 0 {
            return None;
        }
        Some(Header { key: HEADER.into(), value: Some(serde_json::to_vec(&state.anchor).ok()?.into()) })
    }
}

impl State {
    fn is_held(&self) -> bool {
        self.joined != self.searched && (1..=self.joined).contains(&self.anchor.current.horizon.xid)
    }

    fn reached(&self, progress: &Progress) -> Option<Sample> {
        if self.is_held() {
            return None;
        }
        self.ended.iter().rfind(|it| it.lsn <= progress.end_lsn.as_u64() && !progress.is_read_from_table()).copied()
    }

    fn advance(&mut self, horizon: Horizon) {
        let (anchor, time_ms) = (&mut self.anchor, horizon.time_ms);
        if anchor.current.horizon.xid == 0 {
            (anchor.since_ms, anchor.earlier.horizon) = (time_ms, horizon.clone());
        }
        (anchor.current.horizon, anchor.is_restored, anchor.recoveries) = (horizon, false, 0);
        anchor.address.clone_from(&self.address);
        if let Some(aged) = self.next_earlier.take_if(|it| time_ms - it.horizon.time_ms >= EARLIER_MS) {
            anchor.earlier = aged;
        }
        self.next_earlier.get_or_insert_with(|| anchor.current.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::Lsn;

    fn stored(shared: &SharedAnchor, lsn: u64) -> Option<Anchor> {
        let (system_id, timeline, commit_lsn, ordinal, last_event_id, snapshot) = Default::default();
        let progress =
            Progress { system_id, timeline, commit_lsn, ordinal, end_lsn: Lsn::new(lsn), last_event_id, snapshot };
        Anchor::of(&Vec::from_iter(shared.header(&progress)))
    }

    #[test]
    fn a_horizon_waits_for_open_transactions_and_then_for_the_progress() {
        let shared = SharedAnchor::default();
        shared.add_sample(Sample { oldest_xid: 5, next_xid: 9, lsn: 100, time_ms: 1, updates: None });
        shared.add_sample(Sample { oldest_xid: 5, next_xid: 20, lsn: 200, time_ms: 2, updates: None });
        assert_eq!(stored(&shared, 250), None);
        shared.add_sample(Sample { oldest_xid: 25, next_xid: 30, lsn: 300, time_ms: 3, updates: None });
        assert_eq!(stored(&shared, 299), None);
        let Horizon { xid, time_ms, lsn, .. } = stored(&shared, 300).unwrap().current.horizon;
        assert_eq!((xid, time_ms, lsn), (9, 1, 300));
    }

    #[test]
    fn a_horizon_does_not_pass_a_joined_table_before_it_is_searched() {
        let shared = SharedAnchor::default();
        let horizon_at = |step| {
            shared.add_sample(Sample { oldest_xid: step, next_xid: step, lsn: step, time_ms: 1, updates: None });
            stored(&shared, step).unwrap().current.horizon.xid
        };
        assert_eq!((shared.hold_for_join(4), horizon_at(5), shared.hold_for_join(4)), (None, 5, None));
        assert_eq!((shared.hold_for_join(7).unwrap().xid, horizon_at(9)), (5, 5));
        shared.release_join();
        assert_eq!((shared.hold_for_join(7), horizon_at(10)), (None, 10));
    }

    #[test]
    fn a_streamed_row_ends_a_series_of_recoveries_before_the_horizon_moves() {
        let shared = SharedAnchor::default();
        shared.add_sample(Sample { oldest_xid: 5, next_xid: 5, lsn: 100, time_ms: 1, updates: None });
        shared.set(Some(Anchor { recoveries: 4, ..stored(&shared, 100).unwrap() }));
        assert_eq!(stored(&shared, 100).unwrap().recoveries, 4);
        shared.add_row("outbox", b"id", 7, 2);
        assert_eq!(stored(&shared, 100).unwrap().recoveries, 0);
    }

    #[test]
    fn the_earlier_point_is_one_to_two_minutes_old_and_witnesses_are_bounded() {
        let shared = SharedAnchor::default();
        for step in 1..100 {
            let time_ms = step as i64 * 5000;
            shared.add_sample(Sample { oldest_xid: step, next_xid: step, lsn: step, time_ms, updates: None });
            shared.add_row(&step.to_string(), b"id", 1, time_ms);
            let anchor = stored(&shared, step).unwrap();
            assert!(step < 13 || (60_000..=120_000).contains(&(time_ms - anchor.earlier.horizon.time_ms)));
            assert!(anchor.current.witnesses.len() <= WITNESSES_MAX && anchor.since_ms == 5000);
        }
    }
}
