//! `ssl.principal.mapping.rules`: turns a certificate's subject into a user name (KIP-371).

use regex_lite::{Captures, Regex};

/// The rules in order. The first whose pattern matches the whole subject applies.
pub(crate) struct PrincipalMapping(Vec<Rule>);

enum Rule {
    Default,
    Replace { whole: Regex, pattern: Regex, replacement: String, case: Option<fn(&str) -> String> },
}

impl PrincipalMapping {
    /// Parses `DEFAULT` and `RULE:PATTERN/REPLACEMENT/[L|U]`, separated by commas.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (mut rules, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches(|character: char| character == ',' || character.is_whitespace());
            if rest.is_empty() {
                return Ok(Self(rules));
            }
            let invalid = || format!("expected DEFAULT or RULE:PATTERN/REPLACEMENT/[L|U] at {rest:?}");
            let (rule, after) = match rest.strip_prefix("DEFAULT") {
                Some(after) => (Rule::Default, after),
                None => {
                    let (pattern, after) = rest.strip_prefix("RULE:").and_then(until_slash).ok_or_else(invalid)?;
                    let (replacement, after) = until_slash(after).ok_or_else(invalid)?;
                    let (flags, after) = after.split_at(after.find(',').unwrap_or(after.len()));
                    (Rule::replacing(pattern, replacement, flags)?, after)
                }
            };
            if !after.trim_start().is_empty() && !after.trim_start().starts_with(',') {
                return Err(invalid());
            }
            rules.push(rule);
            rest = after;
        }
    }

    /// The user name; `None` if no rule applies or the result is empty.
    pub(crate) fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(subject)).filter(|name| !name.is_empty())
    }
}

impl Rule {
    fn replacing(pattern: &str, replacement: &str, flags: &str) -> Result<Self, String> {
        let compile =
            |text: &str| Regex::new(text).map_err(|error| format!("the pattern {pattern:?} is not supported: {error}"));
        let case: Option<fn(&str) -> String> = match flags.chars().next() {
            Some('L') => Some(str::to_lowercase),
            Some('U') => Some(str::to_uppercase),
            _ => None,
        };
        let (pattern, whole) = (compile(pattern)?, compile(&format!("^(?:{pattern})$"))?);
        Ok(Self::Replace { whole, pattern, replacement: replacement.to_owned(), case })
    }

    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Replace { whole, pattern, replacement, case } = self else { return Some(subject.to_owned()) };
        if !whole.is_match(subject) {
            return None;
        }
        // Like Kafka, replace every match of the pattern as it was written, which need not be the whole subject.
        let name = pattern.replace_all(subject, |groups: &Captures<'_>| expand(replacement, groups));
        Some(case.map_or_else(|| name.to_string(), |case| case(&name)))
    }
}

/// Splits at the first slash that has no backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => drop(characters.next()),
            '/' => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
    None
}

/// Expands a replacement in Java's syntax. A reference to a group that does not exist stays as it is.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let (mut expanded, mut characters) = (String::new(), replacement.chars().peekable());
    while let Some(character) = characters.next() {
        if character == '$' && characters.next_if_eq(&'{').is_some() {
            let name: String = characters.by_ref().take_while(|next| *next != '}').collect();
            expanded.push_str(groups.name(&name).map_or("", |group| group.as_str()));
            continue;
        }
        let mut index = None;
        // The reference takes as many digits as still name a group.
        while let Some(digit) = characters.peek().and_then(|next| next.to_digit(10)).filter(|_| character == '$') {
            let longer = index.unwrap_or(0) * 10 + digit as usize;
            if longer >= groups.len() {
                break;
            }
            index = Some(longer);
            characters.next();
        }
        match index {
            Some(index) => expanded.push_str(groups.get(index).map_or("", |group| group.as_str())),
            None if character == '\\' => expanded.extend(characters.next()),
            None => expanded.push(character),
        }
    }
    expanded
}
