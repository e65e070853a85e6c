//! One target for each parser of SASL messages and security settings.

use pillion_broker::fuzzing::{Format, authentication_formats};

use crate::Target;
use crate::target::within;

/// One target for each. The operator's regular expressions have their library's own size limit instead of ours.
pub(crate) fn targets() -> impl Iterator<Item = Target> {
    authentication_formats().into_iter().map(|Format { name, example, again }| {
        let run = move |bytes: &[u8]| {
            let bytes_max = if name == "principal-mapping" { usize::MAX } else { 16 * 1024 + 512 * bytes.len() };
            within(bytes_max, name, || again(bytes));
        };
        Target { name: name.to_owned(), seeds: vec![example], run: Box::new(run) }
    })
}
