//! Streaming standbys, promotion and switchover.
//!
//! The base backup uses the low-level backup API, because fetched builds have no `pg_basebackup`.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio_postgres::Client;

use crate::programs::{give_to, readable_directory};
use crate::{HeldPort, START_TIMEOUT, Server, launch};

impl Server {
    /// Starts a standby of this server and waits until it streams.
    ///
    /// `name` is the standby's `application_name` and the name of its physical slot on this server, so it can be used in
    /// `synchronous_standby_names` and `synchronized_standby_slots`. The standby has this server's settings,
    /// `hot_standby_feedback=on` and then `settings`. Add `sync_replication_slots=on` to synchronize failover slots.
    pub async fn standby(&self, name: &str, settings: &[&str]) -> Result<Server> {
        let client = self.connect().await?;
        reserve_wal(&client, name).await?;
        let folder = readable_directory("pillion-test-postgres-")?;
        let data = folder.path().join("data");
        base_backup(&client, &self.data(), &data).await?;
        fs::write(data.join("standby.signal"), "")?;
        give_to(self.user.as_deref(), &data)?;
        let settings = standby_settings(&self.settings, self, name, settings);
        let port = HeldPort::any()?;
        let process = launch(&self.binaries, self.user.as_deref(), &data, port.address().port(), &settings).await?;
        let standby =
            Server { binaries: self.binaries.clone(), user: self.user.clone(), folder, port, settings, process };
        standby.wait_until_streaming(&client, name).await?;
        Ok(standby)
    }

    /// Promotes this standby and waits until it accepts writes.
    pub async fn promote(&self) -> Result<()> {
        let client = self.connect().await?;
        // A call that waits would hold a snapshot, which can block the replay of the remaining WAL.
        client.batch_execute("SELECT pg_promote(wait => false)").await?;
        let promoted = wait_until(&client, "SELECT pg_is_in_recovery()::text = $1", "false").await;
        promoted.with_context(|| format!("the standby was not promoted in time:\n{}", self.log()))
    }

    /// Restarts this former primary as a standby of `primary`, and waits until it streams.
    ///
    /// It must have been stopped by [`Server::stop`] while `primary` was its streaming standby, so that their histories
    /// have not diverged. Its replication slots are removed. `name` and `settings` are as in [`Server::standby`].
    pub async fn follow(&mut self, primary: &Server, name: &str, settings: &[&str]) -> Result<()> {
        ensure!(self.process.try_wait()?.is_some(), "stop the old primary before it follows the new one");
        for slot in fs::read_dir(self.data().join("pg_replslot"))? {
            fs::remove_dir_all(slot?.path())?;
        }
        self.follow_with_slots(primary, name, settings).await
    }

    /// As [`Server::follow`], but keeps the replication slots.
    pub async fn follow_with_slots(&mut self, primary: &Server, name: &str, settings: &[&str]) -> Result<()> {
        let client = primary.connect().await?;
        reserve_wal(&client, name).await?;
        let signal = self.data().join("standby.signal");
        fs::write(&signal, "")?;
        give_to(self.user.as_deref(), &signal)?;
        self.settings = standby_settings(&self.settings, primary, name, settings);
        self.restart().await?;
        self.wait_until_streaming(&client, name).await
    }

    /// Waits until this standby has replayed all WAL that `primary` has flushed so far.
    pub async fn catch_up_with(&self, primary: &Server) -> Result<()> {
        let flushed = "SELECT pg_current_wal_flush_lsn()::text";
        let flushed: String = primary.connect().await?.query_one(flushed, &[]).await?.get(0);
        let replayed = "SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn";
        let caught_up = wait_until(&self.connect().await?, replayed, &flushed).await;
        caught_up.with_context(|| format!("the standby did not replay up to {flushed}:\n{}", self.log()))
    }

    async fn wait_until_streaming(&self, primary: &Client, name: &str) -> Result<()> {
        let streaming =
            "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = $1 AND state = 'streaming')";
        wait_until(primary, streaming, name)
            .await
            .with_context(|| format!("the standby does not stream:\n{}", self.log()))
    }
}

async fn wait_until(client: &Client, condition: &str, parameter: &str) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    while !client.query_one(condition, &[&parameter]).await?.try_get::<_, bool>(0)? {
        ensure!(Instant::now() < deadline, "timed out after {START_TIMEOUT:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// Creates the standby's physical slot unless it exists.
async fn reserve_wal(primary: &Client, slot: &str) -> Result<()> {
    let create = "SELECT pg_create_physical_replication_slot($1, true)
        WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)";
    primary.execute(create, &[&slot]).await?;
    Ok(())
}

/// One value per setting; a later one replaces an earlier one.
fn standby_settings(inherited: &[String], primary: &Server, name: &str, own: &[&str]) -> Vec<String> {
    let port = primary.port();
    let streaming = [
        format!("primary_conninfo=host=127.0.0.1 port={port} user=postgres dbname=postgres application_name={name}"),
        format!("primary_slot_name={name}"),
        "hot_standby_feedback=on".to_owned(),
        "wal_retrieve_retry_interval=100ms".to_owned(),
        // After a promotion, the old primary needs the WAL from the point where the timelines fork.
        "wal_keep_size=64MB".to_owned(),
    ];
    let mut settings: Vec<String> = Vec::new();
    for setting in inherited.iter().chain(&streaming).map(String::as_str).chain(own.iter().copied()) {
        settings.retain(|earlier| earlier.split('=').next() != setting.split('=').next());
        settings.push(setting.to_owned());
    }
    settings
}

async fn base_backup(primary: &Client, from: &Path, to: &Path) -> Result<()> {
    let version: i32 = primary.query_one("SELECT current_setting('server_version_num')::int", &[]).await?.get(0);
    let (start, stop) = if version >= 150_000 {
        ("SELECT pg_backup_start('standby', true)", "SELECT labelfile FROM pg_backup_stop(false)")
    } else {
        ("SELECT pg_start_backup('standby', true, false)", "SELECT labelfile FROM pg_stop_backup(false, false)")
    };
    primary.batch_execute(start).await?;
    copy_directory(from, to)?;
    let label: String = primary.query_one(stop, &[]).await?.get(0);
    Ok(fs::write(to.join("backup_label"), label)?)
}

/// Copies a directory of a running server without its slots and WAL segments, which the standby streams.
fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(to)?;
    if from.ends_with("pg_replslot") {
        return Ok(());
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let is_segment = from.ends_with("pg_wal") && source.extension().is_none_or(|extension| extension != "history");
        let copied = if source.is_dir() {
            copy_directory(&source, &target)
        } else if is_segment || source.ends_with("postmaster.pid") {
            Ok(())
        } else {
            fs::copy(&source, &target).map(drop)
        };
        // The server may remove a file during the backup; WAL replay accounts for that.
        copied.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}
