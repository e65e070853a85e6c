//! The file with a member's identity, its copy of the row and the set's secret.
//!
//! Its first line holds the format's version and the CRC-32C of the rest, which is JSON.

use std::io;
use std::path::Path;
use std::sync::Arc;

use pillion_trace_context::causes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::handle::Shared;
use crate::membership::{Row, Saved, document_field, with_document_field};
use crate::replication::PeerId;
use crate::server::storage::Storage;
use crate::storage::data_directory::{DataDirectory, DataDirectoryError};
use crate::storage::disk::Disk;
use crate::storage::losses::{self, Subject};
use crate::storage::names::REPLICA_SET;

const VERSION: u32 = 1;
const BYTES_MAX: usize = 1 << 20;
const IDENTITY: &str = "identity";

/// The content of the file.
pub(super) enum Loaded {
    Missing,
    Damaged,
    Valid(Box<Saved>),
}

#[derive(Serialize, Deserialize)]
struct Identity {
    node_id: i32,
    directory_id: String,
}

/// Restores a damaged `meta.properties` from the file, before the directory is opened. The opening reports any error.
/// Blocks.
pub(super) fn restore_meta(disk: &dyn Disk, root: &Path) -> Option<()> {
    let content = disk.read_small(&root.join(REPLICA_SET), BYTES_MAX).ok()??;
    let (_, body) = verify(&content).filter(|(version, _)| *version == VERSION)?;
    let (saved, own): (Saved, Identity) =
        (serde_json::from_str(body).ok()?, document_field::<Option<_>>(body, IDENTITY)?);
    let own = (own.node_id, Uuid::parse_str(&own.directory_id).ok()?);
    DataDirectory::restore_member_meta(disk, root, &saved.row.cluster_id, own).ok()
}

/// Reads the file of a member's directory. In any other directory, it removes one that an earlier set has left. Blocks.
pub(super) fn load(disk: &dyn Disk, root: &Path, is_member: bool) -> Result<Loaded, DataDirectoryError> {
    let path = root.join(REPLICA_SET);
    let loaded = match is_member {
        true => {
            disk.read_small(&path, BYTES_MAX).and_then(|content| content.as_deref().map_or(Ok(Loaded::Missing), decode))
        }
        false => disk.remove(&path).map(|()| Loaded::Missing),
    };
    loaded.map_err(|source| DataDirectoryError::Io { path, source })
}

/// Replaces the file durably, and retries while the disk fails. Before the first row, the directory joins the set.
///
/// # Errors
/// The reason that the directory cannot join.
pub(super) async fn store(
    shared: &Shared,
    storage: Arc<Storage>,
    saved: Arc<Saved>,
    own: PeerId,
) -> Result<(), String> {
    let (config, is_first) = (shared.config(), shared.credentials.lock().is_none());
    // Every member learns of an unclean election here, before it leads or truncates in that epoch.
    let is_unclean = shared.local.lock().stored_epoch.is_some_and(|stored| saved.row.unclean_epoch > Some(stored));
    let mut has_warned = false;
    loop {
        let (storage, for_write, root) = (Arc::clone(&storage), Arc::clone(&saved), config.data_directory.clone());
        let write = move || {
            let row = &for_write.row;
            if is_first {
                let is_founder = row.member(row.leader).is_some_and(|leader| leader.directory_id == own.directory_id);
                storage.directory.lock().join(&row.cluster_id, is_founder).map_err(|error| causes::text(&error))?;
            }
            let recorded = if is_unclean { record_unclean_election(&*storage.disk, &root, row) } else { Ok(()) };
            Ok::<_, String>(recorded.and_then(|()| write(&*storage.disk, &root, &for_write, own)))
        };
        match tokio::task::spawn_blocking(write).await.map_err(|error| error.to_string())?? {
            Ok(()) => break,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                tracing::error!(%error, "cannot store the membership record, so this member takes no part. Check the disk");
            }
            Err(_) => {}
        }
        tokio::time::sleep(config.cluster.session_timeout / 3).await;
    }
    shared.stored(&saved, own);
    Ok(())
}

fn record_unclean_election(disk: &dyn Disk, root: &Path, row: &Row) -> io::Result<()> {
    let detail = format!(
        "An unclean election or a forced repair in epoch {} gave up any records that the new leader lacked.",
        row.unclean_epoch.unwrap_or(row.epoch)
    );
    losses::record(disk, root, Subject::discarded(None), &detail)
}

fn write(disk: &dyn Disk, root: &Path, saved: &Saved, own: PeerId) -> io::Result<()> {
    let identity = Identity { node_id: own.node_id, directory_id: own.directory_id.to_string() };
    let body = with_document_field(&serde_json::to_string(saved)?, IDENTITY, &identity);
    let content = format!("{VERSION} {:08x}\n{body}", crc32c::crc32c(body.as_bytes()));
    disk.replace_private(&root.join(REPLICA_SET), content.as_bytes())
}

/// The version and the body, if the checksum is right.
fn verify(content: &[u8]) -> Option<(u32, &str)> {
    let (head, body) = str::from_utf8(content).ok()?.split_once('\n')?;
    let version = head.strip_suffix(&format!(" {:08x}", crc32c::crc32c(body.as_bytes())))?;
    Some((version.parse().ok().filter(|version| *version >= VERSION)?, body))
}

fn decode(content: &[u8]) -> io::Result<Loaded> {
    let Some((version, body)) = verify(content) else {
        tracing::error!(
            "{REPLICA_SET} is damaged, so this member reads the membership record from PostgreSQL again. Check the disk"
        );
        return Ok(Loaded::Damaged);
    };
    // A parser's message could quote the secret.
    let saved = serde_json::from_str(body).ok().filter(|_| version == VERSION);
    let newer = || io::Error::new(io::ErrorKind::InvalidData, "it was written by a newer pillion. Start that version");
    saved.map(Loaded::Valid).ok_or_else(newer)
}
