//! Keeps the ports and PostgreSQL's password from one start to the next, so that the services' URLs stay valid.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::test_control;
use crate::cli::project::DEV_DIRECTORY;
use crate::embedded_postgres::{EmbeddedPostgresOptions, new_password, write_secret};

/// The system assigns higher ports to other programs at random.
const PORTS: Range<u16> = 20_000..32_000;
/// It is not a part of the file `address`, whose password an older build would then replace.
const RECEIVER_FILE: &str = "otlp-port";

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
        // The address of an earlier run may belong to another program now.
        let _ = fs::remove_file(directory.join(test_control::FILE));
        let text = fs::read_to_string(&path).unwrap_or_default();
        let stored = text.trim().strip_prefix("1 ").and_then(|rest| rest.split_once(' '));
        let (port, password) = stored.and_then(|(port, password)| Some((port.parse().ok()?, password))).unzip();
        if options.port == 0 {
            let mut ports = candidate_ports(port);
            options.port = ports.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()).unwrap_or(0);
            if let Some(port) = port.filter(|port| *port != options.port) {
                tracing::warn!("another program uses port {port}, so the database URLs have changed");
            }
        }
        let password = options.password.insert(password.map_or_else(new_password, str::to_owned));
        write_secret(&path, &format!("1 {} {password}", options.port))?;
        Ok(Self { directory, _lock: lock })
    }

    pub(super) fn keep_receiver_port(&self, port: u16) -> Result<()> {
        if let Some(earlier) = self.directory.parent().and_then(receiver_port).filter(|earlier| *earlier != port) {
            tracing::warn!("another program uses port {earlier}, so OTEL_EXPORTER_OTLP_ENDPOINT has changed");
        }
        write_secret(&self.directory.join(RECEIVER_FILE), &format!("1 {port}"))
    }

    pub(super) fn write_test_control(&self, address: &test_control::Address) -> Result<()> {
        write_secret(&self.directory.join(test_control::FILE), &address.to_string())
    }

    pub(super) fn variables_file(&self) -> PathBuf {
        self.directory.join("env")
    }

    /// Replaces the `export` lines for the services atomically, because a script may be waiting for the file.
    pub(super) fn write_variables(&self, lines: &str) -> Result<()> {
        let path = self.variables_file();
        let temporary = path.with_extension("tmp");
        write_secret(&temporary, lines)?;
        fs::rename(temporary, &path).with_context(|| format!("cannot write {}", path.display()))
    }
}

/// The trace receiver's last port, from `.pillion-dev` in `parent`.
pub(super) fn receiver_port(parent: &Path) -> Option<u16> {
    let text = crate::config::read_text(&parent.join(DEV_DIRECTORY).join(RECEIVER_FILE)).ok()?;
    text.trim().strip_prefix("1 ")?.parse().ok()
}

/// The ports to try, beginning with that of the last start.
pub(super) fn candidate_ports(kept: Option<u16>) -> impl Iterator<Item = u16> {
    kept.into_iter().chain((0..100).map(|_| rand::random_range(PORTS)))
}
