//! What can be wrong with a configuration.

use std::collections::HashSet;
use std::fmt;

/// The most problems that are reported. A file with more is not a configuration.
pub(super) const PROBLEMS_MAX: usize = 100;
/// The characters that are kept at each end of a long problem, which quotes a long value.
const END_CHARACTERS: usize = 300;

/// Every problem of a configuration, in the order found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigurationError {
    /// One sentence each, naming the key and where its value comes from. Never empty.
    pub(crate) problems: Vec<String>,
    /// Whether the only problem is that it names no database, as in the configuration of a broker alone.
    pub(crate) lacks_only_database: bool,
}

impl ConfigurationError {
    /// `Ok` when there are no problems. Repeated problems are reported once, and long ones are shortened.
    pub(crate) fn unless_none(problems: Vec<String>) -> Result<(), Self> {
        let mut seen = HashSet::new();
        let distinct = problems.iter().filter(|problem| seen.insert(*problem)).take(PROBLEMS_MAX);
        let problems: Vec<String> = distinct.map(|problem| shortened(problem)).collect();
        if problems.is_empty() { Ok(()) } else { Err(Self { problems, lacks_only_database: false }) }
    }
}

fn shortened(problem: &str) -> String {
    let starts = || problem.char_indices().map(|(start, _)| start);
    match (starts().nth(END_CHARACTERS), starts().nth_back(END_CHARACTERS)) {
        (Some(head), Some(tail)) if head < tail => format!("{}…{}", &problem[..head], &problem[tail..]),
        _ => problem.to_owned(),
    }
}

impl fmt::Display for ConfigurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problems.as_slice() {
            [only] => write!(f, "the configuration cannot be used: {only}"),
            several => {
                write!(f, "the configuration cannot be used, {} problems:", several.len())?;
                several.iter().try_for_each(|problem| write!(f, "\n  - {problem}"))
            }
        }
    }
}

impl std::error::Error for ConfigurationError {}
