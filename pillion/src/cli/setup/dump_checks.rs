//! Collects the facts for `pillion setup --from-dump`, and refuses it if a part belongs to another deployment.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use pillion_backup::{BackupConfig, Store};
use pillion_cdc::admin::copy::{DatabaseUse, SlotName, has_tables, has_written_rows};
use pillion_cdc::backup::uses_slot;
use pillion_cdc::subscription::Origin;

use super::database::Database;
use super::dump_safety::{DatabaseFacts, DatabaseRefusal, DirectoryFacts};
use crate::backups::copy_mark::CopyMark;
use crate::backups::existing_histories;
use crate::config;

const FIRST_SEGMENT: &str = "00000000000000000000.log";

/// Fails with every reason for a refusal, and changes nothing. Returns the ids of the databases.
pub(super) async fn require_copy(databases: &[Database], path: &Path, backup: &BackupConfig) -> Result<Vec<String>> {
    let directory = read_directory(path)?;
    let (mut refusals, mut variables, mut all_facts) = (Vec::new(), Vec::new(), Vec::new());
    for database in databases {
        let facts = read_database(database).await.with_context(|| database.title())?;
        let refusal = facts.refusal(&directory);
        refusals.extend(refusal.as_ref().map(|refusal| database_refusal(database, refusal)));
        for (name, connector) in database.named_connectors().filter(|(_, connector)| uses_slot(connector)) {
            if refusal.is_none() && facts.is_taken(&SlotName::read(connector).await?, &directory) {
                let has_section = database.connector_names.contains_key(&connector.slot);
                let section = if has_section { format!("CONNECTOR_{}_", name.to_uppercase()) } else { String::new() };
                variables.push(format!("\n    PILLION_{section}SLOT_NAME={}", facts.own_slot_name(name)));
            }
        }
        all_facts.push(facts);
    }
    if !variables.is_empty() {
        refusals.push(format!(
            "the server's databases share the names of replication slots, and another database uses those of these \
             connectors. Give this deployment its own names, with variables such as:{}",
            variables.concat()
        ));
    }
    if directory.is_original(&all_facts) {
        refusals.push(format!(
            "the data directory {} belongs to a deployment that was not started from these dumps, and may be production's. \
             Use an empty one. If it is an earlier staging directory, stop its pillion and move it away. If it has \
             backups, also give this deployment an empty destination in backup.url",
            path.display()
        ));
    }
    if !all_facts.iter().any(|facts| facts.has_tables) {
        refusals.push(
            "no database has pillion's tables, so no dump has been restored. Check the URLs, and restore the dumps with \
             pg_restore"
                .to_owned(),
        );
    } else if directory.has_no_new_dump(&all_facts) {
        refusals.push(
            "this deployment is already set up, and none of its databases has been restored since. Start it with \
             `pillion run`. To refresh it, first restore the dumps into new databases"
                .to_owned(),
        );
    }
    refusals.extend(backup_refusal(backup, &directory).await?);
    ensure!(refusals.is_empty(), "nothing was changed, because:\n  - {}", refusals.join("\n  - "));
    Ok(all_facts.into_iter().map(|facts| facts.usage.id).collect())
}

fn database_refusal(database: &Database, refusal: &DatabaseRefusal) -> String {
    let fix = match refusal {
        DatabaseRefusal::Connected => "Check its URL. If that pillion is this deployment's, stop it",
        DatabaseRefusal::Replaced => {
            "Check its URL. If this is another server with the same address, restore the dump into a database with \
             another name"
        }
        DatabaseRefusal::Sent => {
            "Do not change that database. Give this deployment the URL of a new one, into which you have restored the \
             dump. To remove rows from the new database's outbox, use TRUNCATE"
        }
        _ => "Give this deployment the URL of a new database, into which you have restored the dump",
    };
    format!("the database of {}, {}, may be production's: {refusal}. {fix}", database.title(), database.target.url)
}

async fn backup_refusal(backup: &BackupConfig, directory: &DirectoryFacts) -> Result<Option<String>> {
    let Some(store) = Store::open(backup)? else { return Ok(None) };
    for history in existing_histories(&store).await? {
        let newest = history.newest_readable(&store).await?;
        if !newest.is_some_and(|(_, header)| directory.is_of_cluster(&header.cluster_id)) {
            return Ok(Some(format!(
                "{} has the backups of another data directory, which may be production's. Give this deployment an empty \
                 destination in backup.url, which the generated file takes from BACKUP_URL",
                store.destination()
            )));
        }
    }
    Ok(None)
}

async fn read_database(database: &Database) -> Result<DatabaseFacts> {
    let usage = DatabaseUse::read(&database.target.url).await?;
    let mut origins = Vec::new();
    for config in &database.target.subscriptions {
        origins.extend(Origin::read(config).await?);
    }
    let tables = Vec::from_iter(database.target.subscriptions.iter().map(|config| &config.table));
    let has_tables = has_tables(&database.target.url, &tables, &database.target.connectors).await?;
    let mut has_sent = false;
    // This reads whole outboxes, so it is skipped if a record shows where the database comes from.
    if origins.iter().all(|origin| origin.database_id.is_none()) {
        for config in database.target.connectors.iter().filter(|config| !config.capture.is_enabled()) {
            has_sent |= has_written_rows(config).await?;
        }
    }
    Ok(DatabaseFacts { usage, has_tables, has_sent, origins })
}

fn read_directory(path: &Path) -> Result<DirectoryFacts> {
    let meta = path.join("meta.properties");
    if !meta.try_exists().with_context(|| format!("cannot read {}", path.display()))? {
        return Ok(DirectoryFacts::default());
    }
    ensure!(
        meta.metadata()?.uid() == rustix::process::geteuid().as_raw(),
        "another user owns {}. If it is this deployment's data directory, run this command as that user",
        path.display()
    );
    let properties = config::read_text(&meta).map_err(anyhow::Error::msg)?;
    let mark = CopyMark::read(path)?;
    Ok(DirectoryFacts {
        cluster_id: properties.lines().find_map(|line| line.strip_prefix("cluster.id=")).map(str::to_owned),
        has_records: has_records(path).with_context(|| format!("cannot read {}", path.display()))?,
        is_finished: mark.as_ref().is_some_and(|mark| mark.is_finished),
        adopted: mark.map(|mark| mark.databases),
    })
}

/// The files have to show this, because opening another deployment's directory would change it.
fn has_records(directory: &Path) -> std::io::Result<bool> {
    let entries = |path: &Path| -> std::io::Result<Vec<PathBuf>> {
        std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect()
    };
    let is_partition = |path: &&PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        path.is_dir() && name.contains('-') && !name.starts_with("__")
    };
    for partition in entries(directory)?.iter().filter(is_partition) {
        for segment in entries(partition)?.iter().filter(|file| file.extension().is_some_and(|it| it == "log")) {
            if !segment.ends_with(FIRST_SEGMENT) || segment.metadata()?.len() > 0 {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
