//! Progress records that hold only the change of a large table state, so that a commit does not cost more with each table. Pure.
//!
//! ```text
//! key:   the slot's name and "/delta"
//! value: int16 version 3   int64 hash of the base's state   int32 bytes kept at its start   int32 bytes kept at its end
//!        a whole record's value, whose state is the text between those
//! ```
//!
//! The base is the last whole record before it, never another delta. The two have different keys, so compaction keeps both.

use bytes::{Buf, BufMut, Bytes};

use super::Progress;
use super::record::{self, RecordError};

/// No slot's name has a slash.
pub(crate) const KEY_SUFFIX: &[u8] = b"/delta";
const VERSION: [u8; 2] = 3_i16.to_be_bytes();
/// Smaller states are written whole.
const STATE_BYTES_MIN: usize = 16 << 10;
/// This bounds a reader's search for the base.
const DELTAS_MAX: usize = 256;
/// States are compared in blocks, which is much faster than by bytes.
const BLOCK: usize = 64;

/// The state in the last whole record, and what has been written since.
pub(crate) struct Base {
    state: String,
    hash: u64,
    deltas: usize,
    changed_bytes: usize,
}

impl Base {
    /// The base that the whole record of `progress` is, if its state is large.
    pub(crate) fn of(progress: &Progress) -> Option<Base> {
        let state = progress.table_state().filter(|state| state.len() >= STATE_BYTES_MIN)?;
        Some(Base { state: state.to_owned(), hash: hash(state), deltas: 0, changed_bytes: 0 })
    }

    /// The value of the next delta, or `None` if a whole record is due.
    pub(crate) fn delta(&mut self, progress: &Progress) -> Option<Bytes> {
        let state = progress.table_state()?;
        let (old, new) = (self.state.as_bytes(), state.as_bytes());
        let equal = equal_bytes(old.chunks(BLOCK).zip(new.chunks(BLOCK)));
        let start = (0..=equal).rfind(|at| state.is_char_boundary(*at))?;
        let equal = equal_bytes(old[start..].rchunks(BLOCK).zip(new[start..].rchunks(BLOCK)));
        let end = (new.len() - equal..=new.len()).find(|at| state.is_char_boundary(*at))?;
        self.deltas += 1;
        self.changed_bytes += end - start;
        if self.deltas > DELTAS_MAX || self.changed_bytes > new.len() / 2 {
            return None;
        }
        let (system_id, last_event_id) = (progress.system_id.clone(), progress.last_event_id.clone());
        let mut changed = Progress { system_id, last_event_id, snapshot: None, ..*progress };
        changed.set_table_state(&state[start..end]);
        let mut value = VERSION.to_vec();
        value.put_u64(self.hash);
        value.put_u32(u32::try_from(start).ok()?);
        value.put_u32(u32::try_from(new.len() - end).ok()?);
        value.put(record::encode(&changed));
        Some(value.into())
    }
}

pub(super) fn is_delta(value: &[u8]) -> bool {
    value.starts_with(&VERSION)
}

/// The progress of a delta, given the value of the last whole record before it.
///
/// # Errors
/// [`RecordError::Base`] unless the delta was made from that record's state.
pub(super) fn apply(delta: &[u8], base: &[u8]) -> Result<Progress, RecordError> {
    let applied = || {
        let (mut rest, base) = (delta.strip_prefix(&VERSION)?, record::decode(base).ok()?);
        let (expected, start, end) = (rest.try_get_u64().ok()?, rest.try_get_u32().ok()?, rest.try_get_u32().ok()?);
        let old = base.table_state().filter(|state| hash(state) == expected)?;
        let (start, old) = old.split_at_checked(start as usize)?;
        let end = old.get(old.len().checked_sub(end as usize)?..)?;
        let mut progress = record::decode(rest).ok()?;
        let state = [start, progress.table_state()?, end].concat();
        progress.set_table_state(&state);
        Some(progress)
    };
    applied().ok_or(RecordError::Base)
}

fn equal_bytes<'a>(blocks: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> usize {
    blocks.take_while(|(old, new)| old == new).map(|(old, _)| old.len()).sum()
}

/// FNV-1a.
fn hash(state: &str) -> u64 {
    state.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::Lsn;

    fn progress(ordinal: u64, state: &str) -> Progress {
        let (commit_lsn, end_lsn, snapshot) = (Lsn::new(1), Lsn::new(2), Some(format!("tables:{state}")));
        Progress { system_id: "7".into(), timeline: 1, commit_lsn, ordinal, end_lsn, last_event_id: None, snapshot }
    }

    #[test]
    fn a_small_edit_anywhere_gives_a_small_delta_that_restores_the_progress() {
        let old = progress(1, &"€".repeat(6000));
        for at in (0..70).chain(5930..=6000) {
            for (removed, inserted) in [(0, ""), (0, "€"), (0, "x"), (1, "₭"), (1, "Ⴌ"), (64, "")] {
                let new = progress(2, &("€".repeat(at) + inserted + &"€".repeat((6000 - at).saturating_sub(removed))));
                let delta = Base::of(&old).unwrap().delta(&new).unwrap();
                assert!(is_delta(&delta) && delta.len() < 256);
                assert_eq!(apply(&delta, &record::encode(&old)), Ok(new));
            }
        }
    }

    #[test]
    fn a_small_state_a_large_change_and_a_distant_base_call_for_a_whole_record() {
        let [old, new] = ["a", "b"].map(|text| progress(1, &text.repeat(STATE_BYTES_MIN)));
        assert!(Base::of(&progress(1, "{}")).is_none());
        assert_eq!(Base::of(&old).unwrap().delta(&new), None);
        let mut base = Base::of(&old).unwrap();
        assert_eq!((0..1000).map_while(|_| base.delta(&old)).count(), DELTAS_MAX);
    }

    #[test]
    fn a_missing_base_another_base_and_a_truncated_delta_are_refused() {
        let [old, other] = ["a", "b"].map(|text| progress(1, &text.repeat(STATE_BYTES_MIN)));
        let delta = Base::of(&old).unwrap().delta(&old).unwrap();
        assert!(apply(&delta, &[]).is_err() && apply(&delta, &record::encode(&other)).is_err());
        assert!((0..delta.len()).all(|length| apply(&delta[..length], &record::encode(&old)).is_err()));
    }
}
