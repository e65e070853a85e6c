//! Bitnami's image: the variables that stand for others, and the directories of its mounted files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::config::file::read_text;

pub(super) const USERS: &str = "KAFKA_CLIENT_USERS";
pub(super) const PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
/// The directory that Kafka reads. The image first copies the mounted directory into it.
pub(super) const CONFIG_DIRECTORY: &str = "/opt/bitnami/kafka/config";
const MOUNTED_DIRECTORY: &str = "KAFKA_MOUNTED_CONF_DIR";

/// The variables that pillion uses, and that `NAME_FILE` replaces with the content of a file.
const IN_FILES: [&str; 9] = [
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_CFG_SASL_ENABLED_MECHANISMS",
    PASSWORDS,
    USERS,
    MOUNTED_DIRECTORY,
    "KAFKA_OPTS",
    "KAFKA_TLS_CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
];

/// Applies `NAME_FILE` and the former names of the users' variables. Returns a warning for each unreadable file, which
/// the image skips too.
pub(super) fn resolve_variables(variables: &mut BTreeMap<String, String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for name in IN_FILES {
        match variables.get(&format!("{name}_FILE")).map(|path| read_text(Path::new(path))) {
            Some(Ok(text)) if text.trim().is_empty() => drop(variables.remove(name)),
            Some(Ok(text)) => drop(variables.insert(name.to_owned(), text.trim().to_owned())),
            // The value is not repeated, because it may be the password itself.
            Some(Err(_)) => warnings.push(format!("{name}_FILE is ignored, because it names no readable text file")),
            None => {}
        }
    }
    if let Some(password) = variables.remove("KAFKA_BROKER_PASSWORD") {
        variables.insert(PASSWORDS.to_owned(), password);
        let user = variables.remove("KAFKA_BROKER_USER");
        variables.extend(user.map(|user| (USERS.to_owned(), user)));
    }
    warnings
}

/// The file that Kafka would find at `name` in [`CONFIG_DIRECTORY`].
pub(super) fn mounted_file(variables: &BTreeMap<String, String>, name: impl AsRef<Path>) -> Option<PathBuf> {
    let mounted = variables.get(MOUNTED_DIRECTORY).map_or("/bitnami/kafka/config", String::as_str);
    [mounted, CONFIG_DIRECTORY].into_iter().map(|directory| Path::new(directory).join(&name)).find(|path| path.exists())
}

/// The mounted file for a path in [`CONFIG_DIRECTORY`], or else the path itself.
pub(super) fn relocated(variables: &BTreeMap<String, String>, path: &str) -> String {
    let mounted = Path::new(path).strip_prefix(CONFIG_DIRECTORY).ok().and_then(|name| mounted_file(variables, name));
    mounted.map_or_else(|| path.to_owned(), |mounted| mounted.to_string_lossy().into_owned())
}
