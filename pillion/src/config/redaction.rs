//! Applies the masker to the configuration's keys, and decides whether a text in a key's position may be printed.

use std::sync::LazyLock;

use pillion_settings::masking::Masker;
pub(crate) use pillion_settings::masking::{HIDDEN, Secrets, escaped, without_salt};

use super::{kafka, keys};

/// The longest key that is printed, in bytes.
const KEY_BYTES_MAX: usize = 120;
/// The most edits that turn a known key into a misspelling of it.
const EDITS_MAX: usize = 2;

/// Only the credentials in a PostgreSQL URL are masked, because the rest helps to find a mistake.
static MASKER: LazyLock<Masker> = LazyLock::new(|| {
    let keys = keys::all()
        .iter()
        .filter(|key| ![keys::POSTGRES_URL, keys::REPLICATION_URL, keys::CLUSTER_POSTGRES].contains(&key.name));
    Masker::new(keys.map(|key| key.description))
});

/// Finds the secrets in `values`.
pub(crate) fn secrets<'a>(values: impl IntoIterator<Item = &'a str>) -> Secrets {
    MASKER.secrets(values)
}

/// A value without the secrets in it.
pub(crate) fn masked(value: &str) -> String {
    secrets([value]).mask(value)
}

/// Whether a text contains the name of a secret, such as `password`.
pub(crate) fn mentions_secret(text: &str) -> bool {
    MASKER.mentions_secret(text)
}

/// Whether a text in a key's position may be printed: it is a known key or a misspelling of one, or it has a value and
/// the form of a dotted key. A word alone on its line is often the rest of a password.
pub(crate) fn is_printable_key(key: &str, has_value: bool) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-%\"".contains(&byte);
    if key.len() > KEY_BYTES_MAX || !key.bytes().all(is_legal) || without_salt(key) != key {
        return false;
    }
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'%');
    let is_dotted = key.split_once('.').is_some_and(|(first, _)| is_word(first));
    let runs_into_value = key.split_once("password").is_some_and(|(_, rest)| !rest.is_empty());
    if has_value && is_dotted && !runs_into_value {
        return true;
    }
    let dotted = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let ending = format!(".{key}");
    let mut known = keys::all().iter().map(|known| known.name).chain(kafka::broker_keys()).chain([keys::TRANSFORMS]);
    known.any(|known| is_misspelling(&dotted, known) || (has_value && known.ends_with(&ending)))
}

/// Whether a few edits, or none, turn `known` into `key`.
pub(super) fn is_misspelling(key: &str, known: &str) -> bool {
    key.len().abs_diff(known.len()) <= EDITS_MAX && strsim::osa_distance(key, known) <= EDITS_MAX
}

/// A key of `file` for a message: the key if it may be printed, or else its line.
pub(super) fn key_name(key: &str, value: &str, file: &str) -> String {
    if is_printable_key(key, !value.is_empty()) {
        return key.to_owned();
    }
    // In TOML a line may have only the last parts of a key.
    let endings = [key].into_iter().chain(key.match_indices('.').take(8).map(|(dot, _)| &key[dot + 1..]));
    let starts = |ending| line_number(file, |line| line.trim_start_matches([' ', '\t', '"', '\'']).starts_with(ending));
    let mut lines = endings.filter(|ending| !ending.is_empty()).filter_map(starts);
    if let Some(number) = lines.next() {
        return format!("the key on line {number}");
    }
    // JSON may have all of its keys on one line.
    let Some((before, _)) = file.split_once(&format!("\"{key}\"")).or_else(|| file.split_once(key)) else {
        return "a key that may be a secret".to_owned();
    };
    let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
    format!("the key on line {}, column {column}", before.matches('\n').count() + 1)
}

/// The number of the first line that matches, from 1. A line ends with LF, CRLF or CR.
pub(super) fn line_number(text: &str, matches: impl FnMut(&str) -> bool) -> Option<usize> {
    text.lines().flat_map(|line| line.split('\r')).position(matches).map(|index| index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_masked_and_other_values_are_not() {
        for (value, expected) in [
            ("http://me:p@ss/w@host/path", "http://********@host/path"),
            ("https://token@host", "https://********@host"),
            ("me:secret@host:9092", "********@host:9092"),
            ("http://host/{traceId}?API_KEY=a&b", "http://host/{traceId}?API_KEY=********"),
            ("https://host/keys?k=1&k=12&hunter2", "https://host/keys?k=********&k=********&********"),
            ("http://host/?id={traceId}&sig=a,b", "http://host/?id={traceId}&sig=********"),
            ("shopdatabase.password = two words", "shopdatabase.password =********"),
            ("shopbasic.auth.user.info=me:pw", "shopbasic.auth.user.info=********"),
            ("acolumn.mask.hash.MD5.with.salt.pepper=t.c", "acolumn.mask.hash.MD5.with.salt.********"),
            ("-----BEGIN PRIVATE KEY-----\nMIIE", "********"),
        ] {
            assert_eq!(masked(value), expected);
        }
        for value in ["me@example.com", "postgresql://me@db/shop", "token:header:auth", "secret:9092", "é@é"] {
            assert_eq!(masked(value), value);
        }
    }

    #[test]
    fn a_key_that_may_be_a_secret_is_named_by_its_line() {
        let file = "a.b=1\r\nhunter2\rpostgres123=x\n[database]\n  passwordhunter2 = 1\n";
        for (key, value, expected) in [
            ("a.b", "1", "a.b"),
            ("NUM_PARTITONS", "", "NUM_PARTITONS"),
            ("password", "x", "password"),
            ("hunter2", "", "the key on line 2"),
            ("postgres123", "x", "the key on line 3"),
            ("database.passwordhunter2", "1", "the key on line 5"),
            ("correct.horse.battery", "", "a key that may be a secret"),
        ] {
            assert_eq!(key_name(key, value, file), expected);
        }
    }
}
