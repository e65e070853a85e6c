//! Spellings of values that every source may use: booleans in any letter case, durations with a unit, lists,
//! brokers without a port, and paths that start with `~`.

use std::path::{Path, PathBuf};

use pillion_console::ConsoleConfig;
use pillion_settings::{Form, Kind};

use super::keys;
use super::keys::{ADVERTISED_LISTENERS, BOOTSTRAP_SERVERS, LISTENERS};

/// The problem with an address that has a user or a password.
pub(crate) const CREDENTIALS_IN_ADDRESS: &str =
    "an address cannot have a user or a password; remove them, and use sasl.username and sasl.password for a cluster";

/// Refuses a value that contains a line which hides a column or holds the registry's password. That line would have
/// no effect, and messages about the value would reveal its secret.
pub(super) fn check_single_line(value: &str) -> Result<(), &'static str> {
    let keys = ["column.mask.hash.", "column.mask.with.", "column.truncate.to.", "column.exclude.list=", "user.info="];
    match keys.iter().any(|key| value.contains(key)) {
        true => Err("the value contains another setting; if its line ends with a backslash, remove that"),
        false => Ok(()),
    }
}

/// The value in the form that its key's parser takes.
///
/// # Errors
/// The reason why the value cannot be used; it does not repeat the value.
pub(crate) fn normalized(key: &str, value: String) -> Result<String, &'static str> {
    check_single_line(&value)?;
    let value = super::lists::normalized(key, value)?;
    let is_boolean = keys::all().iter().any(|known| known.name == key && known.kind == Kind::Boolean);
    let form = keys::form(key);
    let is_path = form == Form::Path;
    match key {
        _ if is_boolean => {
            let word = ["true", "false"].into_iter().find(|word| value.trim().eq_ignore_ascii_case(word));
            Ok(word.map_or(value, str::to_owned))
        }
        _ if form == Form::Choice => Ok(value.trim().to_owned()),
        _ if let Some(number) = super::in_unit_of(key, &value) => number,
        _ if (is_path || key == keys::BACKUP_URL) && value.contains(" # ") && !Path::new(&value).exists() => {
            Err("the comment would become part of the path; put it on a line of its own")
        }
        _ if is_path && value.contains("PRIVATE KEY") => Err("expected the path of a file, not its content"),
        _ if is_path && value.starts_with(['"', '\'']) && !Path::new(&value).exists() => {
            Err("the quotes would become part of the path; remove them")
        }
        _ if is_path => expanded(value, std::env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from)),
        // Such a pattern matches nothing, so what it should exclude would be published.
        _ if key.ends_with(".exclude.list") && value.trim_start().starts_with(['"', '\'']) => {
            Err("the quotes would become part of the pattern; remove them")
        }
        BOOTSTRAP_SERVERS | LISTENERS | ADVERTISED_LISTENERS | ConsoleConfig::LISTEN if value.contains('@') => {
            Err(CREDENTIALS_IN_ADDRESS)
        }
        BOOTSTRAP_SERVERS => Ok(super::address::bootstrap_servers(&value)),
        _ => Ok(value),
    }
}

/// Replaces a leading `~` with the home directory. A path that exists as it is written stays, because it may hold data.
fn expanded(path: String, home: Option<PathBuf>) -> Result<String, &'static str> {
    let Some(rest) = path.strip_prefix('~').filter(|_| !Path::new(&path).exists()) else { return Ok(path) };
    match home {
        Some(home) if rest.is_empty() || rest.starts_with('/') => Ok(format!("{}{rest}", home.display())),
        Some(_) => Err("~NAME is not expanded; write the full path"),
        None => Err("~ cannot be expanded, because HOME is not set; write the full path"),
    }
}
