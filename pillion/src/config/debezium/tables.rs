//! The tables that Debezium captures.

use pillion_cdc::router::matches_whole;

use super::Translation;
use crate::config::keys::TABLE_INCLUDE_LIST;

/// The entries of `table.include.list`, with escaped dots unescaped.
pub(super) struct Tables(Vec<String>);

impl Tables {
    /// Each table as `schema.table`; `None` if an entry is a pattern.
    pub(super) fn names(&self) -> Option<Vec<&str>> {
        self.0.iter().map(|entry| literal(entry)).collect()
    }

    /// Each entry's schema; `None` if one is a pattern.
    fn schemas(&self) -> Option<Vec<&str>> {
        self.0.iter().map(|entry| literal(entry.split_once('.')?.0)).collect()
    }
}

/// Passes `table.include.list` on unchanged, and refuses a schema filter that could remove one of its tables.
pub(super) fn translate(translation: &mut Translation) -> Tables {
    let keys = [TABLE_INCLUDE_LIST, "table.whitelist"];
    match keys.into_iter().find_map(|key| translation.entries.remove(key)) {
        Some(entry) => translation.set(TABLE_INCLUDE_LIST, entry),
        None => translation.warn(
            "table.include.list is not in the file: Debezium then captures every table, but pillion captures only \
             public.outbox; set it if the outbox has another name"
                .to_owned(),
        ),
    }
    let list = translation.setting(TABLE_INCLUDE_LIST).unwrap_or("public.outbox");
    let entry = |entry: &str| entry.trim().trim_start_matches('^').trim_end_matches('$').replace(r"\.", ".");
    let tables = Tables(list.split(',').map(entry).collect());
    for (key, includes) in [
        ("schema.include.list", true),
        ("schema.whitelist", true),
        ("schema.exclude.list", false),
        ("schema.blacklist", false),
    ] {
        let Some((name, patterns)) = translation.take(key) else { continue };
        let pattern = format!("(?i){}", patterns.split(',').map(str::trim).collect::<Vec<_>>().join("|"));
        let is_kept = |schema: &str| matches_whole(&pattern, schema) == Some(includes);
        if tables.schemas().is_some_and(|schemas| schemas.into_iter().all(is_kept)) {
            translation.ignored.push(name);
        } else {
            let reason = "it may exclude a table that pillion would publish; name the outbox tables in \
                          table.include.list with their schemas, and remove this key";
            translation.refuse(&name, reason);
        }
    }
    tables
}

fn literal(text: &str) -> Option<&str> {
    text.chars().all(|character| character.is_alphanumeric() || matches!(character, '_' | '-' | '.')).then_some(text)
}
