//! Whether a data directory has everything that a broker needs to start on it and serve it.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use pillion_wire::codec::decode_versioned;

use super::super::finding::Findings;
use super::super::segment::content_limits;
use super::super::{InspectError, Piece, Record, Segment, entries, file_name, small_file};
use super::data_directory::DataDirectory;
use super::{Report, partition_directory};
use crate::metadata::catalogue::{self, Applied, TopicRecord};
use crate::server::kafka_directory::METADATA_DIRECTORY;
use crate::storage::data_directory::{META, meta_damage, meta_value, restoring, unknown_format};
use crate::storage::log::format::names::{self, Kind, Suffix};
use crate::storage::names::{APPLIED_CATALOGUE, partition_of};

const RESTORE: &str = "copy the data directory again, or restore this part of it from a backup";

/// The partition count of each topic in the catalogue; `None` for a deleted topic.
type Topics = HashMap<String, Option<i32>>;

/// Checks `meta.properties`, and the catalogue and the checkpoints against `paths`, the directory's entries.
pub(super) fn verify(
    directory: &Path,
    paths: &[PathBuf],
    known: &DataDirectory,
    report: &mut Report,
) -> Result<(), InspectError> {
    let catalogue = directory.join(catalogue::DIRECTORY);
    let is_being_copied = is_being_copied(directory, report)?;
    let has_catalogue = is_being_copied || !segments(&catalogue)?.is_empty();
    let stored = known.stored_partitions();
    let is_kafkas = check_meta(directory, has_catalogue || !stored.is_empty(), report)?;
    let folders =
        || paths.iter().filter(|path| partition_of(&file_name(path)).is_some() && partition_directory::is_one(path));
    // Kafka renames the catalogue when it gets the directory back.
    let is_set_aside = paths.iter().any(|path| file_name(path).starts_with(catalogue::DIRECTORY) && *path != catalogue);
    let is_adoptable = directory.join(METADATA_DIRECTORY).is_dir() && (is_kafkas == Some(true) || is_set_aside);
    // Partition folders alone, without any file of a data directory, are only a collection of logs.
    let is_data_directory = is_kafkas.is_some() || !stored.is_empty();
    if !has_catalogue && !is_adoptable && is_data_directory && (folders().next().is_some() || !stored.is_empty()) {
        let missing = if is_kafkas == Some(true) { directory.join(METADATA_DIRECTORY) } else { catalogue.clone() };
        damage(&missing, "the list of topics is missing, so a broker cannot serve this directory", RESTORE, report);
    }
    let missing: Vec<_> = stored
        .into_iter()
        .map(|((topic, index), point)| (topic, *index, point, directory.join(format!("{topic}-{index}"))))
        .filter(|(.., folder)| segments(folder).is_ok_and(|segments| segments.is_empty()))
        .collect();
    // Read last: a running broker records a topic before it creates or deletes the folders.
    let topics = if has_catalogue && !is_being_copied { read_topics(&catalogue, report)? } else { None };
    let count = |topic: &str| topics.as_ref().map_or(Some(Some(i32::MAX)), |topics| topics.get(topic).copied());
    for (.., point, folder) in missing.iter().filter(|(topic, index, ..)| count(topic).flatten() > Some(*index)) {
        damage(
            folder,
            &format!("the partition's segments are missing; it was synced up to offset {point}"),
            RESTORE,
            report,
        );
    }
    for folder in folders() {
        let name = file_name(folder);
        let Some((topic, index)) = partition_of(&name) else { continue };
        if count(topic).is_none_or(|count| count.is_some_and(|count| index >= count)) {
            damage(
                folder,
                "the catalogue does not list this partition, so a broker moves it aside at startup",
                RESTORE,
                report,
            );
        }
    }
    Ok(())
}

/// Checks a replica set member's record of its applied catalogue. Returns whether the member is copying the catalogue
/// again, whose log then does not list all topics.
fn is_being_copied(directory: &Path, report: &mut Report) -> Result<bool, InspectError> {
    let path = directory.join(APPLIED_CATALOGUE);
    let applied = small_file::read_if_there(&path)?.map(Applied::decode);
    if matches!(applied, Some(Err(_))) {
        let advice = "if another member is in sync, empty the data directory; otherwise restore it from a backup";
        damage(&path, "the file is damaged", advice, report);
    }
    Ok(matches!(applied, Some(Ok(Applied::Snapshot(_)))))
}

/// Checks `meta.properties`. Returns whether only Kafka has written it; `None` if it is missing.
fn check_meta(directory: &Path, is_needed: bool, report: &mut Report) -> Result<Option<bool>, InspectError> {
    const NEW_ID: &str = "restore the file from a backup; without it the broker gets a new cluster id";
    let path = directory.join(META);
    let Some(bytes) = small_file::read_if_there(&path)? else {
        if is_needed {
            damage(&path, "the file is missing", NEW_ID, report);
        }
        return Ok(None);
    };
    let meta = String::from_utf8_lossy(&bytes);
    if meta == restoring::UNFINISHED {
        damage(&path, "the directory holds an unfinished restore", "run `pillion restore` again", report);
    } else if unknown_format(&meta).is_some() {
        damage(
            &path,
            "the directory's format is newer than this version of pillion supports",
            "use a newer pillion",
            report,
        );
    } else if let Some(what) = meta_damage(&meta) {
        damage(&path, what, NEW_ID, report);
        return Ok(Some(false));
    }
    Ok(Some(meta_value(&meta, "pillion.format").is_none()))
}

/// The topics in the catalogue; `None` if it cannot be read completely, which the check of its log reports.
fn read_topics(catalogue: &Path, report: &mut Report) -> Result<Option<Topics>, InspectError> {
    let mut topics = Topics::new();
    let paths = segments(catalogue)?;
    for path in &paths {
        let segment = match Segment::open(path) {
            // A running broker has compacted it.
            Err(error) if error.is_gone() => return Ok(None),
            segment => segment?,
        };
        for piece in segment.pieces() {
            let batch = match piece? {
                Piece::Batch(batch) => batch,
                Piece::Zeroes { .. } => break,
                Piece::Unreadable { .. } => return Ok(None),
            };
            for streamed in segment.stream(&batch, content_limits()) {
                let Ok(streamed) = streamed else { return Ok(None) };
                if apply(&mut topics, &streamed.record).is_none() {
                    damage(path, "a topic's record is in an unknown format", "use a newer pillion", report);
                    return Ok(None);
                }
            }
        }
    }
    Ok(Some(topics))
}

/// Applies a catalogue record; `None` if it is a topic's and cannot be decoded.
fn apply(topics: &mut Topics, record: &Record) -> Option<()> {
    let Some(name) = record.key.as_deref().and_then(|key| key.strip_prefix(b"topic/")) else { return Some(()) };
    let topic = record.value.as_ref().map(decode_versioned::<TopicRecord>).transpose().ok()?;
    topics.insert(String::from_utf8_lossy(name).into_owned(), topic.map(|(_, topic)| topic.partitions));
    Some(())
}

/// The segment files in a folder, in order; none if there is no such folder.
fn segments(folder: &Path) -> Result<Vec<PathBuf>, InspectError> {
    let mut paths = if folder.is_dir() { entries(folder)? } else { Vec::new() };
    paths.retain(|path| {
        names::parse(&file_name(path)).is_some_and(|file| (file.kind, file.suffix) == (Kind::Log, Suffix::None))
    });
    Ok(paths)
}

fn damage(path: &Path, what: &str, advice: &'static str, report: &mut Report) {
    let mut findings = Findings::of(path);
    findings.damage(None, what, advice);
    report.add(findings);
}
