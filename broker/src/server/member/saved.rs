//! The file with a member's copy of the row and the set's secret.
//!
//! Its first line holds the format's version and the CRC-32C of the rest, which is JSON.

use std::io;
use std::path::Path;

use crate::membership::Saved;
use crate::storage::data_directory::DataDirectoryError;
use crate::storage::disk::Disk;

const NAME: &str = "pillion.replica-set";
const VERSION: &str = "1";
const BYTES_MAX: usize = 1 << 20;

/// Reads the file of a member's directory. In any other directory, it removes one that an earlier set has left. Blocks.
pub(super) fn load(disk: &dyn Disk, root: &Path, is_member: bool) -> Result<Option<Saved>, DataDirectoryError> {
    let path = root.join(NAME);
    let loaded = match is_member {
        true => disk.read_small(&path, BYTES_MAX).and_then(|content| content.as_deref().map(decode).transpose()),
        false => disk.remove(&path).map(|()| None),
    };
    loaded.map_err(|source| DataDirectoryError::Io { path, source })
}

/// Replaces the file durably. Blocks.
pub(super) fn store(disk: &dyn Disk, root: &Path, saved: &Saved) -> io::Result<()> {
    let body = serde_json::to_string(saved)?;
    let content = format!("{VERSION} {:08x}\n{body}", crc32c::crc32c(body.as_bytes()));
    disk.replace_private(&root.join(NAME), content.as_bytes())
}

fn decode(content: &[u8]) -> io::Result<Saved> {
    let decoded = || {
        let (head, body) = str::from_utf8(content).ok()?.split_once('\n')?;
        let is_valid = head == format!("{VERSION} {:08x}", crc32c::crc32c(body.as_bytes()));
        is_valid.then(|| serde_json::from_str(body).ok())?
    };
    // A parser's message could quote the secret.
    decoded().ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "the file is damaged or was written by a newer pillion. Start a newer pillion. If the other members are \
             in sync, you can instead empty this data directory, and the member copies everything again",
        )
    })
}
