//! The regular expressions with which consumers subscribe.

use pillion_broker::fuzzing::regex_matches;

use crate::Target;
use crate::target::within;

/// The limit of a compiled expression, with room for its parse tree and the matcher's state.
const BYTES_MAX: usize = 16 * 1024 * 1024;

pub(crate) fn target() -> Target {
    let run = |bytes: &[u8]| {
        let Ok(pattern) = std::str::from_utf8(bytes) else { return };
        within(BYTES_MAX, "a regular expression", || regex_matches(pattern, "orders.eu-1"));
    };
    let seed = br"\Qorders.\E(\pL{2,3}|[^\d_]+?)-[[:digit:]]*".to_vec();
    Target { name: "subscription-regex".to_owned(), seeds: vec![seed], run: Box::new(run) }
}
