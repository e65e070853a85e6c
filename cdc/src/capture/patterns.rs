//! Debezium's lists of regular expressions, which match a whole name and ignore case.

use regex_lite::Regex;

use crate::catalog::compile_pattern;
use crate::router::OptionError;

/// One entry of a list.
#[derive(Debug, Clone)]
pub(super) struct Pattern {
    pub(super) text: String,
    regex: Regex,
}

impl Pattern {
    /// Compiles an entry of the option `name`.
    pub(super) fn new(name: &str, text: &str) -> Result<Pattern, OptionError> {
        let regex = compile_pattern(text).map_err(|_| invalid(name, text, "a valid regular expression"))?;
        Ok(Pattern { text: text.to_owned(), regex })
    }

    /// Parses a list. A comma separates entries unless it is escaped or inside braces.
    pub(super) fn list(name: &str, value: &str) -> Result<Vec<Pattern>, OptionError> {
        let (mut depth, mut is_escaped) = (0_u32, false);
        let is_separator = |character: char| {
            let was_escaped = std::mem::take(&mut is_escaped);
            match character {
                _ if was_escaped => {}
                '\\' => is_escaped = true,
                '{' => depth += 1,
                '}' => depth = depth.saturating_sub(1),
                ',' => return depth == 0,
                _ => {}
            }
            false
        };
        let entries = value.split(is_separator).map(str::trim).filter(|text| !text.is_empty());
        entries.map(|text| Pattern::new(name, text)).collect()
    }

    /// An entry also matches its own text, so that a name with `$` or brackets needs no escapes.
    pub(super) fn matches(&self, name: &str) -> bool {
        self.text == name || self.regex.is_match(name)
    }
}

/// An include list and an exclude list, of which at most one may be set.
#[derive(Debug, Clone, Default)]
pub(super) struct Filter {
    pub(super) include: Vec<Pattern>,
    pub(super) exclude: Vec<Pattern>,
}

impl Filter {
    pub(super) fn allows(&self, name: &str) -> bool {
        (self.include.is_empty() || self.include.iter().any(|pattern| pattern.matches(name))) && !self.excludes(name)
    }

    pub(super) fn excludes(&self, name: &str) -> bool {
        self.exclude.iter().any(|pattern| pattern.matches(name))
    }
}

/// The error for a value that an option cannot have.
pub(super) fn invalid(name: &str, value: &str, expected: &'static str) -> OptionError {
    OptionError::Value { name: name.to_owned(), value: value.to_owned(), expected }
}
