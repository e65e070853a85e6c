//! Walks an error's chain of sources, and formats it as one line.

use std::error::Error;

/// A longer chain is assumed to be a cycle.
const CHAIN_MAX: usize = 32;

/// The error, followed by its sources.
pub fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source()).take(CHAIN_MAX)
}

/// Formats `error: cause: root cause`. A cause that an earlier message already quotes is skipped.
#[must_use]
pub fn text(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in error.source().into_iter().flat_map(chain).map(ToString::to_string) {
        if !text.contains(&cause) {
            text.extend([": ", &cause]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Failure(&'static str, #[source] Option<Box<dyn Error>>);

    #[test]
    fn causes_are_joined_and_each_is_shown_once() {
        let messages = ["disk full", "write failed (disk full)", "cannot append"];
        let wrap = |source, text| -> Option<Box<dyn Error>> { Some(Box::new(Failure(text, source))) };
        let error = messages.into_iter().fold(None, wrap).unwrap();
        assert_eq!(chain(&*error).count(), 3);
        assert_eq!(text(&*error), "cannot append: write failed (disk full)");
    }
}
