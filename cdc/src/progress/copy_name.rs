//! The names of the copies that backups keep of a connector's slot.

use md5::{Digest, Md5};

/// The part of PostgreSQL's 63 bytes that `_backup_`, a history and the largest number leave for the slot's name.
const SLOT_BYTES_MAX: usize = 26;

/// The history and the number in `name`, if it names a copy of `slot`.
pub(crate) fn parse<'a>(slot: &str, name: &'a str) -> Option<(&'a str, u64)> {
    let (history, number) = name.strip_prefix(&prefix(slot))?.split_once('_')?;
    let is_history = history.len() == 8 && history.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_history.then_some((history, number.parse().ok()?))
}

/// The part of a copy's name that precedes its history and number.
pub(crate) fn prefix(slot: &str) -> String {
    if slot.len() <= SLOT_BYTES_MAX {
        return format!("{slot}_backup_");
    }
    let hash = Md5::digest(slot);
    format!("{slot:.17}_{:08x}_backup_", u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]))
}
