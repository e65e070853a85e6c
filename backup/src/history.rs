//! The backups at a destination, and the choice among them.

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

/// One broker's backups.
#[derive(Debug, Clone)]
pub struct History {
    /// Eight hexadecimal digits.
    pub id: String,
    /// Oldest first.
    pub backups: Vec<Entry>,
    /// The time of the latest write of a manifest, by the destination's clock.
    pub(crate) modified_ms: i64,
}

impl History {
    /// Lists a history, which may be empty.
    pub async fn read(store: &Store, id: &str) -> Result<Self> {
        let mut history = Self { id: id.to_owned(), backups: Vec::new(), modified_ms: 0 };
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

    fn newest_ms(&self) -> i64 {
        self.backups.last().map_or(0, |newest| newest.time_ms)
    }
}

/// The histories that have a backup, in the order of their newest.
pub async fn histories(store: &Store) -> Result<Vec<History>> {
    let mut all = Vec::new();
    for id in store.folders().await?.iter().filter(|id| id.len() == 8 && hex::decode(id).is_ok()) {
        all.extend(Some(History::read(store, id).await?).filter(|history| !history.backups.is_empty()));
    }
    all.sort_by_key(History::newest_ms);
    Ok(all)
}

/// The user's choice of a backup. The default is the newest of the only history. Among several, nothing shows reliably
/// which is production's and which a clone's.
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
        let is_candidate = |it: &&History| self.history.as_ref().is_none_or(|id| *id == it.id);
        let matches = |it: &&Entry| {
            self.number.is_none_or(|number| it.number == number) && self.at_ms.is_none_or(|at| it.time_ms <= at)
        };
        let problem = match all.iter().filter(is_candidate).collect::<Vec<_>>()[..] {
            [] if all.is_empty() => format!("{url} has no backup; give the URL that was the broker's backup.url"),
            [] => format!("{url} has no such history; `pillion backup list` shows them"),
            [history] => match history.backups.iter().rfind(matches) {
                Some(entry) => return Ok((history, entry)),
                None => format!("history {} has no such backup; `pillion backup list` shows them", history.id),
            },
            ref several => format!(
                "{url} has the backups of several data directories ({}); compare them with `pillion backup list`, and \
                 choose one with --history",
                several.iter().map(|history| history.id.as_str()).collect::<Vec<_>>().join(", ")
            ),
        };
        Err(BackupError::Selection(problem))
    }
}
