//! A project is a folder with `pillion.toml`. This module gives a command that file without `--config`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::ArgMatches;
use clap::parser::ValueSource;
use pillion_console::problems::commands;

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

/// The origin of a service's configuration, until its log is ready.
static SERVICE_FILES: OnceLock<Files> = OnceLock::new();

/// The way in which a command came by its configuration files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Files {
    /// It has none, or needs none.
    #[default]
    None,
    /// They are on its command line.
    Named(Vec<String>),
    /// The project's file was added to its command line. `command` is empty for a subcommand.
    Project { path: PathBuf, command: String, uses_databases: bool },
    /// It could use the file of a project, but runs in one of that project's subfolders.
    Above { path: PathBuf, command: String },
}

/// The file that a command might use without being told to.
pub(super) enum Candidate {
    /// The file in `PILLION_CONFIG`, or else the one in the current folder.
    Here(PathBuf),
    /// The file of the nearest enclosing project. It is not read, because its relative paths would lead elsewhere.
    Above(PathBuf),
}

impl Candidate {
    pub(super) fn find() -> Option<Self> {
        if let Some(named) = std::env::var_os("PILLION_CONFIG") {
            return Path::new(&named).is_file().then(|| Self::Here(named.into()));
        }
        if Path::new(FILE).is_file() {
            return Some(Self::Here(FILE.into()));
        }
        let current = std::env::current_dir().ok()?;
        current.ancestors().skip(1).map(|folder| folder.join(FILE)).find(|path| path.is_file()).map(Self::Above)
    }

    /// Whether commands read this file without being told to.
    fn is_found(file: &Path) -> bool {
        matches!(Self::find(), Some(Self::Here(path)) if path == file)
    }
}

/// The advice for a command that runs in a subfolder of the project with this file.
pub(super) fn subfolder_advice(file: &Path) -> String {
    let file = escaped(&file.display().to_string());
    format!("this folder has no {FILE}. The project's file is {file}; to use it, run the command in that folder")
}

/// Parses a command line, and adds the project's file if the command takes one and has none.
pub(super) fn parse(
    command: &mut clap::Command,
    arguments: Vec<OsString>,
    candidate: Option<&Candidate>,
) -> Result<(ArgMatches, Files), clap::Error> {
    if let Some(Candidate::Here(path) | Candidate::Above(path)) = candidate
        && let Some(matches) = parse_with_file(command, &arguments, path)
    {
        let top = matches.subcommand().filter(|(_, inner)| inner.subcommand().is_none());
        let name = top.map(|(name, _)| name.to_owned()).unwrap_or_default();
        if let Some(Candidate::Above(_)) = candidate {
            let files = Files::Above { path: path.clone(), command: name };
            return Ok((command.try_get_matches_from_mut(arguments)?, files));
        }
        let mut levels = std::iter::successors(Some(&matches), |it| Some(it.subcommand()?.1));
        let uses_databases = levels.any(|it| it.ids().any(|id| id == FLAG_IDS[0]));
        return Ok((matches, Files::Project { path: path.clone(), command: name, uses_databases }));
    }
    let matches = command.try_get_matches_from_mut(arguments)?;
    let named = named_files(&matches);
    Ok((matches, if named.is_empty() { Files::None } else { Files::Named(named) }))
}

/// The command line with `--config=FILE`; `None` if the command takes no file, or has one.
fn parse_with_file(command: &mut clap::Command, arguments: &[OsString], file: &Path) -> Option<ArgMatches> {
    let mut flag = OsString::from("--config=");
    flag.push(file);
    let mut extended = arguments.to_vec();
    extended.insert(arguments.iter().position(|it| it == "--").unwrap_or(arguments.len()), flag);
    command.try_get_matches_from_mut(extended).ok().filter(|matches| named_files(matches).len() == 1)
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
            Self::Project { command, .. } | Self::Above { command, .. } if SERVICES.contains(&&**command) => {
                SERVICE_FILES.get_or_init(|| self.clone());
            }
            Self::Above { path, .. } => {
                let _ = writeln!(std::io::stderr(), "note: {}", subfolder_advice(path));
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
            Self::Named(files) if files == &[FILE] && Candidate::is_found(Path::new(FILE)) => commands::set_files(&[]),
            // A pipe cannot be read again, and Kafka's and Debezium's files need flags beside them.
            Self::Named(files)
                if files.iter().all(|it| Path::new(it).is_file()) && files.iter().any(|it| it.ends_with(".toml")) =>
            {
                commands::set_files(files);
            }
            Self::Named(_) | Self::None => {}
        }
    }
}

/// The folder `.pillion-dev` of the `pillion dev` that is running the project in `parent`; `None` if it has stopped.
pub(super) fn running_dev_directory(parent: &Path) -> Option<PathBuf> {
    let own = parent.join(DEV_DIRECTORY);
    let linked = own.join(DATA_LINK);
    let is_held = |lock: File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
    [own, linked].into_iter().find(|it| File::open(it.join("lock")).is_ok_and(is_held))
}

/// The database URLs of that `pillion dev`.
fn dev_variables(parent: &Path) -> BTreeMap<String, String> {
    let Some(directory) = running_dev_directory(parent) else {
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
    if own == target || !Candidate::is_found(file) {
        return Ok(());
    }
    std::fs::create_dir_all(&own)?;
    std::fs::write(own.join(".gitignore"), "*\n")?;
    // There may be no earlier link.
    let _ = std::fs::remove_file(own.join(DATA_LINK));
    std::os::unix::fs::symlink(target, own.join(DATA_LINK))
}

/// Logs the file that a service has read without `--config`, or that it has missed in a subfolder.
pub(super) fn log_file() {
    match SERVICE_FILES.get() {
        Some(Files::Project { path, .. }) => {
            tracing::info!(file = path.display().to_string(), "using the project's configuration");
        }
        Some(Files::Above { path, .. }) => tracing::warn!("{}", subfolder_advice(path)),
        _ => {}
    }
}

/// The text that follows the error of a service in a subfolder, which may have failed before it had a log.
pub(super) fn failure_advice() -> String {
    match SERVICE_FILES.get() {
        Some(Files::Above { path, .. }) => format!("\nnote: {}", subfolder_advice(path)),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::CommandLine;

    /// `topic create` accepts only paths that exist.
    fn files(line: &str, candidate: fn(PathBuf) -> Candidate) -> Files {
        let arguments = format!("pillion {line}").split(' ').map(OsString::from).collect();
        parse(&mut CommandLine::whole(), arguments, Some(&candidate("Cargo.toml".into()))).unwrap().1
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
            assert!(matches!(files(line, Candidate::Here), Files::Project { .. }), "{line}");
        }
        assert_eq!(
            files("dev --keep orders", Candidate::Here),
            Files::Project { path: "Cargo.toml".into(), command: "dev".into(), uses_databases: true }
        );
        assert_eq!(
            files("status", Candidate::Above),
            Files::Above { path: "Cargo.toml".into(), command: "status".into() }
        );
        assert_eq!(files("version", Candidate::Above), Files::None);
        for line in ["run --config src", "topic create t -c src", "topic list --config=src"] {
            assert_eq!(files(line, Candidate::Here), Files::Named(vec!["src".to_owned()]), "{line}");
        }
        for line in ["init", "init --config other", "version", "config keys"] {
            assert_eq!(files(line, Candidate::Here), Files::None, "{line}");
        }
    }
}
