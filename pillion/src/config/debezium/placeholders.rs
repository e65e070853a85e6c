//! `${…}` in values: Kafka Connect's config providers (KIP-297), `envsubst` templates, and Quarkus' expressions.
//!
//! Invariant: a placeholder is resolved or reported, so none reaches a server as a host name or a password. The
//! exception is a transform's replacement, where `${name}` is a group of the regular expression.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;

use super::{Pairs, simple_name};
use crate::config::file::{FILE_BYTES_MAX, read_text};
use crate::config::properties;

/// The variables of the process by their names.
pub(super) type Environment = BTreeMap<String, String>;

/// The most expressions that one value may lead to. It ends cycles.
const EXPRESSIONS_MAX: usize = 100;

/// Resolves a value of a Kafka Connect connector.
///
/// # Errors
/// The reason why a placeholder has no value.
pub(super) fn resolve_connect(
    key: &str,
    value: &str,
    pairs: &Pairs,
    environment: &Environment,
) -> Result<String, String> {
    let mut resolved = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${")
        && let Some((inner, after)) = after.split_once('}')
    {
        let (name, argument) = inner.split_once(':').map_or((inner, None), |(name, argument)| (name, Some(argument)));
        let class = pairs.get(&format!("config.providers.{name}.class")).map(|class| simple_name(class.trim()));
        let is_variable = class.is_none() && is_variable(name);
        let found = match argument {
            _ if is_variable => {
                let default = argument.map(|default| default.strip_prefix('-').unwrap_or(default).to_owned());
                match environment.get(name).cloned().or(default) {
                    None if !is_replacement(key) => return Err(unset(name)),
                    found => found,
                }
            }
            Some(argument) => Some(provide(name, class, argument, environment)?),
            None => None,
        };
        resolved.push_str(before);
        resolved.push_str(&found.unwrap_or_else(|| format!("${{{inner}}}")));
        check_length(&resolved)?;
        rest = after;
    }
    Ok(without_doubled_dollars(key, resolved + rest))
}

/// Resolves a value of Debezium Server's: `${name}` and `${name:default}` are looked up in the environment and then in
/// the file, and `$$` is a dollar sign.
///
/// # Errors
/// The reason why a placeholder has no value.
pub(super) fn resolve_server(
    key: &str,
    value: &str,
    pairs: &Pairs,
    environment: &Environment,
) -> Result<String, String> {
    let expressions = Expressions { pairs, environment, keeps_unknown: is_replacement(key), count: Cell::new(0) };
    Ok(without_doubled_dollars(key, expressions.resolve(value)?))
}

/// `DEBEZIUM_SINK_TYPE` for `debezium.sink.type` (MicroProfile Config).
pub(super) fn environment_name(key: &str) -> String {
    key.replace(|character: char| !character.is_ascii_alphanumeric(), "_").to_uppercase()
}

struct Expressions<'a> {
    pairs: &'a Pairs,
    environment: &'a Environment,
    keeps_unknown: bool,
    count: Cell<usize>,
}

impl Expressions<'_> {
    fn resolve(&self, value: &str) -> Result<String, String> {
        let mut resolved = String::new();
        let mut rest = value;
        while let Some((before, after)) = rest.split_once('$') {
            if let Some(before) = before.strip_suffix('\\') {
                resolved.extend([before, "$"]);
                rest = after;
            } else if let Some((inner, after)) = braced(after) {
                resolved.extend([before, &self.look_up(inner)?]);
                check_length(&resolved)?;
                rest = after;
            } else {
                resolved.extend([before, "$"]);
                rest = after.strip_prefix('$').unwrap_or(after);
            }
        }
        Ok(resolved + rest)
    }

    fn look_up(&self, expression: &str) -> Result<String, String> {
        if self.count.replace(self.count.get() + 1) >= EXPRESSIONS_MAX {
            return Err("its placeholders refer to each other in a cycle; give the value itself".to_owned());
        }
        let (name, default) = expression.split_once(':').map_or((expression, None), |(name, rest)| (name, Some(rest)));
        if let Some(value) = self.environment.get(name).or_else(|| self.environment.get(&environment_name(name))) {
            return Ok(value.clone());
        }
        match self.pairs.get(name).map(String::as_str).or(default) {
            Some(value) => self.resolve(value),
            None if self.keeps_unknown => Ok(format!("${{{name}}}")),
            None => Err(unset(&environment_name(name))),
        }
    }
}

/// Splits `{inner}rest`, where `inner` may have braces of its own.
fn braced(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('{')?;
    let mut depth = 1;
    let (end, _) = text.char_indices().find(|(_, character)| {
        depth += i32::from(*character == '{') - i32::from(*character == '}');
        depth == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

/// Looks up `[path:]key` in one of Kafka's three providers. The worker's file binds a provider's name to its class, so
/// where this file does not, the conventional names count.
fn provide(name: &str, class: Option<&str>, argument: &str, environment: &Environment) -> Result<String, String> {
    let (path, key) = argument.split_once(':').unwrap_or(("", argument));
    match class.unwrap_or(name) {
        "env" | "EnvVarConfigProvider" => environment.get(key).cloned().ok_or_else(|| unset(key)),
        "file" | "FileConfigProvider" => {
            let mut pairs =
                properties::parse(&read_text(Path::new(path))?).map_err(|reason| format!("{path}: {reason}"))?;
            pairs.remove(key).ok_or_else(|| format!("{path} has no property {key}; add it"))
        }
        "dir" | "directory" | "DirectoryConfigProvider" => read_text(&Path::new(path).join(key)),
        _ => Err(format!(
            "the config provider `{name}` is not supported; use ${{env:NAME}}, ${{file:PATH:KEY}} or ${{directory:PATH:FILE}}"
        )),
    }
}

/// Ends an expansion that has grown beyond the size of a file.
fn check_length(resolved: &str) -> Result<(), String> {
    match resolved.len() > FILE_BYTES_MAX {
        true => Err("its placeholders expand to more than 1 MiB; give the value itself".to_owned()),
        false => Ok(()),
    }
}

/// Kafka Connect leaves `${name}` as it is, so only names in the style of a shell's variables count as such.
fn is_variable(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_uppercase())
        && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
}

fn is_replacement(key: &str) -> bool {
    key.ends_with("route.topic.replacement") || (key.contains("transforms.") && key.ends_with(".replacement"))
}

/// Compose, Terraform and Quarkus each want the dollar sign doubled. `$${` is never valid in a replacement, so what
/// remains of that is removed.
fn without_doubled_dollars(key: &str, mut value: String) -> String {
    while is_replacement(key) && value.contains("$${") {
        value = value.replace("$${", "${");
    }
    value
}

fn unset(variable: &str) -> String {
    format!("the environment variable {variable} is not set; set it")
}
