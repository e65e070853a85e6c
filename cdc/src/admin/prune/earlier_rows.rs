//! Decides how pruning recognizes the rows that precede the mark, and so may be unpublished. Pure.
//!
//! Their transaction ids show them until an update gives one a new id. Pruning therefore counts them once. If it later
//! finds fewer, it also keeps every row up to the time of the latest. If even the times may have changed, it keeps all
//! present rows.

use crate::progress::mark::EarlierRows;

/// The count of a baseline whose rows can be recognized only by their times.
pub(super) const UNKNOWN_COUNT: i64 = i64::MAX;

#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    /// The result of an earlier run.
    pub(super) baseline: Option<EarlierRows>,
    /// The rows whose transaction ids precede the mark now.
    pub(super) found: EarlierRows,
    /// Whether some of the baseline's rows are found neither by id nor by time. They were deleted, or given a later time.
    pub(super) have_vanished: bool,
    /// The number of updates in the tables' statistics.
    pub(super) updates: i64,
    /// Whether the times come from columns. A commit time changes with every update.
    pub(super) has_time_columns: bool,
}

impl Facts {
    /// The baseline for this run, or `None` if any of the present rows may be an earlier one.
    pub(super) fn valid_baseline(&self) -> Option<EarlierRows> {
        let Some(baseline) = self.baseline else {
            return (self.updates == 0).then_some(self.found);
        };
        let were_updated = baseline.updates != self.updates;
        let may_be_redated = self.have_vanished && were_updated;
        // More rows appear when a transaction from before the mark commits late.
        let times_suffice = self.has_time_columns && baseline.count >= self.found.count && !may_be_redated;
        let is_unchanged = !were_updated && [self.found.count, UNKNOWN_COUNT].contains(&baseline.count);
        (times_suffice || is_unchanged).then_some(baseline)
    }

    /// The time up to which rows are kept whatever their transaction ids are, unless those ids show all earlier rows.
    pub(super) fn kept_until_ms(&self, baseline: EarlierRows) -> Option<i64> {
        (self.found.count < baseline.count).then_some(baseline.until_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_row_is_kept_by_its_id_then_by_its_time_and_otherwise_with_all_others() {
        const BY_ID: Option<Option<i64>> = Some(None);
        const BY_TIME: Option<Option<i64>> = Some(Some(1000));
        const ALL: Option<Option<i64>> = None;
        let rows = |count| EarlierRows { count, until_ms: 1000, updates: 0 };
        let same =
            Facts { baseline: Some(rows(5)), found: rows(5), have_vanished: false, updates: 0, has_time_columns: true };
        let updated = Facts { found: rows(4), updates: 1, ..same };
        let uncounted = Facts { baseline: Some(rows(UNKNOWN_COUNT)), has_time_columns: false, ..same };
        for (name, facts, expected) in [
            ("first run", Facts { baseline: None, ..same }, BY_ID),
            ("first run after updates", Facts { baseline: None, ..updated }, ALL),
            ("no change", same, BY_ID),
            ("a later row was updated", Facts { updates: 1, ..same }, BY_ID),
            ("an earlier row was updated", updated, BY_TIME),
            ("it was given a later time", Facts { have_vanished: true, ..updated }, ALL),
            ("it was deleted", Facts { have_vanished: true, updates: 0, ..updated }, BY_TIME),
            ("a late commit", Facts { found: rows(6), ..same }, ALL),
            ("commit times", Facts { has_time_columns: false, ..same }, BY_ID),
            ("commit times and an update", Facts { has_time_columns: false, ..updated }, ALL),
            ("no update since all were kept", uncounted, BY_TIME),
            ("another update since then", Facts { updates: 1, ..uncounted }, ALL),
        ] {
            assert_eq!(facts.valid_baseline().map(|it| facts.kept_until_ms(it)), expected, "{name}");
        }
    }
}
