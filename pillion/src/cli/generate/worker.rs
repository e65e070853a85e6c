//! `pillion generate worker`: writes the file with which a service sends and handles events.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};

use crate::cli::text::escaped;

/// Write the worker, which a service imports to send and handle events
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion generate worker python               events.py
  pillion generate worker django shop          shop/management/commands/handle_events.py and _events.py
  pillion generate worker node src             src/worker.mjs, and its types in src/worker.d.mts
  pillion generate worker go internal          internal/events/events.go
  pillion generate worker java src/main/java   src/main/java/pillion/Events.java

Commit the file, and do not edit it. After you have upgraded pillion and run its setup, replace
the file with --force. See docs/workers.md.")]
pub(super) struct Worker {
    /// Language or framework of the service
    language: Language,
    /// Folder of the service's code; for Django, that of one of its apps
    #[arg(default_value = ".")]
    directory: PathBuf,
    /// Replace a file that has other contents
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
    /// The path and the contents of each file. The examples link to the same files.
    fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Python => &[("events.py", include_str!("../../../../workers/python/events.py"))],
            // Django does not take a module with a leading underscore for a command.
            Self::Django => &[
                ("management/commands/_events.py", include_str!("../../../../workers/python/events.py")),
                (
                    "management/commands/handle_events.py",
                    include_str!("../../../../workers/django/commands/handle_events.py"),
                ),
            ],
            Self::Node => &[
                ("worker.mjs", include_str!("../../../../workers/node/worker.mjs")),
                ("worker.d.mts", include_str!("../../../../workers/node/worker.d.mts")),
            ],
            Self::Go => &[("events/events.go", include_str!("../../../../workers/go/events/events.go"))],
            Self::Java => &[("pillion/Events.java", include_str!("../../../../workers/java/pillion/Events.java"))],
        }
    }
}

impl Worker {
    pub(super) fn execute(self) -> Result<()> {
        if matches!(self.language, Language::Django) && self.directory.join("manage.py").exists() {
            bail!("Django finds commands only in an app. Name its folder, as in `pillion generate worker django shop`");
        }
        let directory = self.directory.strip_prefix(".").unwrap_or(&self.directory);
        let mut files = Vec::new();
        for (name, text) in self.language.files() {
            let path = directory.join(name);
            files.push((self.needs_writing(&path, text)?, path, text));
        }

        for (needs_writing, path, text) in files {
            if needs_writing {
                let folder = path.parent().unwrap_or(directory);
                let written = fs::create_dir_all(folder).and_then(|()| fs::write(&path, text));
                written.with_context(|| format!("cannot write {}", path.display()))?;
            }
            // Standard output may have been redirected into the same file.
            let name = escaped(&path.display().to_string());
            let outcome = if needs_writing { format!("Wrote {name}") } else { format!("{name} is up to date") };
            writeln!(std::io::stderr(), "{outcome}")?;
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
            for (name, text) in language.files() {
                assert!(text.lines().next().unwrap().contains(&format!(", version {WORKER_VERSION}.")), "{name}");
            }
            let words = language.files()[0].1.to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(words.contains(&format!("version = {WORKER_VERSION}")), "{language:?}");
        }
    }
}
