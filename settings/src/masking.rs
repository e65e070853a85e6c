//! Keeps secrets out of messages, logs and debug output.
//!
//! The value of a secret setting is never put into a message. [`Masker`] finds secrets in other places: credentials in
//! a URL and its query, an assignment that became part of another key's value, and the salt in the key of a hash mask.

pub mod urls;

use std::fmt;

use crate::Description;

/// Replaces a secret in the configuration's messages and in debug output.
pub const HIDDEN: &str = "********";
/// Replaces a secret in URLs, telemetry and the connector's messages.
pub const MASK: &str = "***";
/// Replaces a secret among the broker's settings, as in Kafka.
pub const KAFKA_HIDDEN: &str = "[hidden]";

/// Endings that make the name of any key or URL parameter secret, in any letter case.
const SECRET_NAMES: [&str; 10] =
    ["password", "passwd", "passphrase", "pwd", "secret", "token", "apikey", "api_key", "api-key", "secret.key"];

const HASH_MASK: &str = "column.mask.hash.";

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|ending| name.ends_with(ending))
}

/// A password or a private key. Its debug output is masked, and it has no `Display`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a text.
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// The text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(HIDDEN)
    }
}

/// Finds secrets in values, by the common names of secrets and by those of the secret settings.
pub struct Masker {
    names: Vec<&'static str>,
}

impl Masker {
    /// A secret setting is recognized by the last two parts of its name, so that a prefix does not hide it.
    pub fn new<'a>(settings: impl Iterator<Item = &'a Description>) -> Self {
        let ending = |name: &'static str| name.rmatch_indices('.').nth(1).map_or(name, |(dot, _)| &name[dot + 1..]);
        let others = settings.filter(|setting| setting.is_secret() && !is_secret_name(setting.name));
        Self { names: others.map(|setting| ending(setting.name)).chain(SECRET_NAMES).collect() }
    }

    /// Whether a text contains the name of a secret.
    pub fn mentions_secret(&self, text: &str) -> bool {
        let lower = text.to_ascii_lowercase();
        self.names.iter().any(|name| lower.contains(name))
    }

    /// The secrets in `values`.
    pub fn secrets<'a>(&self, values: impl IntoIterator<Item = &'a str>) -> Secrets {
        let mut secrets = Vec::new();
        for value in values.into_iter().map(str::trim) {
            if value.contains("PRIVATE KEY") {
                secrets.push((value.to_owned(), HIDDEN.to_owned()));
            }
            // A message may quote one element of a list, or the value of an assignment.
            for part in [value].into_iter().chain(value.split(',')).chain(value.split([',', '=', ' '])) {
                secrets.extend(self.assignment(part.trim()));
                secrets.extend(user_information(part.trim()));
                let mask = part.find(HASH_MASK).map(|start| &part[start..]);
                secrets.extend(mask.map(|mask| (mask.to_owned(), without_salt(mask))));
            }
            secrets.extend(query_parameters(value));
        }
        Secrets(secrets)
    }

    /// `password=…` up to the end of the value, because the secret may contain any delimiter.
    fn assignment(&self, value: &str) -> Option<(String, String)> {
        let lower = value.to_ascii_lowercase();
        let names = self.names.iter().flat_map(|name| lower.match_indices(name));
        let assigned = names.filter_map(|(start, name)| {
            let rest = value[start + name.len()..].trim_start_matches([' ', '"', '\'']);
            let secret = rest.strip_prefix('=').or_else(|| rest.strip_prefix(':').filter(|_| name == "password"))?;
            (!secret.is_empty()).then_some((start, value.len() - secret.len()))
        });
        let (start, end) = assigned.min()?;
        Some((value[start..].to_owned(), format!("{}{HIDDEN}", &value[start..end])))
    }
}

/// `user:password@`, and in an HTTP URL also a token alone.
fn user_information(value: &str) -> Option<(String, String)> {
    let (before, _) = value.rsplit_once('@')?;
    let (scheme, user) = before.split_once("://").unwrap_or(("", before));
    let is_secret = user.contains(':') || (scheme.contains("http") && !user.is_empty());
    is_secret.then(|| (format!("{user}@"), format!("{HIDDEN}@")))
}

/// The parameters of the web addresses in a value, longest first. Any of them may be a key, whatever its name. Those
/// with a placeholder such as `{traceId}` are kept.
fn query_parameters(value: &str) -> Vec<(String, String)> {
    let addresses = value.split_whitespace().filter_map(|word| Some(&word[urls::web_address_start(word)?..]));
    let mut found = Vec::new();
    for address in addresses {
        let mut rest = &address[address.find(['?', '#']).unwrap_or(address.len())..];
        while !rest.is_empty() {
            let parameter;
            (parameter, rest) = rest.split_at(rest[1..].find(['&', '#']).map_or(rest.len(), |end| end + 1));
            let (name, secret) = parameter.split_at(parameter.find('=').unwrap_or(0) + 1);
            if !secret.is_empty() && !secret.contains('{') {
                found.push((parameter.to_owned(), format!("{name}{HIDDEN}")));
            }
        }
    }
    found.sort_by_key(|(parameter, _)| std::cmp::Reverse(parameter.len()));
    found
}

/// Secrets, each with enough context to be found in a message, and their replacements.
pub struct Secrets(Vec<(String, String)>);

impl Secrets {
    /// Texts that are secret as a whole. They are replaced by [`MASK`].
    pub fn known<'a>(secrets: impl Iterator<Item = &'a str>) -> Self {
        Self(secrets.map(|secret| (secret.to_owned(), MASK.to_owned())).collect())
    }

    /// Replaces the secrets in `text`.
    pub fn mask(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (secret, replacement)| text.replace(secret, replacement))
    }

    /// A message as it may be printed: masked, and with control characters escaped.
    pub fn message(&self, text: &str) -> String {
        escaped(&self.mask(text))
    }
}

/// A key, or the name of its variable or flag, without the salt that ends the name of a hash mask. The name may be
/// misspelt, so everything after the word `salt` is hidden, or else everything after `mask.hash`.
pub fn without_salt(name: &str) -> String {
    let dotted = name.to_ascii_lowercase().replace(['_', '-'], ".");
    match ends(&dotted, &[".salt.", "with.salt", "mask.hash."]).find(|end| *end < name.len()) {
        Some(end) if dotted.contains("mask") || dotted.contains("hash") => format!("{}{HIDDEN}", &name[..end]),
        _ => name.to_owned(),
    }
}

/// The same for a connector's option, which is always dotted. Returns `None` if the name has no salt.
pub fn option_without_salt(name: &str) -> Option<String> {
    ends(name, &[".with.salt.", HASH_MASK]).next().map(|end| format!("{}{MASK}", &name[..end]))
}

/// The end of each marker that occurs in `name`.
fn ends(name: &str, markers: &[&str]) -> impl Iterator<Item = usize> {
    markers.iter().filter_map(move |marker| Some(name.find(marker)? + marker.len()))
}

/// Escapes the characters that do not print.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '"' | '\'' | '\\' => escaped.push(character),
            other => escaped.extend(other.escape_debug()),
        }
    }
    escaped
}
