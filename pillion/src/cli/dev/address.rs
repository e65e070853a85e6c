//! Keeps PostgreSQL's port and password from one start to the next, so that the services' URLs stay valid.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::cli::project::DEV_DIRECTORY;
use crate::embedded_postgres::{EmbeddedPostgresOptions, new_password, write_secret};

/// The system assigns higher ports to other programs at random.
const PORTS: Range<u16> = 20_000..32_000;

pub(super) struct KeptAddress {
    directory: PathBuf,
    _lock: File,
}

impl KeptAddress {
    /// Completes `options` from `.pillion-dev` in `parent`, which is created if it is missing.
    pub(super) fn apply(parent: &Path, options: &mut EmbeddedPostgresOptions) -> Result<Self> {
        let directory = parent.join(DEV_DIRECTORY);
        fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        fs::write(directory.join(".gitignore"), "*\n")?;
        let (lock, path) = (File::create(directory.join("lock"))?, directory.join("address"));
        lock.try_lock().ok().context("another `pillion dev` runs this project")?;
        let text = fs::read_to_string(&path).unwrap_or_default();
        let stored = text.trim().strip_prefix("1 ").and_then(|rest| rest.split_once(' '));
        let (port, password) = stored.and_then(|(port, password)| Some((port.parse().ok()?, password))).unzip();
        if options.port == 0 {
            let mut ports = port.into_iter().chain((0..100).map(|_| rand::random_range(PORTS)));
            options.port = ports.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()).unwrap_or(0);
            if let Some(port) = port.filter(|port| *port != options.port) {
                tracing::warn!("another program uses port {port}, so the database URLs have changed");
            }
        }
        let password = options.password.insert(password.map_or_else(new_password, str::to_owned));
        write_secret(&path, &format!("1 {} {password}", options.port))?;
        Ok(Self { directory, _lock: lock })
    }

    /// Writes the `export` lines for the services, and returns their file.
    pub(super) fn write_variables(&self, lines: &str) -> Result<PathBuf> {
        let path = self.directory.join("env");
        write_secret(&path, lines).map(|()| path)
    }
}
