//! Any number of ids as an SQL condition of bounded size.
//!
//! The first ids are listed. The rest go into a Bloom filter, which may also contain other ids but never misses one.

use ring::digest::{SHA256, digest};

use crate::postgres::quoting::literal;

const LIST_BYTES_MAX: usize = 128 << 10;
/// With 100,000 ids, about one other id in 400 seems to be in the filter.
const FILTER_BITS: usize = 1 << 21;
/// Each hash is three bytes of the id's SHA-256.
const HASHES: usize = 3;

#[derive(Default)]
pub(super) struct IdSet {
    /// SQL constants, each after a comma.
    list: String,
    /// Empty until the list is full.
    filter: Vec<u8>,
}

impl IdSet {
    pub(super) fn insert(&mut self, id: &str) {
        let id = id.replace('\0', "");
        if self.list.is_empty() || self.list.len() + id.len() <= LIST_BYTES_MAX {
            self.list += &format!(",{}", literal(&id));
            return;
        }
        self.filter.resize(FILTER_BITS / 8, 0);
        for hash in digest(&SHA256, id.as_bytes()).as_ref().chunks(3).take(HASHES) {
            let bit = hash.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)) % FILTER_BITS;
            self.filter[bit / 8] |= 1 << (bit % 8);
        }
    }

    /// SQL: whether the text `id` is certainly not in the set. Never NULL. `None` if the set is empty.
    pub(super) fn excludes(&self, id: &str) -> Option<String> {
        let mut sql = format!("({id} not in ({})", self.list.strip_prefix(',')?);
        if !self.filter.is_empty() {
            let digits = self.filter.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            let filter = String::from_iter(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
            let hash = format!("substr(encode(sha256(convert_to({id}, 'UTF8')), 'hex'), pillion_hash * 6 - 5, 6)");
            sql += &format!(
                " and exists (select from generate_series(1, {HASHES}) pillion_hash
                    where get_bit(decode('{filter}', 'hex'), ('x' || {hash})::bit(24)::int % {FILTER_BITS}) = 0)"
            );
        }
        Some(sql + ") is true")
    }
}
