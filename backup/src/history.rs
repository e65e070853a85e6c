//! The backups at a destination, and the choice among them.

use serde::{Deserialize, Serialize};

use crate::error::{BackupError, Result};
use crate::manifest::{Header, Manifest};
use crate::store::{Listed, Store};

const MANUAL: &str = "-manual";

/// A backup, as its manifest's name describes it. The name has the time, so two writers never replace each other's
/// manifests, also where conditional writes are not available.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The id of its history.
    pub history: String,
    /// It increases within a history, and skips failed attempts.
    pub number: u64,
    /// The time of its cut, in milliseconds since 1970.
    pub time_ms: i64,
    /// Whether `pillion backup now` requested it.
    pub is_manual: bool,
}

impl Entry {
    fn parse(history: &str, name: &str) -> Option<Self> {
        let (number, time) = name.trim_end_matches(MANUAL).split_once('-')?;
        let (number, time_ms) = (number.parse().ok()?, time.parse().ok().filter(|time| *time >= 0)?);
        Some(Self { history: history.to_owned(), number, time_ms, is_manual: name.ends_with(MANUAL) })
    }

    pub(crate) fn key(&self) -> String {
        let Self { history, number, time_ms, is_manual } = self;
        format!("{history}/manifests/{number:010}-{time_ms}{}", if *is_manual { MANUAL } else { "" })
    }

    /// Reads its header alone.
    pub async fn header(&self, store: &Store) -> Result<Header> {
        Header::read(store, &self.key()).await
    }

    /// Reads and verifies its manifest.
    pub async fn manifest(&self, store: &Store) -> Result<Manifest> {
        Manifest::read(store, &self.key()).await
    }
}

/// A history as it was when a restore continued it. A later backup in it is a fork.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    /// Its id.
    pub history: String,
    /// The number of its newest backup.
    pub number: u64,
}

/// One broker's backups.
#[derive(Debug, Clone)]
pub struct History {
    /// Eight hexadecimal digits.
    pub id: String,
    /// Oldest first.
    pub backups: Vec<Entry>,
    /// The time of the latest write of a manifest, by the destination's clock.
    pub(crate) modified_ms: i64,
    /// [`Header::ancestors`], which only [`histories`] reads.
    pub(crate) ancestors: Option<Vec<Ancestor>>,
}

impl History {
    /// Lists a history, which may be empty.
    pub async fn read(store: &Store, id: &str) -> Result<Self> {
        let mut history = Self { id: id.to_owned(), backups: Vec::new(), modified_ms: 0, ancestors: None };
        let add = |object: Listed| {
            history.backups.extend(Entry::parse(id, &object.name));
            history.modified_ms = history.modified_ms.max(object.modified_ms);
        };
        store.list(&format!("{id}/manifests"), add).await?;
        history.backups.sort();
        Ok(history)
    }

    /// Whether it has a backup that a broker whose last attempt was `number` cannot have written. That broker's
    /// directory is then an old copy, or has been cloned.
    pub fn has_other_writer(&self, number: u64) -> bool {
        self.backups.last().is_some_and(|newest| newest.number > number)
            || self.backups.windows(2).any(|pair| pair[0].number == pair[1].number)
    }

    /// The time and the header of the newest backup whose manifest is readable.
    pub async fn newest_readable(&self, store: &Store) -> Result<Option<(i64, Header)>> {
        for entry in self.backups.iter().rev() {
            match entry.header(store).await {
                Err(error) if error.is_damage() || matches!(error, BackupError::Version { .. }) => {}
                header => return Ok(Some((entry.time_ms, header?))),
            }
        }
        Ok(None)
    }

    /// The ancestors of a history that is restored from this one now.
    pub fn line(&self, all: &[Self]) -> Vec<Ancestor> {
        let existing = self.ancestors.iter().flatten().filter(|it| all.iter().any(|other| other.id == it.history));
        std::iter::once(self.as_ancestor()).chain(existing.cloned()).collect()
    }

    /// A warning if another history continues this one.
    pub fn superseded(&self, all: &[Self]) -> Option<String> {
        let successor = all.iter().rfind(|other| other.continues(self))?;
        Some(format!("history {} is superseded by {}, which has the newer backups", self.id, successor.id))
    }

    pub(crate) fn continues(&self, other: &Self) -> bool {
        let now = other.as_ancestor();
        self.ancestors.iter().flatten().any(|then| then.history == now.history && then.number >= now.number)
    }

    fn as_ancestor(&self) -> Ancestor {
        Ancestor { history: self.id.clone(), number: self.backups.last().map_or(0, |newest| newest.number) }
    }

    fn newest_ms(&self) -> i64 {
        self.backups.last().map_or(0, |newest| newest.time_ms)
    }
}

/// The histories that have a backup, in the order of their newest.
pub async fn histories(store: &Store) -> Result<Vec<History>> {
    let mut all = Vec::new();
    for id in store.folders().await?.iter().filter(|id| id.len() == 8 && hex::decode(id).is_ok()) {
        let mut history = History::read(store, id).await?;
        history.ancestors = history.newest_readable(store).await?.and_then(|(_, header)| header.ancestors);
        if !history.backups.is_empty() {
            all.push(history);
        }
    }
    all.sort_by_key(History::newest_ms);
    Ok(all)
}

/// Describes the histories that nothing continues, if there are several. Nothing shows reliably which is production's.
pub fn fork(all: &[History]) -> Option<String> {
    let heads = Vec::from_iter(all.iter().filter(|it| it.superseded(all).is_none()).map(|it| it.id.as_str()));
    (heads.len() > 1).then(|| {
        format!(
            "the destination has the backups of several data directories ({}), so `pillion restore` needs --history. \
             Compare them with `pillion backup list`, and move the folders of all but one elsewhere",
            heads.join(", ")
        )
    })
}

/// The user's choice of a backup. The default is the newest of the history that continues all others.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// `--history`.
    pub history: Option<String>,
    /// `--backup`.
    pub number: Option<u64>,
    /// `--at`, in milliseconds since 1970.
    pub at_ms: Option<i64>,
}

impl Selection {
    /// As [`histories`]. A history that is chosen by name is found even if the others cannot be listed.
    pub async fn histories(&self, store: &Store) -> Result<Vec<History>> {
        match (histories(store).await, &self.history) {
            (Err(BackupError::Store { .. }), Some(id)) => Ok(vec![History::read(store, id).await?]),
            (all, _) => all,
        }
    }

    /// The chosen backup and its history.
    ///
    /// # Errors
    /// [`BackupError::Selection`] if no backup matches, or if several histories do.
    pub fn find<'a>(&self, store: &Store, all: &'a [History]) -> Result<(&'a History, &'a Entry)> {
        let url = store.destination();
        let chosen = match (&self.history, fork(all)) {
            (Some(id), _) => all.iter().find(|it| it.id == *id),
            (None, Some(fork)) => return Err(BackupError::Selection(fork)),
            (None, None) => all.iter().find(|it| it.superseded(all).is_none()),
        };
        let Some(chosen) = chosen else {
            return Err(BackupError::Selection(match all {
                [] => format!("{url} has no backup; give the URL that was the broker's backup.url"),
                _ => format!("{url} has no such history; `pillion backup list` shows them"),
            }));
        };
        let matches = |it: &&Entry| {
            self.number.is_none_or(|number| it.number == number) && self.at_ms.is_none_or(|at| it.time_ms <= at)
        };
        // Each history numbers its own backups, so only a time leads to an ancestor.
        let ancestors = all.iter().rev().filter(|it| self.at_ms.is_some() && chosen.continues(it));
        let found =
            std::iter::once(chosen).chain(ancestors).find_map(|it| Some((it, it.backups.iter().rfind(matches)?)));
        found.ok_or_else(|| {
            BackupError::Selection(format!(
                "history {} has no such backup; `pillion backup list` shows them",
                chosen.id
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(id: &str, number: u64, ancestors: Vec<Ancestor>) -> History {
        let backups = vec![Entry { history: id.to_owned(), number, time_ms: 0, is_manual: false }];
        History { id: id.to_owned(), backups, modified_ms: 0, ancestors: Some(ancestors) }
    }

    #[test]
    fn only_siblings_strangers_and_an_ancestor_that_continued_are_a_fork() {
        let mut line = vec![history("a", 5, Vec::new())];
        line.push(history("b", 2, line[0].line(&line)));
        line.push(history("c", 1, line[1].line(&line)));
        assert_eq!(fork(&line), None);
        let beside_head = |other| fork(&[other, line[2].clone()]);
        assert_eq!(beside_head(line[0].clone()), None, "the history between them has expired");
        assert!(beside_head(history("a", 6, Vec::new())).unwrap().contains("(a, c)"));
        assert!(beside_head(history("d", 1, line[1].line(&line))).is_some());
        assert!(beside_head(history("e", 1, Vec::new())).is_some());
    }
}
