//! `pillion generate worker`: writes the sources with which a service sends and handles events.

use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};

use super::sources::{self, Source};
use crate::cli::text::escaped;

/// Write the worker, which a service imports to send and handle events
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion generate worker python               the package events
  pillion generate worker django shop          shop/management/commands/handle_events.py and _events
  pillion generate worker node src             src/worker.mjs, worker.d.mts and pillion-worker
  pillion generate worker go internal          internal/events/events.go
  pillion generate worker java src/main/java   src/main/java/pillion/Events.java

For Python and Node.js, these are the sources of the package pillion-worker, which you can install
instead. Commit the files, and do not edit them. After you have upgraded pillion, replace them with
--force. See docs/workers.md.")]
pub(super) struct Worker {
    /// Language or framework of the service
    language: Language,
    /// Folder of the service's code; for Django, that of one of its apps
    #[arg(default_value = ".")]
    directory: PathBuf,
    /// Replace files that have other contents
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Language {
    /// With psycopg 3 or SQLAlchemy
    Python,
    /// As a management command
    Django,
    /// With node-postgres, for JavaScript and TypeScript
    #[value(aliases = ["nodejs", "javascript", "typescript"])]
    Node,
    /// With pgx 5
    Go,
    /// With JDBC
    Java,
}

impl Language {
    /// Each group of files, with the folder that it is written to.
    fn sources(self) -> &'static [(&'static str, &'static [Source])] {
        match self {
            Self::Python => &[("events", sources::PYTHON)],
            // Django takes no package for a command.
            Self::Django => &[
                ("management/commands", sources::DJANGO_COMMAND),
                ("management/commands/_events", sources::PYTHON),
                ("management/commands/_events", sources::DJANGO),
            ],
            Self::Node => &[("", sources::NODE)],
            Self::Go => &[("", sources::GO)],
            Self::Java => &[("", sources::JAVA)],
        }
    }

    /// The module that Python would no longer import once the package of the same name exists.
    fn hidden_module(self) -> Option<&'static str> {
        match self {
            Self::Python => Some("events.py"),
            Self::Django => Some("management/commands/_events.py"),
            Self::Node | Self::Go | Self::Java => None,
        }
    }

    /// The file or folder under which the output reports a file.
    fn reported_path(self, file: &Path) -> &Path {
        let package = match self {
            Self::Python => "events",
            Self::Django => "_events",
            Self::Node => "pillion-worker",
            Self::Go | Self::Java => return file,
        };
        file.ancestors().find(|folder| folder.ends_with(package)).unwrap_or(file)
    }
}

impl Worker {
    pub(super) fn execute(self) -> Result<()> {
        if matches!(self.language, Language::Django) && self.directory.join("manage.py").exists() {
            bail!("Django finds commands only in an app. Name its folder, as in `pillion generate worker django shop`");
        }
        let directory = self.directory.strip_prefix(".").unwrap_or(&self.directory);
        let hidden = self.language.hidden_module().map(|name| directory.join(name)).filter(|path| path.exists());
        if let Some(path) = hidden.as_ref().filter(|_| !self.force) {
            bail!(
                "{} exists, and a package of that name takes its place, so nothing was written. Move any code of your own \
                 out of it, and add --force to delete it",
                path.display()
            );
        }
        let mut files = Vec::new();
        for (folder, sources) in self.language.sources() {
            for (name, text) in *sources {
                let relative = Path::new(folder).join(name);
                files.push((self.needs_writing(&directory.join(&relative), text)?, relative, text));
            }
        }

        let mut is_written = BTreeMap::<PathBuf, bool>::new();
        for (needs_writing, relative, text) in files {
            let path = directory.join(&relative);
            if needs_writing {
                let folder = path.parent().unwrap_or(directory);
                let written = fs::create_dir_all(folder).and_then(|()| fs::write(&path, text));
                written.with_context(|| format!("cannot write {}", path.display()))?;
            }
            *is_written.entry(directory.join(self.language.reported_path(&relative))).or_default() |= needs_writing;
        }
        // Standard output may have been redirected into one of the files.
        let mut output = std::io::stderr();
        for (path, is_written) in is_written {
            let name = escaped(&path.display().to_string());
            writeln!(output, "{}", if is_written { format!("Wrote {name}") } else { format!("{name} is up to date") })?;
        }
        if let Some(path) = hidden {
            fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
            writeln!(output, "Deleted {}", escaped(&path.display().to_string()))?;
        }
        Ok(())
    }

    /// Fails if the file may contain the user's own code.
    fn needs_writing(&self, path: &Path, text: &str) -> Result<bool> {
        match fs::read(path) {
            // Git may have changed the line endings.
            Ok(existing) if existing.iter().filter(|byte| **byte != b'\r').eq(text.as_bytes()) => Ok(false),
            Ok(existing) if existing.is_empty() || self.force => Ok(true),
            Ok(_) => bail!(
                "{} exists with other contents, so nothing was written. Move any code of your own out of it, and add \
                 --force to replace it",
                path.display()
            ),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }
}

#[cfg(test)]
mod tests {
    use pillion_cdc::subscription::WORKER_VERSION;

    use super::*;

    #[test]
    fn each_worker_names_and_reports_the_current_version() {
        for language in Language::value_variants() {
            let files = Vec::from_iter(language.sources().iter().flat_map(|(_, sources)| *sources));
            let (name, first) = files[0];
            assert!(first.lines().next().unwrap().contains(&format!(", version {WORKER_VERSION}.")), "{name}");
            let words = files.iter().flat_map(|(_, text)| text.split_whitespace());
            let text = Vec::from_iter(words).join(" ").to_lowercase();
            assert!(text.contains(&format!("version = {WORKER_VERSION}")), "{language:?}");
        }
    }

    #[test]
    fn every_module_of_the_packages_is_written() {
        let workers = Path::new(env!("CARGO_MANIFEST_DIR")).join("../workers");
        let python = [sources::PYTHON, sources::DJANGO].concat();
        for (root, folder, listed) in
            [("python/pillion_worker", "", &*python), ("node", "pillion-worker", sources::NODE)]
        {
            let mut pending = vec![workers.join(root).join(folder)];
            while let Some(path) = pending.pop() {
                let name = path.strip_prefix(workers.join(root)).unwrap().to_str().unwrap();
                // Only the installed package is an app of Django.
                if ["django/apps.py", "django/management"].contains(&name) {
                    continue;
                }
                if path.is_dir() {
                    pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
                } else if path.extension().is_some_and(|extension| extension == "py" || extension == "mjs") {
                    assert!(listed.iter().any(|(listed, _)| *listed == name), "sources.rs lacks {name}");
                }
            }
        }
    }
}
