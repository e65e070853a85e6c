//! Moves a server's data to a new cluster, with `pg_upgrade` or a dump. The server must have its client programs.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::programs::{as_user, find_binaries, find_upgrade_pair, give_to, readable_directory, run};
use crate::{HeldPort, Server, launch};

const LOG_LINES_SHOWN: usize = 25;

/// Starts a server that [`Server::upgrade`] takes from version 15 to 18, if `make test-needs` could install both.
pub async fn start_upgradable(settings: &[&str]) -> Result<Server> {
    let binaries = match find_upgrade_pair() {
        Some(pair) => pair.old,
        None if std::env::var_os("CI").is_some_and(|value| !value.is_empty()) => {
            bail!("CI must test a major upgrade. Install micromamba, and run `make test-needs`")
        }
        None => find_binaries()?,
    };
    Server::create(binaries, settings).await
}

impl Server {
    /// Stops this server and starts the result of `pg_upgrade`, which has no replication slots. None may be in use.
    ///
    /// The new version is 18 if `make test-needs` has installed it from the same source as this server's version.
    /// Otherwise the version stays the same, because a build may refuse the catalog of another source's build.
    pub async fn upgrade(&mut self) -> Result<Server> {
        let client = self.connect().await?;
        // From version 17, pg_upgrade refuses a slot that has not read everything.
        let drop_slots = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
            WHERE current_setting('server_version_num')::int >= 170000";
        client.batch_execute(drop_slots).await?;
        let has_checksums: bool = client.query_one("SELECT current_setting('data_checksums')::bool", &[]).await?.get(0);
        self.stop().await?;

        let binaries = match find_upgrade_pair() {
            Some(pair) if pair.old == self.binaries => pair.new,
            _ => self.binaries.clone(),
        };
        let user = self.user.as_deref();
        let (folder, port) = (readable_directory("pillion-test-postgres-")?, HeldPort::any()?);
        let (data, number) = (folder.path().join("data"), port.address().port());
        give_to(user, folder.path())?;
        let mut initdb = as_user(user, &binaries.join("initdb"));
        initdb.args(["--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C"]);
        run(initdb.arg("--data-checksums").arg(&data))?;
        if !has_checksums {
            run(as_user(user, &binaries.join("pg_checksums")).args(["--disable", "--no-sync"]).arg(&data))?;
        }
        let mut upgrade = as_user(user, &binaries.join("pg_upgrade"));
        upgrade.current_dir(folder.path()).args(["--no-sync", "--username=postgres", "-o", "-c wal_level=logical"]);
        upgrade.args([format!("--old-port={}", self.port()), format!("--new-port={number}")]);
        upgrade.arg("-b").arg(&self.binaries).arg("-d").arg(self.data()).arg("-D").arg(&data);
        run(&mut upgrade).with_context(|| format!("pg_upgrade failed{}", upgrade_logs(folder.path())))?;
        let process = launch(&binaries, user, &data, number, &self.settings).await?;
        Ok(Server { binaries, user: self.user.clone(), folder, port, settings: self.settings.clone(), process })
    }

    /// Starts a new cluster of the same version with a dump of the database `postgres`.
    pub async fn restore_dump(&self) -> Result<Server> {
        self.restore_dump_after("").await
    }

    /// The same, after statements that create the dump's roles.
    pub async fn restore_dump_after(&self, roles: &str) -> Result<Server> {
        let settings = Vec::from_iter(self.settings.iter().map(String::as_str));
        let copy = Self::create(self.binaries.clone(), &settings).await?;
        copy.connect().await?.batch_execute(roles).await?;
        let dump = copy.folder.path().join("dump");
        run(Command::new(self.binaries.join("pg_dump"))
            .args(["-Fc", "--no-sync", "-d", &self.url(), "-f"])
            .arg(&dump))?;
        run(Command::new(self.binaries.join("pg_restore")).args(["--exit-on-error", "-d", &copy.url()]).arg(&dump))?;
        Ok(copy)
    }
}

/// The last lines of each log and report below `directory`. `pg_upgrade` only names them, and they are deleted with the cluster.
fn upgrade_logs(directory: &Path) -> String {
    let mut logs = String::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            logs += &upgrade_logs(&path);
        } else if path.extension().is_some_and(|extension| extension == "log" || extension == "txt") {
            let text = fs::read_to_string(&path).unwrap_or_else(|error| error.to_string());
            let lines: Vec<&str> = text.trim_end().lines().collect();
            let tail = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            logs += &format!("\n\n{} ends with:\n{tail}", entry.file_name().display());
        }
    }
    logs
}
