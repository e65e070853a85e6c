//! Which values of a row are kept under `max.row.bytes`: one rule for rows of the log and of the table.

/// Values up to this size are always kept: id, key and trace context say which row it was that had no room.
const SMALL_BYTES: usize = 1024;

/// The part of a column's values that its records need.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Needed {
    #[default]
    All,
    /// This many bytes at the beginning.
    Prefix(usize),
    Nothing,
}

/// The bytes that are left for a row's values, which are offered in their order.
pub(crate) struct RowBudget(usize);

impl RowBudget {
    pub(crate) fn new(row_bytes_max: usize) -> RowBudget {
        RowBudget(row_bytes_max)
    }

    /// The number of bytes that are kept of a value, or `None` if it is dropped. Only the needed part counts.
    pub(crate) fn keeps(&mut self, bytes: usize, needed: Needed) -> Option<usize> {
        match needed {
            Needed::All => self.takes(bytes).then_some(bytes),
            Needed::Prefix(prefix) => self.keeps(bytes.min(prefix), Needed::All),
            Needed::Nothing => (bytes <= SMALL_BYTES).then_some(bytes),
        }
    }

    /// Whether a value of so many bytes is kept; it counts then.
    pub(crate) fn takes(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.0.max(SMALL_BYTES);
        if fits {
            self.0 = self.0.saturating_sub(bytes);
        }
        fits
    }
}
