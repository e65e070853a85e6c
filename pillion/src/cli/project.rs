//! Gives a command the project's file without `--config`.
//!
//! Only a file that chooses the newer defaults is read in this way, so that an older script keeps its meaning. `pillion run`
//! and its check also read any other `pillion.toml` if they would fail without it, because no working script depends on that failure.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ArgMatches;
use clap::parser::ValueSource;
use pillion_console::internal::problems::commands;

use super::text::escaped;
use crate::config;

pub(super) const FILE: &str = "pillion.toml";
/// The folder in which `pillion dev` keeps its lock and the URLs of its databases.
pub(super) const DEV_DIRECTORY: &str = ".pillion-dev";
/// A link in that folder to its counterpart in the last `--data-dir`.
const DATA_LINK: &str = "data-dir";
/// The ids under which commands declare `--config`. Only those with the first one use databases.
const FLAG_IDS: [&str; 3] = ["config", "configuration_files", "configs"];
/// The commands whose standard error is a log, which may be JSON.
const SERVICES: [&str; 3] = ["run", "broker", "cdc"];
/// The other commands that must not use the databases of `pillion dev` by accident.
const DEPLOYING: [&str; 3] = ["dev", "setup", "restore"];

/// The project's file of a service, until its log is ready.
static SERVICE_FILE: OnceLock<String> = OnceLock::new();

/// Whether the folder has a file that the command could use, but has not read.
static IS_UNREAD: AtomicBool = AtomicBool::new(false);

/// The notice of such a file.
pub(super) const UNREAD: &str = "this folder's pillion.toml was not read, because it has no line `defaults` with a value of 0.4 or later. \
    If it has the settings for this command, add --config pillion.toml";

/// The way in which a command came by its configuration files.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Files {
    /// It has none, or needs none.
    #[default]
    None,
    /// They are on its command line.
    Named(Vec<String>),
    /// The project's file was added to its command line. `command` is empty for a subcommand.
    Project { path: PathBuf, command: String, uses_databases: bool },
    /// The folder has a file that the command could use, but has not read.
    Unread,
}

/// A file that a command might read without being told to.
pub(super) struct Candidate {
    pub(super) path: PathBuf,
    pub(super) is_project: bool,
}

impl Candidate {
    /// The file in `PILLION_CONFIG`, or else the one in the current folder.
    pub(super) fn find() -> Option<Self> {
        let inherited = std::env::var_os("PILLION_CONFIG");
        let path = PathBuf::from(inherited.clone().unwrap_or_else(|| FILE.into()));
        if !path.is_file() {
            return None;
        }
        let is_project = config::read_text(&path).is_ok_and(|text| chooses_newer_defaults(&text));
        (is_project || inherited.is_none()).then_some(Self { path, is_project })
    }
}

/// The file is not parsed, so that a project's syntax error is reported instead of making commands ignore the file.
fn chooses_newer_defaults(text: &str) -> bool {
    let unquoted = |text: &str| text.split('#').next().unwrap_or_default().trim().replace(['"', '\''], "");
    let mut assignments = text.split(['\n', '\r']).filter_map(|line| line.split_once('='));
    assignments.any(|(key, value)| {
        unquoted(key) == config::defaults::KEY
            && config::defaults::normalized(&unquoted(value)) != config::defaults::ORIGINAL
    })
}

/// Parses a command line, and adds the project's file if the command takes one and has none.
pub(super) fn parse(
    command: &mut clap::Command,
    arguments: Vec<OsString>,
    candidate: Option<&Candidate>,
) -> Result<(ArgMatches, Files), clap::Error> {
    let mut is_unread = false;
    if let Some(Candidate { path, is_project }) = candidate {
        let mut flag = OsString::from("--config=");
        flag.push(path);
        let mut extended = arguments.clone();
        extended.insert(arguments.iter().position(|it| it == "--").unwrap_or(arguments.len()), flag);
        if let Ok(matches) = command.try_get_matches_from_mut(extended)
            && named_files(&matches).len() == 1
        {
            if *is_project {
                let top = matches.subcommand().filter(|(_, inner)| inner.subcommand().is_none());
                let command = top.map(|(name, _)| name.to_owned()).unwrap_or_default();
                let mut levels = std::iter::successors(Some(&matches), |it| Some(it.subcommand()?.1));
                let uses_databases = levels.any(|it| it.ids().any(|id| id == FLAG_IDS[0]));
                return Ok((matches, Files::Project { path: path.clone(), command, uses_databases }));
            }
            is_unread = true;
        }
    }
    let matches = command.try_get_matches_from_mut(arguments)?;
    let files = match named_files(&matches) {
        _ if is_unread => Files::Unread,
        named if named.is_empty() => Files::None,
        named => Files::Named(named),
    };
    Ok((matches, files))
}

fn named_files(matches: &ArgMatches) -> Vec<String> {
    let mut files = matches.subcommand().map(|(_, inner)| named_files(inner)).unwrap_or_default();
    for id in matches.ids().map(clap::Id::as_str).filter(|id| FLAG_IDS.contains(id)) {
        if matches.value_source(id) == Some(ValueSource::CommandLine) {
            let values = matches.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy().into_owned());
            // `topic create` also takes a topic's settings with this flag.
            files.extend(values.filter(|value| id != "configs" || !value.contains('=')));
        }
    }
    files
}

impl Files {
    /// Reports an implicit file, and makes the commands that this process prints find the same configuration.
    pub(super) fn announce(&self) {
        match self {
            Self::Project { path, command, .. } if SERVICES.contains(&&**command) => {
                SERVICE_FILE.get_or_init(|| path.display().to_string());
            }
            Self::Project { path, command, uses_databases } => {
                commands::set_files(&[]);
                let folder = path.parent().unwrap_or(Path::new(""));
                let uses_dev =
                    *uses_databases && !DEPLOYING.contains(&&**command) && config::use_variables(dev_variables(folder));
                let databases = if uses_dev { " and the databases of `pillion dev`" } else { "" };
                if path == Path::new(FILE) || uses_dev {
                    let name = escaped(&path.display().to_string());
                    let _ = writeln!(std::io::stderr(), "Using {name}{databases}");
                }
            }
            Self::Named(files)
                if files == &[FILE]
                    && Candidate::find().is_some_and(|it| it.is_project && it.path == Path::new(FILE)) =>
            {
                commands::set_files(&[]);
            }
            // A pipe cannot be read again, and Kafka's and Debezium's files need flags beside them.
            Self::Named(files)
                if files.iter().all(|it| Path::new(it).is_file()) && files.iter().any(|it| it.ends_with(".toml")) =>
            {
                commands::set_files(files);
            }
            Self::Unread => IS_UNREAD.store(true, Ordering::Relaxed),
            Self::Named(_) | Self::None => {}
        }
    }
}

/// The database URLs of the `pillion dev` that is running the project in `parent`; none if it has stopped.
fn dev_variables(parent: &Path) -> BTreeMap<String, String> {
    let own = parent.join(DEV_DIRECTORY);
    let linked = own.join(DATA_LINK);
    let is_held = |lock: File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
    let Some(directory) = [own, linked].into_iter().find(|it| File::open(it.join("lock")).is_ok_and(is_held)) else {
        return BTreeMap::new();
    };
    let text = config::read_text(&directory.join("env")).unwrap_or_default();
    let assignments = text.lines().filter_map(|line| line.strip_prefix("export ")?.split_once('='));
    let databases = assignments.filter(|(_, value)| value.starts_with("postgresql://"));
    databases.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Lets commands find the databases of a `pillion dev` that runs the project's `file` with `--data-dir`.
pub(super) fn link_data_directory(file: &Path, data_directory: &Path) -> std::io::Result<()> {
    let own = std::path::absolute(file.with_file_name(DEV_DIRECTORY))?;
    let target = std::path::absolute(data_directory.join(DEV_DIRECTORY))?;
    if own == target || !Candidate::find().is_some_and(|it| it.is_project && it.path == file) {
        return Ok(());
    }
    std::fs::create_dir_all(&own)?;
    std::fs::write(own.join(".gitignore"), "*\n")?;
    // There may be no earlier link.
    let _ = std::fs::remove_file(own.join(DATA_LINK));
    std::os::unix::fs::symlink(target, own.join(DATA_LINK))
}

pub(super) fn has_unread_file() -> bool {
    IS_UNREAD.load(Ordering::Relaxed)
}

/// Notes that the command reads the folder's file after all.
pub(super) fn note_read_as_fallback() {
    IS_UNREAD.store(false, Ordering::Relaxed);
    SERVICE_FILE.get_or_init(|| FILE.to_owned());
    commands::set_files(&[FILE.to_owned()]);
}

/// Warns if a service has left the folder's file unread.
pub(super) fn log_unread_file() {
    if has_unread_file() {
        tracing::warn!("{UNREAD}");
    }
}

/// Logs the file that a service has read without `--config`.
pub(super) fn log_file() {
    if let Some(file) = SERVICE_FILE.get() {
        tracing::info!(file, "using the project's configuration");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::CommandLine;

    /// `topic create` accepts only paths that exist.
    fn files(line: &str, is_project: bool) -> Files {
        let arguments = format!("pillion {line}").split(' ').map(OsString::from).collect();
        parse(&mut CommandLine::whole(), arguments, Some(&Candidate { path: "Cargo.toml".into(), is_project }))
            .unwrap()
            .1
    }

    #[test]
    fn the_file_is_added_to_every_command_that_takes_one_and_has_none() {
        for line in [
            "status",
            "log verify",
            "topic create t --config a=b",
            "group delete -- -g",
            "cdc audit",
            "subscription init a",
        ] {
            assert!(matches!(files(line, true), Files::Project { .. }), "{line}");
        }
        assert_eq!(
            files("dev --keep orders", true),
            Files::Project { path: "Cargo.toml".into(), command: "dev".into(), uses_databases: true }
        );
        assert_eq!(files("status", false), Files::Unread);
        for line in ["run --config src", "topic create t -c src", "topic list --config=src"] {
            assert_eq!(files(line, true), Files::Named(vec!["src".to_owned()]), "{line}");
        }
        for line in ["init", "init --config other", "version", "config keys"] {
            assert_eq!(files(line, true), Files::None, "{line}");
        }
    }

    #[test]
    fn only_the_line_of_the_newer_defaults_makes_a_project() {
        for text in ["defaults = \"0.4\"  # note", "a = 1\r\n 'defaults'=0.4\r\n[broken", "defaults = '0.5'"] {
            assert!(chooses_newer_defaults(text), "{text}");
        }
        for text in ["", "# defaults = '0.4'", "defaults = \"0.3\" # not 0.4", "defaults = '0.3.0'", "a.defaults = 1"] {
            assert!(!chooses_newer_defaults(text), "{text}");
        }
    }
}
