//! The file that marks a data directory whose deployment was started from another one's dumps.
//!
//! Only such a directory's topics may be replaced by `pillion setup --from-dump`. With such a directory, `pillion recover`,
//! `--adopt-slot` and `--accept-timeline` accept only the databases that the file lists.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_cdc::PostgresUrl;
use pillion_cdc::admin::copy::DatabaseUse;
use serde::{Deserialize, Serialize};

const FILE: &str = "pillion-copy.json";
const PARTIAL_FILE: &str = "pillion-copy.json.partial";
const VERSION: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyMark {
    version: u32,
    /// The ids of the databases that the command has taken into use, and those that a user has added.
    pub(crate) databases: Vec<String>,
    pub(crate) is_finished: bool,
}

impl CopyMark {
    pub(crate) fn unfinished(databases: Vec<String>) -> Self {
        Self { version: VERSION, databases, is_finished: false }
    }

    pub(crate) fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(FILE);
        if !path.exists() {
            return Ok(None);
        }
        let read = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        let mark: Self = read.with_context(|| format!("cannot read {}", path.display()))?;
        ensure!(mark.version == VERSION, "a newer version of pillion has written {}; use that version", path.display());
        Ok(Some(mark))
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let mut file = File::create(directory.join(PARTIAL_FILE))?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        std::fs::rename(directory.join(PARTIAL_FILE), directory.join(FILE))?;
        Ok(File::open(directory)?.sync_all()?)
    }

    /// Fails if the directory has the mark, and was set up for other databases than this one, which may be the original's.
    pub(crate) async fn require_adopted(directory: &Path, url: &PostgresUrl) -> Result<()> {
        let Some(mark) = Self::read(directory)? else { return Ok(()) };
        let id = DatabaseUse::read_id(url).await?;
        ensure!(
            mark.databases.contains(&id),
            "nothing was changed, because {url} may be production's. This deployment was started from dumps in other \
             databases. Check the URL. After you have restored a dump there, run `pillion setup --from-dump`. If it is \
             this deployment's own database, which you have moved, upgraded or added, add \"{id}\" to the list \
             `databases` in {}",
            directory.join(FILE).display()
        );
        Ok(())
    }

    /// Fails if the command was interrupted. A start would then skip or repeat events.
    pub(crate) fn require_finished(directory: &Path) -> Result<()> {
        ensure!(
            Self::read(directory)?.is_none_or(|mark| mark.is_finished),
            "the setup of the data directory {} has not finished. Run `pillion setup --from-dump` again",
            directory.display()
        );
        Ok(())
    }
}
