//! Lists as people type them: as arrays, on several lines, or with another separator.

use pillion_settings::Kind;
use toml::Value;

use super::keys::{self, BOOTSTRAP_SERVERS, LOG_LEVEL};

const KEY_COLUMNS: &str = "message.key.columns";
const SUPER_USERS: &str = "super.users";
const TOPICS_PATTERN: &str = "topics.pattern";
const TOKEN_COMMAND: &str = "sasl.oauthbearer.token.command";

/// The lists that are declared as text, each with its separator.
const TEXT_LISTS: [(&str, &str); 12] = [
    ("database.hostname", ","),
    ("database.port", ","),
    (keys::PROTOCOL_MAP, ","),
    (LOG_LEVEL, ","),
    (KEY_COLUMNS, ";"),
    ("sasl.oauthbearer.extensions", ","),
    ("sasl.oauthbearer.scope", " "),
    (TOKEN_COMMAND, " "),
    ("sasl.scram.users", ","),
    ("ssl.principal.mapping.rules", ","),
    (SUPER_USERS, ";"),
    ("ui.allowed.hosts", ","),
];

/// The text between the entries of a key's list; `None` for a key that takes one value.
fn separator(key: &str) -> Option<&'static str> {
    let name = keys::listeners::base(key).unwrap_or(key);
    let listed = TEXT_LISTS.iter().find(|(known, _)| *known == name).map(|(_, separator)| *separator);
    let is_list = match keys::description(name) {
        Some(description) => description.kind == Kind::List,
        None => is_pattern_list(name) || name.ends_with(".cleanup.policy"),
    };
    listed.or(is_list.then_some(","))
}

/// Whether the key's entries are regular expressions for names. A wrong entry of these matches nothing, and causes no error.
fn is_pattern_list(key: &str) -> bool {
    let is_of_topics = key.starts_with("topic.creation.") && (key.ends_with(".include") || key.ends_with(".exclude"));
    is_of_topics || key.ends_with(".list") || key.ends_with(".propagate.source.type") || pillion_cdc::is_mask(key)
}

/// The value of an array.
///
/// # Errors
/// The reason, if the key takes only one value.
pub(super) fn joined(key: &str, entries: &[String]) -> Result<String, &'static str> {
    match (separator(key), entries) {
        (Some(_), _) if key == TOKEN_COMMAND => {
            let words = entries.iter().map(|word| format!("'{}'", word.replace('\\', r"\\").replace('\'', r"\'")));
            // One entry is the whole command line.
            Ok(if let [line] = entries { line.clone() } else { Vec::from_iter(words).join(" ") })
        }
        // An entry without a table is a further column of the table before it.
        (Some(_), [first, rest @ ..]) if key == KEY_COLUMNS => Ok(rest
            .iter()
            .fold(first.clone(), |list, entry| list + if entry.contains(':') { ";" } else { "," } + entry)),
        (Some(_), _) if key == TOPICS_PATTERN => Ok(without_comments(key, &entries.join("\n")).replace('\n', ",")),
        (Some(separator), _) => Ok(entries.join(separator)),
        (None, [] | [_]) => Ok(entries.concat()),
        (None, _) => Err("this setting takes one value, not a list"),
    }
}

/// The list with its key's own separator. Any other value is unchanged.
pub(super) fn normalized(key: &str, value: String) -> String {
    let Some(separator) = separator(key) else { return value };
    if let Some(list) = written_array(&value).and_then(|entries| joined(key, &entries).ok()) {
        return list;
    }
    // The entries of the other lists may contain any separator.
    let others: &[char] = match key {
        BOOTSTRAP_SERVERS => &['\n', ';', ' '],
        LOG_LEVEL => &['\n', ';'],
        SUPER_USERS => &['\n'],
        KEY_COLUMNS => return with_semicolons_between_tables(&value),
        _ if is_pattern_list(key) => &['\n', ';'],
        _ if keys::description(key).is_some_and(|description| description.kind == Kind::List)
            && !value.starts_with("(?x") =>
        {
            &['\n']
        }
        _ => &[],
    };
    let value = if others.is_empty() { value } else { without_comments(key, &value) };
    if !value.trim().contains(others) || value.contains(r"\;") || value.contains(" #") || is_enclosed(&value, ';') {
        return value;
    }
    let entries = value.split(others).map(|entry| entry.trim().trim_matches(',')).filter(|entry| !entry.is_empty());
    Vec::from_iter(entries).join(separator)
}

/// Removes the comments that start a line or follow a comma. No topic's name has a `#`, so in a pattern for topics it starts a
/// comment anywhere outside a character class. A list of only comments becomes an entry that matches nothing, because an empty list may select everything.
fn without_comments(key: &str, list: &str) -> String {
    if !list.contains('#') || key != TOPICS_PATTERN && !list.contains('\n') {
        return list.to_owned();
    }
    let code = list.lines().map(|line| {
        let starts_comment = |(index, _): &(usize, &str)| match &line[..*index] {
            before if key == TOPICS_PATTERN => before.rfind('[') <= before.rfind(']') && !before.ends_with('\\'),
            before => before.trim().is_empty() || before.trim_end().ends_with(','),
        };
        line.match_indices('#').find(starts_comment).map_or(line, |(index, _)| line[..index].trim_end())
    });
    let lines = Vec::from_iter(code.filter(|line| !line.trim().is_empty()));
    if lines.is_empty() { "#".to_owned() } else { lines.join("\n") }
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

/// The entries of `["a", "b"]` in a variable, a flag or a quoted value.
fn written_array(value: &str) -> Option<Vec<String>> {
    let is_array = value.trim_start().strip_prefix('[')?.trim_start().starts_with(['"', '\'']);
    let Value::Array(entries) = value.trim().parse().ok().filter(|_| is_array && value.len() < 1 << 16)? else {
        return None;
    };
    entries.iter().map(|entry| entry.as_str().map(str::to_owned)).collect()
}

/// Commas separate a table's columns, but one before `schema.table:` can only start the next table.
fn with_semicolons_between_tables(value: &str) -> String {
    let starts_table = |part: &str| {
        let is_name =
            |name: &str| name.contains('.') && name.chars().all(|it| it.is_alphanumeric() || r"._\".contains(it));
        part.split_once(':').is_some_and(|(table, _)| is_name(table.trim()))
    };
    let mut parts = value.trim().split([',', '\n']).filter(|part| !value.contains('\n') || !part.trim().is_empty());
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |list, part| list + if starts_table(part) { ";" } else { "," } + part)
}

/// The reason why a list that can be parsed probably does not mean what its author meant.
pub(super) fn doubt(key: &str, value: &str) -> Option<&'static str> {
    let value = normalized(key, value.to_owned());
    let entries = || value.split(',').map(str::trim);
    match key {
        SUPER_USERS if value.split(';').any(|user| user.matches("User:").count() > 1) => Some(
            "commas and spaces do not separate users, because a certificate's subject has them; use semicolons or an array",
        ),
        BOOTSTRAP_SERVERS if entries().any(|entry| entry.parse::<u16>().is_ok()) => {
            Some("write a colon between a host and its port")
        }
        LOG_LEVEL
            if !value.contains('[')
                && entries().flat_map(|entry| entry.split('=')).any(|part| part.trim().contains(' ')) =>
        {
            Some("separate the entries with commas")
        }
        TOPICS_PATTERN if entries().any(|entry| entry.starts_with(['"', '\'', '/'])) => {
            Some("no topic's name has quotes or slashes; write the pattern without them")
        }
        _ if key != TOPICS_PATTERN && !is_pattern_list(key) => None,
        _ if entries().any(|entry| entry.starts_with('!')) => Some("an entry that starts with ! excludes nothing"),
        _ if is_enclosed(&value, ',') && !value.contains("[^") => {
            Some("a comma in brackets does not separate names; write a list without brackets, or (a|b)")
        }
        _ if value.contains(r"\\.") => Some("two backslashes match a backslash, and not a dot; write one"),
        _ if key != TOPICS_PATTERN && key != keys::TABLE_INCLUDE_LIST && entries().any(|entry| entry.contains(' ')) => {
            Some(r"a space is part of a name; separate the entries with commas, or write \s for the space")
        }
        _ => None,
    }
}
