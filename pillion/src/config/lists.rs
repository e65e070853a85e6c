//! Lists, which are a TOML array or text with the separator that their setting declares.

use pillion_settings::Form;

use super::keys::{self, BOOTSTRAP_SERVERS, LOG_LEVEL, TABLE_INCLUDE_LIST};

const KEY_COLUMNS: &str = "message.key.columns";
const SUPER_USERS: &str = "super.users";
const TOPICS_PATTERN: &str = "topics.pattern";

/// The text that stands for an array.
///
/// # Errors
/// The reason, if the key takes only one value.
pub(super) fn joined(key: &str, entries: &[String]) -> Result<String, &'static str> {
    match (keys::form(key), entries) {
        (_, [] | [_]) => Ok(entries.concat()),
        (Form::List(separator), _) => Ok(entries.join(&separator.to_string())),
        (Form::Patterns, _) if entries.iter().any(|entry| entry.starts_with("(?x")) => {
            Err("the flag x would also apply to the following entries; write the pattern without it")
        }
        (Form::Patterns, _) => Ok(entries.join(",")),
        (Form::Command, _) => {
            let words = entries.iter().map(|word| format!("'{}'", word.replace('\\', r"\\").replace('\'', r"\'")));
            Ok(Vec::from_iter(words).join(" "))
        }
        (Form::Single | Form::Choice | Form::Path, _) => Err("this setting takes one value, not a list"),
    }
}

/// The list on one line. A list may continue on the next line after a separator. Any other value is unchanged.
///
/// # Errors
/// The reason why the list would not mean what its author meant.
pub(super) fn normalized(key: &str, value: String) -> Result<String, &'static str> {
    let form = keys::form(key);
    let separator = match form {
        // Line breaks are spaces in such a list, and in a regular expression with the flag `x`.
        Form::List(' ') => return refuse_array(&value).map(|()| value),
        Form::Patterns if key == TOPICS_PATTERN && value.starts_with("(?x") => return Ok(value),
        Form::List(separator) => separator,
        Form::Patterns => ',',
        Form::Command => return refuse_array(&value).map(|()| value),
        Form::Single | Form::Choice | Form::Path => return Ok(value),
    };
    refuse_array(&value)?;
    let entries: Vec<&str> = value.split(separator).map(str::trim).collect();
    if entries.iter().any(|entry| entry.contains('\n')) {
        return Err(match separator {
            ';' => "a line break does not separate entries; use semicolons or an array, without comments",
            _ => "a line break does not separate entries; use commas or an array, without comments",
        });
    }
    if let Some(reason) = misread_entry(key, &entries) {
        return Err(reason);
    }
    if form == Form::Patterns
        && let Some(reason) = misread_pattern(key, &value, &entries)
    {
        return Err(reason);
    }
    if !value.contains('\n') {
        return Ok(value);
    }
    Ok(Vec::from_iter(entries.into_iter().filter(|entry| !entry.is_empty())).join(&separator.to_string()))
}

fn refuse_array(value: &str) -> Result<(), &'static str> {
    match value.trim_start().strip_prefix('[') {
        Some(rest) if rest.trim_start().starts_with(['"', '\'']) => Err(
            "only a TOML file can have an array, and without quotes around it; remove the brackets and the inner quotes",
        ),
        _ => Ok(()),
    }
}

/// The reason why an entry is probably several entries with the wrong separator.
fn misread_entry(key: &str, entries: &[&str]) -> Option<&'static str> {
    let any = |is_wrong: fn(&str) -> bool| entries.iter().copied().any(is_wrong);
    match key {
        SUPER_USERS if any(|user| user.matches("User:").count() > 1) => Some(
            "commas and spaces do not separate users, because a certificate's subject has them; use semicolons or an array",
        ),
        KEY_COLUMNS if any(|table| table.split(',').skip(1).any(|column| column.replace("(?:", "").contains(':'))) => {
            Some("commas separate a table's columns; write a semicolon between tables")
        }
        BOOTSTRAP_SERVERS if any(|server| server.contains([' ', ';'])) => {
            Some("separate the addresses with commas, and write a colon between a host and its port")
        }
        LOG_LEVEL
            if any(|entry| !entry.contains('[') && entry.split('=').any(|part| part.trim().contains([' ', ';']))) =>
        {
            Some("separate the entries with commas")
        }
        _ => None,
    }
}

/// The reason why valid regular expressions would silently match other names than they seem to.
fn misread_pattern(key: &str, list: &str, entries: &[&str]) -> Option<&'static str> {
    let any = |is_wrong: fn(&str) -> bool| entries.iter().copied().any(is_wrong);
    let is_of_topics = key == TOPICS_PATTERN;
    if any(|entry| entry.starts_with('#') || entry.contains(" #")) || is_of_topics && list.contains('#') {
        Some("a list cannot have comments; remove them, or write an array and put them between its entries")
    } else if is_of_topics && any(|entry| entry.starts_with(['"', '\'', '/'])) {
        Some("no topic's name has quotes or slashes; write the pattern without them")
    } else if any(|entry| entry.starts_with('!')) {
        Some("an entry that starts with ! excludes nothing")
    } else if is_enclosed(list, ',') && !list.contains("[^") {
        Some("a comma in brackets does not separate names; write a list without brackets, or (a|b)")
    } else if list.contains(r"\\.") {
        Some("two backslashes match a backslash, and not a dot; write one")
    } else if is_of_topics {
        // A topic's name has neither semicolons nor spaces, so that setting takes them as separators.
        None
    } else if list.replace(r"\;", "").contains(';') && !is_enclosed(list, ';') {
        Some(r"a semicolon is part of a name; separate the entries with commas, or write \; for the semicolon")
    } else if key != TABLE_INCLUDE_LIST && any(|entry| entry.contains(' ')) {
        Some(r"a space is part of a name; separate the entries with commas, or write \s for the space")
    } else {
        None
    }
}

/// Whether a regular expression has `character` in a group or a character class, other than in a count such as `{1,3}`.
fn is_enclosed(pattern: &str, character: char) -> bool {
    let mut open = Vec::new();
    let mut characters = pattern.chars();
    while let Some(next) = characters.next() {
        match next {
            '\\' => _ = characters.next(),
            '(' | '[' | '{' => open.push(next),
            ')' | ']' | '}' => _ = open.pop(),
            _ if next == character && matches!(open.last(), Some('(' | '[')) => return true,
            _ => {}
        }
    }
    false
}
