//! `${env:NAME}` in the values of a TOML file.
//!
//! A reference to an unset variable stays in its value, so that a later layer can override it. In a database's address, it
//! is a problem only for a command that needs that database.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::{Layers, Origin, Setting, Settings};
use crate::config::connectors::is_address;
use crate::config::file::FILE_BYTES_MAX;
use crate::config::{keys, redaction};

/// Values for the variables that the environment lacks.
static SUPPLIED: OnceLock<BTreeMap<String, String>> = OnceLock::new();

/// Supplies variables, and returns whether it did. If the environment has one of them, none is supplied, so that a command
/// never mixes the databases of two deployments.
pub(crate) fn use_variables(variables: BTreeMap<String, String>) -> bool {
    !variables.is_empty() && variables.keys().all(|name| value_of(name).is_none()) && SUPPLIED.set(variables).is_ok()
}

impl Layers {
    pub(super) fn add_expanded(&mut self, key: String, text: String, origin: &Origin) {
        // Parameters may follow a variable that holds a URL, so its trailing newline would end up inside the value.
        let without_newline = |name: &str| Some(value_of(name)?.trim_end_matches(['\r', '\n']).to_owned());
        let starts_with_url = key.ends_with(keys::POSTGRES_URL) && text.starts_with("${");
        let value = if starts_with_url { expand(&text, without_newline) } else { expand(&text, value_of) };
        self.add(&key, value, origin.clone());
        self.templates.insert(key, text);
    }

    /// Removes the values with an unset variable, except those of the keys that the command needs.
    pub(crate) fn ignore_unset(&mut self, is_needed: impl Fn(&str) -> bool) {
        for (_, settings) in self.sections() {
            settings.retain(|key, setting| is_needed(key) || unset(setting).is_none());
        }
        self.said.recurring.retain(|_, own| own.iter().all(|(key, it)| is_needed(key) || unset(it).is_none()));
    }

    /// Lets a command that neither takes nor reads backups run without their destination and its credentials.
    pub(crate) fn ignore_unset_backups(&mut self) {
        self.ignore_unset(|key| !key.starts_with("backup.") || key.starts_with("backup.slot."));
    }

    pub(super) fn report_unset(&mut self) {
        let (templates, mut problems) = (std::mem::take(&mut self.templates), Vec::new());
        let is_toml = |key: &str| templates.keys().any(|whole| whole.ends_with(key));
        let mut selected = std::mem::take(&mut self.selected);
        for (prefix, settings) in self.sections().chain([(String::new(), &mut selected)]) {
            settings.retain(|key, setting| match problem(key, setting) {
                Some(problem) if is_toml(key) && !is_address(key) => {
                    problems.push(format!("{prefix}{problem}"));
                    false
                }
                _ => true,
            });
        }
        self.selected = selected;
        self.problems.extend(problems);
    }

    /// The top-level settings and then those of each section, with the prefix of their keys.
    pub(crate) fn sections(&mut self) -> impl Iterator<Item = (String, &mut Settings)> {
        let said = &mut self.said;
        let connectors = said.named.iter_mut().map(|(name, own)| (format!("connector.{name}."), own));
        let subscriptions = said.subscriptions.iter_mut().map(|(name, own)| (format!("subscription.{name}."), own));
        [(String::new(), &mut said.plain)].into_iter().chain(connectors).chain(subscriptions)
    }
}

/// The problem with a file's value that has an unset variable or a malformed reference.
pub(in crate::config) fn problem(key: &str, setting: &Setting) -> Option<String> {
    let Setting { value, origin: origin @ Origin::File(_) } = setting else { return None };
    let is_malformed = value.contains("${env:") || (key == keys::POSTGRES_URL && value.starts_with('$'));
    let reason = match unset(setting) {
        Some(name) => format!("the environment variable {name} is not set; set it"),
        None if is_malformed => "write a variable as ${env:NAME}, with a name of letters, digits and _".to_owned(),
        None => return None,
    };
    Some(format!("{} ({origin}): {reason}", redaction::without_salt(key)))
}

/// The first variable of a file's value that is not set.
pub(super) fn unset(setting: &Setting) -> Option<String> {
    let mut first = None;
    if matches!(setting.origin, Origin::File(_)) {
        expand(&setting.value, |name| Some(first.get_or_insert_with(|| name.to_owned()).clone()));
    }
    first
}

/// The name of the variable, if it is the whole value.
pub(super) fn whole(template: &str) -> Option<&str> {
    template.trim().strip_prefix("${env:")?.strip_suffix('}').filter(|name| is_name(name))
}

/// Replaces each reference for which `lookup` has a value.
pub(super) fn expand(template: &str, mut lookup: impl FnMut(&str) -> Option<String>) -> String {
    let mut parts = template.split("${env:");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('}').filter(|(name, _)| is_name(name) && expanded.len() <= FILE_BYTES_MAX) {
            Some((name, rest)) if let Some(value) = lookup(name) => expanded.extend([&value, rest]),
            _ => expanded.extend(["${env:", part]),
        }
    }
    expanded
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Compose leaves an unset variable empty, and an env file with CRLF line endings leaves a carriage return.
pub(crate) fn value_of(name: &str) -> Option<String> {
    let value = SUPPLIED.get().and_then(|it| it.get(name).cloned()).or_else(|| std::env::var(name).ok())?;
    Some(value.trim_end_matches('\r').to_owned()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_references_with_a_value_are_replaced() {
        let expanded = |template| expand(template, |name| (name != "UNSET").then(|| name.to_lowercase()));
        assert_eq!(expanded("${env:A}:${env:B_2}@db"), "a:b_2@db");
        for kept in ["${env:UNSET}", "x.${routedByValue}", "${env:A", "${env:}", "${env:A:-b}", "$A"] {
            assert_eq!(expanded(kept), kept);
        }
    }
}
