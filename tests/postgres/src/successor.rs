//! Moves a server's data to a new cluster, with `pg_upgrade` or a dump. The server must have its client programs.

use std::process::Command;

use anyhow::Result;

use crate::programs::{as_user, find_upgrade, give_to, readable_directory, run};
use crate::{HeldPort, Server, launch};

impl Server {
    /// Stops this server and starts the result of `pg_upgrade`, which has no replication slots. None may be in use.
    ///
    /// The new version is 18 if `make test-needs` could install its `pg_upgrade`, and otherwise this server's.
    pub async fn upgrade(&mut self) -> Result<Server> {
        let client = self.connect().await?;
        // From version 17, pg_upgrade refuses a slot that has not read everything.
        let drop_slots = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
            WHERE current_setting('server_version_num')::int >= 170000";
        client.batch_execute(drop_slots).await?;
        let has_checksums: bool = client.query_one("SELECT current_setting('data_checksums')::bool", &[]).await?.get(0);
        self.stop().await?;

        let (binaries, user) = (find_upgrade().unwrap_or_else(|| self.binaries.clone()), self.user.as_deref());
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
        run(upgrade.arg("-b").arg(&self.binaries).arg("-d").arg(self.data()).arg("-D").arg(&data))?;
        let process = launch(&binaries, user, &data, number, &self.settings).await?;
        Ok(Server { binaries, user: self.user.clone(), folder, port, settings: self.settings.clone(), process })
    }

    /// Starts a new cluster of the same version with a dump of the database `postgres`.
    pub async fn restore_dump(&self) -> Result<Server> {
        let settings = Vec::from_iter(self.settings.iter().map(String::as_str));
        let copy = Self::create(self.binaries.clone(), &settings).await?;
        let dump = copy.folder.path().join("dump");
        run(Command::new(self.binaries.join("pg_dump"))
            .args(["-Fc", "--no-sync", "-d", &self.url(), "-f"])
            .arg(&dump))?;
        run(Command::new(self.binaries.join("pg_restore")).args(["--exit-on-error", "-d", &copy.url()]).arg(&dump))?;
        Ok(copy)
    }
}
