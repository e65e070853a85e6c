//! libpq's files (PostgreSQL documentation, "The Password File" and "The Connection Service File").

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::parameters::{self, Environment};
use crate::postgres::quoting::printable;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// libpq's system directory on Debian and Ubuntu.
const SYSTEM_DIRECTORY: &str = "/etc/postgresql-common";

pub(super) fn in_home(environment: Environment<'_>, file: &str) -> Option<PathBuf> {
    environment("HOME").map(|home| Path::new(&home).join(file))
}

fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The password of the first line that matches `wanted`: host, port, database and user.
///
/// # Errors
/// The reason why an existing file is ignored.
pub(super) fn password(path: &Path, wanted: [&str; 4]) -> Result<Option<String>, String> {
    let ignored = |why: &str| format!("the password file {} is ignored: {why}", path.display());
    let Ok(metadata) = fs::metadata(path) else { return Ok(None) };
    if !metadata.is_file() {
        return Err(ignored("it is not a regular file"));
    }
    // libpq refuses 0440, but that is the strictest mode of a Kubernetes Secret in a pod with `fsGroup`.
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 && mode != 0o440 {
        return Err(ignored("it has group or world access; restrict it with `chmod 600`, or mount it with mode 0440"));
    }
    let text = read(path).map_err(|error| ignored(&error.to_string()))?;
    let matching = |line: &str| {
        let mut rest = line;
        for wanted in wanted {
            rest = match (rest.strip_prefix("*:"), field(rest)) {
                (Some(after), _) => after,
                (None, (value, after)) => after.filter(|_| value == wanted)?,
            };
        }
        Some(field(rest).0)
    };
    Ok(text.lines().filter(|line| !line.starts_with('#')).find_map(matching).filter(|password| !password.is_empty()))
}

/// The unescaped text up to the first unescaped colon, and the text after that colon.
fn field(text: &str) -> (String, Option<&str>) {
    let (mut value, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => return (value, Some(characters.as_str())),
            '\\' => value.push(characters.next().unwrap_or('\\')),
            other => value.push(other),
        }
    }
    (value, None)
}

/// The parameters of a service, from the user's service file or else from the system's.
pub(super) fn service(name: &str, environment: Environment<'_>) -> Result<Vec<(&'static str, String)>, String> {
    let named = environment("PGSERVICEFILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    let own = named.or_else(|| in_home(environment, ".pg_service.conf").filter(|path| path.exists()));
    let directory = environment("PGSYSCONFDIR").unwrap_or_else(|| SYSTEM_DIRECTORY.to_owned());
    let system = Some(Path::new(&directory).join("pg_service.conf")).filter(|path| path.exists());
    for path in own.into_iter().chain(system) {
        let text = read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let mut lines = (1..).zip(text.lines().map(str::trim));
        if !lines.any(|(_, line)| line.starts_with(&format!("[{name}]"))) {
            continue;
        }
        let entry = |(number, line): (usize, &str)| {
            let known =
                line.split_once('=').and_then(|(name, value)| Some((parameters::known(name)?, value.to_owned())));
            known.filter(|(name, _)| *name != "service").ok_or_else(|| {
                format!("line {number} of {} is invalid; expected a libpq parameter as name=value", path.display())
            })
        };
        let section = lines.take_while(|(_, line)| !line.starts_with('['));
        return section.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(entry).collect();
    }
    Err(format!(
        "[{}] is not defined; add it to ~/.pg_service.conf, or name its file with PGSERVICEFILE",
        printable(name)
    ))
}
