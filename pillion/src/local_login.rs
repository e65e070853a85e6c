//! The credential with which commands on the same machine use a secured broker and its console.
//!
//! It is the login of the broker's internal listener, so it ends with the process, and no log or backup has it. Only the
//! process's own user can read its file. The process holds a lock on that file, so a command never sends the credential to
//! a port that another program has taken over since.

use std::fs::{File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use pillion_client::{SaslMechanism, SecurityConfig};
use serde::{Deserialize, Serialize};

const FILE: &str = "local-login.json";
const OWNER_ONLY: u32 = 0o600;

/// The content of the file. It has no `Debug` output.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LocalLogin {
    pub(crate) username: String,
    pub(crate) password: String,
    /// The address of the internal listener.
    pub(crate) address: String,
    /// The configured listeners.
    pub(crate) listeners: Vec<Listener>,
    /// Whether a client needs a login on all of them.
    pub(crate) is_closed: bool,
    /// The console's address and URL, if it is on.
    pub(crate) console: Option<(String, String)>,
}

/// A listener for clients.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Listener {
    /// Its address on this machine.
    pub(crate) local: String,
    /// The address that its clients are given.
    pub(crate) advertised: String,
    pub(crate) protocol: String,
}

impl LocalLogin {
    /// Replaces the file of an earlier process. The credential is valid for as long as the returned file is open.
    pub(crate) fn publish(&self, directory: &Path) -> io::Result<File> {
        // The file is overwritten in place, which also succeeds on a full disk.
        let mut file =
            File::options().write(true).create(true).truncate(false).mode(OWNER_ONLY).open(directory.join(FILE))?;
        file.set_permissions(Permissions::from_mode(OWNER_ONLY))?;
        let content = serde_json::to_vec(self)?;
        file.write_all(&content)?;
        file.set_len(content.len() as u64)?;
        file.lock()?;
        Ok(file)
    }

    /// Deletes the file of an earlier process, because the directory is now open.
    pub(crate) fn withdraw(directory: &Path) {
        // Usually there is no such file.
        let _ = std::fs::remove_file(directory.join(FILE));
    }

    /// The credential of the process that is using this data directory, if the current user can read it.
    pub(crate) fn find(directory: &Path) -> Option<Self> {
        let file = File::open(directory.join(FILE)).ok()?;
        let is_running = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        is_running.then(|| serde_json::from_reader(io::BufReader::new(file)).ok())?
    }

    /// Whether the last process with a credential in this directory required a login of every client.
    pub(crate) fn was_closed(directory: &Path) -> bool {
        let content = std::fs::read(directory.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&content).is_ok_and(|earlier: serde_json::Value| earlier["is_closed"] == true)
    }

    /// Records that fact in a restored directory, which has no credential yet.
    pub(crate) fn mark_closed(directory: &Path) -> io::Result<()> {
        std::fs::write(directory.join(FILE), r#"{"is_closed":true}"#)
    }

    /// The listener that a client reaches at this address.
    pub(crate) fn listener_at(&self, address: &str) -> Option<&Listener> {
        let numeric = address.replace("localhost:", "127.0.0.1:");
        self.listeners.iter().find(|listener| listener.local == numeric || listener.advertised == address)
    }

    /// The settings of a client that logs in with it.
    pub(crate) fn security(&self) -> SecurityConfig {
        SecurityConfig::default().with_credentials(SaslMechanism::Plain, &self.username, &self.password)
    }

    /// Whether these settings are those of [`Self::security`].
    pub(crate) fn is_used_by(&self, security: &SecurityConfig) -> bool {
        security.basic_credentials() == Some((&self.username, &self.password))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_private_and_is_found_only_while_its_process_holds_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        std::fs::write(&path, "x".repeat(1000)).unwrap();
        let [username, password, address] = ["user", "token", "127.0.0.1:1"].map(str::to_owned);
        let login = LocalLogin { username, password, address, listeners: Vec::new(), is_closed: true, console: None };
        let held = login.publish(directory.path()).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, OWNER_ONLY);
        assert_eq!(LocalLogin::find(directory.path()).unwrap().password, "token");
        drop(held);
        assert!(LocalLogin::find(directory.path()).is_none() && LocalLogin::was_closed(directory.path()));
    }
}
