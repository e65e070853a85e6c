//! `meta.properties` during and after a restore.

use std::io;
use std::path::Path;

use uuid::Uuid;

use super::{CLEAN_MARKER, CLEAN_MARKER_CONTENT, FORMAT, META, META_BYTES_MAX, base64, meta_damage, meta_value};
use crate::storage::disk::Disk;

/// The whole file during a restore. Earlier releases refuse it as an unknown format.
pub(crate) const UNFINISHED: &str = "pillion.format=restoring\n";
/// The node id of a restored directory until its first start.
pub(super) const ANY_NODE: &str = "any";

pub(crate) fn is_unfinished(disk: &dyn Disk, root: &Path) -> io::Result<bool> {
    Ok(disk.read_small(&root.join(META), META_BYTES_MAX)?.is_some_and(|meta| meta == UNFINISHED.as_bytes()))
}

pub(crate) fn begin(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    disk.replace_small(&root.join(META), UNFINISHED.as_bytes())
}

/// The file of a restored directory; `None` if it cannot hold `cluster_id`.
pub(crate) fn meta(cluster_id: &str) -> Option<String> {
    let directory_id = base64(Uuid::new_v4());
    let meta = format!(
        "version=1\ncluster.id={cluster_id}\nnode.id={ANY_NODE}\ndirectory.id={directory_id}\npillion.format={FORMAT}\n"
    );
    let is_readable = meta.len() < META_BYTES_MAX / 2 && meta_damage(&meta).is_none();
    (is_readable && meta_value(&meta, "cluster.id").as_deref() == Some(cluster_id)).then_some(meta)
}

/// Syncs the directory, and then lets brokers start on it.
pub(crate) fn finish(disk: &dyn Disk, root: &Path, meta: &str) -> io::Result<()> {
    disk.sync_all(root)?;
    disk.replace_small(&root.join(CLEAN_MARKER), CLEAN_MARKER_CONTENT)?;
    disk.replace_small(&root.join(META), meta.as_bytes())
}
