//! Removes credentials from URLs before they are logged or shown.

use pillion_settings::masking;

/// Replaces a secret.
pub const MASK: &str = masking::MASK;

/// Masks the user, the password and the query of a value that was meant to be a URL, even if it is malformed.
#[must_use]
pub fn url(value: &str) -> String {
    masking::urls::url(value)
}

/// Removes the user, the password and secret query parameters from a well-formed URL. The result is still a link.
#[must_use]
pub fn link(url: &str) -> String {
    masking::urls::link(url)
}

/// Masks the credentials of every well-formed URL in a text, such as an error message.
#[must_use]
pub fn text(text: &str) -> String {
    masking::urls::text(text)
}

#[cfg(test)]
mod tests;
