//! Creates data directories. initdb runs once per build directory and version; every cluster is a copy of its result.
//!
//! Each copy gets its own system identifier, because the connector tells clusters apart by it.

use std::fs::{self, DirBuilder, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufRead, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::programs::{as_user, give_to, readable_directory, run};

/// Where the header of a WAL segment's first page has the system identifier (`XLogLongPageHeaderData`).
const WAL_IDENTIFIER_OFFSET: usize = 24;

/// Creates a new cluster in `data`, which must not exist.
pub(crate) fn create_cluster(binaries: &Path, user: Option<&str>, data: &Path) -> Result<()> {
    let template = template(binaries, user)?;
    // As in initdb's own identifiers, the upper half is the time; the lower half tells the copies apart.
    let serial: [u8; 4] = rand::random();
    let (mut rest, mut header) = (&template[..], String::new());
    while rest.read_line(&mut header)? > 0 {
        match header.trim_end_matches('\n').split(' ').collect::<Vec<_>>()[..] {
            [name, stored, length] => {
                let mut bytes = rest.split_off(..stored.parse()?).context("the template is truncated")?.to_vec();
                if name == "global/pg_control" {
                    set_control_identifier(&mut bytes, serial)?;
                } else if name.starts_with("pg_wal/") {
                    bytes[WAL_IDENTIFIER_OFFSET..][..4].copy_from_slice(&serial);
                }
                let mut file = File::create(data.join(name))?;
                file.write_all(&bytes)?;
                file.set_len(length.parse()?)?;
            }
            _ => DirBuilder::new().mode(0o700).create(data.join(header.trim_end()))?,
        }
        header.clear();
    }
    give_to(user, data)
}

/// The control file begins with the identifier. Its checksum follows the last field, whose offset depends on the version.
fn set_control_identifier(control: &mut Vec<u8>, serial: [u8; 4]) -> Result<()> {
    control.extend([0; 4]);
    let checksum = |bytes: &[u8]| crc32c::crc32c(bytes).to_ne_bytes();
    let end = (8..control.len() - 4).step_by(4).find(|&end| control[end..end + 4] == checksum(&control[..end]));
    let end = end.context("pg_control has no checksum")?;
    control[..4].copy_from_slice(&serial);
    let checksum = checksum(&control[..end]);
    control[end..end + 4].copy_from_slice(&checksum);
    Ok(())
}

/// The packed result of initdb. It is stored beside the test programs, because each test may be a process of its own.
fn template(binaries: &Path, user: Option<&str>) -> Result<Vec<u8>> {
    let mut key = DefaultHasher::new();
    (include_str!("template.rs"), binaries, binaries.join("postgres").metadata()?.modified()?).hash(&mut key);
    let path = std::env::current_exe()?.with_file_name(format!("postgres-template-{:016x}", key.finish()));
    if let Ok(template) = fs::read(&path) {
        return Ok(template);
    }
    let folder = readable_directory("pillion-test-initdb-")?;
    give_to(user, folder.path())?;
    let data = folder.path().join("data");
    let mut initdb = as_user(user, &binaries.join("initdb"));
    initdb.args(["--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C", "--pgdata"]);
    run(initdb.arg(&data))?;
    let mut template = Vec::new();
    pack(&mut template, &data, PathBuf::new())?;
    // Other tests may be doing the same. A directory that cannot be written only costs another initdb.
    let _ = store(&template, &path);
    Ok(template)
}

fn store(template: &[u8], path: &Path) -> Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(path.parent().context("the template has a directory")?)?;
    file.write_all(template)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

/// Appends a line `NAME` for a directory. A file is a line `NAME STORED LENGTH`, and then its bytes without the trailing
/// zeroes, which are most of a WAL segment.
fn pack(template: &mut Vec<u8>, data: &Path, name: PathBuf) -> Result<()> {
    let path = data.join(&name);
    if path.is_dir() {
        writeln!(template, "{}", name.display())?;
        return fs::read_dir(path)?.try_for_each(|entry| pack(template, data, name.join(entry?.file_name())));
    }
    let bytes = fs::read(path)?;
    let stored = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    writeln!(template, "{} {stored} {}", name.display(), bytes.len())?;
    template.extend_from_slice(&bytes[..stored]);
    Ok(())
}
