//! Marks the users' texts that a list of events has shortened.
//!
//! A query selects one character more than the limit. A text that is longer than the limit therefore always ends with the
//! mark, and a reader can tell it from a whole one by its length.

use serde::{Deserialize, Deserializer};

/// The most characters of a key, an id or a type.
pub(crate) const NAME_CHARACTERS_MAX: usize = 200;
/// The most characters of an error or a reason. The tables store no more, so a text of this length counts as shortened.
const MESSAGE_CHARACTERS_MAX: usize = 2000;
const MARK: char = '…';

/// Deserializes a key, an id or a type.
pub(crate) fn name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.map(marked_name))
}

/// Deserializes a name that is never null.
pub(crate) fn required_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(marked_name)
}

/// Deserializes an error or a reason.
pub(crate) fn message<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.map(marked_message))
}

fn marked_name(text: String) -> String {
    if text.chars().count() > NAME_CHARACTERS_MAX { cut(&text, NAME_CHARACTERS_MAX) } else { text }
}

fn marked_message(text: String) -> String {
    if text.chars().count() >= MESSAGE_CHARACTERS_MAX { cut(&text, MESSAGE_CHARACTERS_MAX) } else { text }
}

fn cut(text: &str, characters: usize) -> String {
    text.chars().take(characters).chain([MARK]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_that_may_have_lost_characters_is_marked() {
        assert_eq!(marked_name("é".repeat(200)), "é".repeat(200));
        assert_eq!(marked_name("é".repeat(201)), "é".repeat(200) + "…");
        assert_eq!(marked_message("é".repeat(1999)), "é".repeat(1999));
        assert_eq!(marked_message(marked_message("é".repeat(2000))), "é".repeat(2000) + "…");
    }
}
