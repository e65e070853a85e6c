//! Names and texts as they must stand in SQL, and what the server allows as names.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

/// Postgres cuts longer identifiers (NAMEDATALEN - 1).
pub(crate) const IDENTIFIER_LENGTH_MAX: usize = 63;

/// `name` as an SQL identifier.
pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// `text` as an SQL string constant, whatever `standard_conforming_strings` is set to.
pub(crate) fn literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    if text.contains('\\') { format!("E'{}'", quoted.replace('\\', "\\\\")) } else { format!("'{quoted}'") }
}

/// `texts` as an SQL array.
pub(crate) fn text_array(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    format!("ARRAY[{}]::text[]", Vec::from_iter(texts.into_iter().map(|text| literal(text.as_ref()))).join(", "))
}

/// An anonymous code block. Its dollar-quote tag does not occur in `body`, so a name in the body cannot end it.
pub(crate) fn do_block(body: &str) -> String {
    let mut tag = "$$".to_owned();
    while body.contains(&tag) {
        tag.insert(1, '_');
    }
    format!("DO {tag} {body} {tag};")
}

/// Numbers as the text of an SQL array: `{1,2}`.
pub(crate) fn array(numbers: impl IntoIterator<Item = u32>) -> String {
    format!("{{{}}}", numbers.into_iter().map(|number| number.to_string()).collect::<Vec<_>>().join(","))
}

/// A table by schema and name.
///
/// As an entry of `table.include.list`, its text is also a regular expression. An expression that is not of the form
/// `schema.table` has an empty schema.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TableName {
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
}

/// A text that is not `schema.table`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not a table name: expected schema.table, or just the table name for the public schema")]
pub struct TableNameError(String);

impl TableName {
    /// Whether this entry of `table.include.list` uses regular expression syntax. No table is created for such an entry.
    pub fn is_pattern(&self) -> bool {
        let has_syntax = |part: &str| part.contains(['\\', '*', '+', '?', '(', ')', '[', ']', '{', '}', '|', '^']);
        self.schema.is_empty() || has_syntax(&self.schema) || has_syntax(&self.name) || self.name.ends_with('$')
    }

    /// `"schema"."name"`.
    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", identifier(&self.schema), identifier(&self.name))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.schema.is_empty() { f.write_str(&self.name) } else { write!(f, "{}.{}", self.schema, self.name) }
    }
}

impl FromStr for TableName {
    type Err = TableNameError;

    /// Reads `schema.table` or `table`; letters keep their case, as if quoted.
    fn from_str(text: &str) -> Result<TableName, TableNameError> {
        let (schema, name) = text.trim().split_once('.').unwrap_or(("public", text.trim()));
        let is_name =
            |part: &str| (1..=IDENTIFIER_LENGTH_MAX).contains(&part.len()) && !part.contains(['.', '"', '\0']);
        match is_name(schema) && is_name(name) {
            true => Ok(TableName { schema: schema.to_owned(), name: name.to_owned() }),
            false => Err(TableNameError(text.chars().take(200).collect())),
        }
    }
}

/// Whether Postgres takes `name` for a replication slot: 1 to 63 of `a-z 0-9 _` (PostgreSQL documentation, 27.2.6).
/// It stands unquoted in START_REPLICATION, so nothing else may pass.
pub(crate) fn is_slot_name(name: &str) -> bool {
    let legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    (1..=IDENTIFIER_LENGTH_MAX).contains(&name.len()) && name.bytes().all(legal)
}

/// The first word of a value. After a mistyped separator, the rest may hold a password.
pub(crate) fn printable(value: &str) -> String {
    value.chars().take_while(|c| c.is_ascii_alphanumeric() || "_-.".contains(*c)).take(40).collect()
}

/// A name as one argument of a command that a message prints between backticks. It is `None` if the name could end the
/// command early, or be taken for a flag.
pub fn shell_word(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with('-') || name.contains(|it: char| it.is_control() || "`\\".contains(it)) {
        return None;
    }
    Some(shell_quoted(name))
}

/// Any text as one word of a POSIX shell.
pub fn shell_quoted(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "/._-:".contains(it));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_survives_quotes() {
        assert_eq!(identifier(r#"a"b"#), r#""a""b""#);
        assert_eq!(literal("o'clock"), "'o''clock'");
        assert_eq!(literal("a\\'"), "E'a\\\\'''");
        assert_eq!(do_block("a$$b $_$"), "DO $__$ a$$b $_$ $__$;");
    }

    #[test]
    fn table_names_default_to_the_public_schema() {
        let parsed: TableName = "outbox".parse().unwrap();
        assert_eq!(parsed.to_string(), "public.outbox");
        let parsed: TableName = " Orders.outbox ".parse().unwrap();
        assert_eq!((parsed.schema.as_str(), parsed.quoted().as_str()), ("Orders", r#""Orders"."outbox""#));
        for wrong in ["", ".", "a.", ".b", "a.b.c", "a\"b", &"x".repeat(64)] {
            assert!(wrong.parse::<TableName>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn slot_names_are_postgres_ones() {
        for good in ["pillion", "a_1", &"x".repeat(63)] {
            assert!(is_slot_name(good), "{good}");
        }
        for bad in ["", "Pillion", "a-b", "a b", "a;drop", &"x".repeat(64)] {
            assert!(!is_slot_name(bad), "{bad}");
        }
    }
}
