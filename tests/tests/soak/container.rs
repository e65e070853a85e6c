//! A broker in a memory cgroup of its own, on an ext4 file system of its own.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Cgroup, Pillion, Process, Program, program};
use pillion_test_postgres::HeldPort;
use tempfile::TempDir;

const MEMORY_BYTES: u64 = 64 << 20;
const VOLUME_BYTES: u64 = 256 << 20;

/// The fields are dropped in this order: the process, then what it used.
pub(crate) struct Container {
    broker: Program,
    ports: [(HeldPort, String); 2],
    cgroup: Cgroup,
    volume: Volume,
}

impl Container {
    pub(crate) async fn start() -> Result<Container> {
        let (cgroup, volume) = (Cgroup::create("pillion-soak", MEMORY_BYTES)?, Volume::mount()?);
        let port = || HeldPort::any().map(|port| (port.address().to_string(), port)).map(|(text, port)| (port, text));
        let ports = [port()?, port()?];
        let broker = launch(&cgroup, &volume, &ports[0].1, &ports[1].1).await?;
        Ok(Container { broker, ports, cgroup, volume })
    }

    pub(crate) fn address(&self) -> &str {
        &self.ports[0].1
    }

    pub(crate) fn console(&self) -> &str {
        &self.ports[1].1
    }

    pub(crate) fn log(&self) -> String {
        self.broker.log()
    }

    /// Sends SIGKILL, and returns the process's peak resident bytes, the pages of its binary included.
    pub(crate) async fn kill(&mut self) -> Result<u64> {
        ensure!(!self.broker.has_ended()?, "the broker ended by itself");
        let peak = Process::new(self.broker.process_id().context("it runs")?).peak_resident_bytes()?;
        self.broker.kill().await?;
        Ok(peak)
    }

    pub(crate) async fn restart(&mut self) -> Result<()> {
        self.broker = launch(&self.cgroup, &self.volume, self.address(), self.console()).await?;
        Ok(())
    }

    /// Stops the broker, checks its data directory, and starts it again.
    pub(crate) async fn verify(&mut self) -> Result<()> {
        self.broker.terminate().await?;
        Pillion::new("log verify").arg(self.volume.root().join("data")).succeed().await?;
        self.restart().await
    }

    pub(crate) fn out_of_memory_kills(&self) -> Result<u64> {
        self.cgroup.out_of_memory_kills()
    }

    pub(crate) fn used_bytes(&self) -> Result<u64> {
        let space = rustix::fs::statvfs(self.volume.root())?;
        Ok((space.f_blocks - space.f_bfree) * space.f_frsize)
    }

    /// Takes every free block, as another program on the same volume might.
    pub(crate) async fn fill_volume(&self) -> Result<()> {
        let mut filler = File::options().create(true).append(true).open(self.volume.root().join("filler"))?;
        let filling = tokio::task::spawn_blocking(move || {
            for size in [1 << 20, 1 << 10] {
                let error = std::iter::repeat_with(|| filler.write_all(&vec![0; size])).find_map(Result::err);
                ensure!(error.is_some_and(|error| error.kind() == ErrorKind::StorageFull), "cannot fill the volume");
                filler.sync_all()?;
            }
            Ok(())
        });
        filling.await?
    }

    pub(crate) fn release_volume(&self) -> Result<()> {
        Ok(File::create(self.volume.root().join("filler")).map(drop)?)
    }
}

/// Only intervals differ from the defaults, so that retention, compaction and the end of sessions happen within a round.
async fn launch(cgroup: &Cgroup, volume: &Volume, listen: &str, console: &str) -> Result<Program> {
    let binary = std::env::var_os("PILLION").filter(|path| !path.is_empty());
    let binary = binary.map_or_else(|| program::path("pillion"), |path| Ok(PathBuf::from(path)))?;
    let mut command = tokio::process::Command::from(cgroup.wrap(&Command::new(binary)));
    command.env_clear().kill_on_drop(true);
    command.args(["broker", "--listen", listen, "--data-dir"]).arg(volume.root().join("data"));
    command.arg(format!("--set=ui.listen={console}"));
    command.args(["--set=log.retention.check.interval.ms=1000", "--set=log.cleaner.backoff.ms=1000"]);
    let sessions = [
        "min.session.timeout.ms=8000",
        "session.timeout.ms=8000",
        "min.heartbeat.interval.ms=1000",
        "heartbeat.interval.ms=1000",
    ];
    command.args(sessions.map(|setting| format!("--set=group.share.{setting}")));
    Program::start("pillion broker", command).await
}

struct Volume(TempDir);

impl Volume {
    fn mount() -> Result<Volume> {
        let volume = Volume(tempfile::tempdir()?);
        let image = volume.0.path().join("image");
        File::create(&image)?.set_len(VOLUME_BYTES)?;
        fs::create_dir(volume.root())?;
        // Blocks of 4 KiB as on a larger volume, and none reserved for root, who runs the broker here.
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-b", "4096", "-m", "0"]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(volume.root()))?;
        Ok(volume)
    }

    fn root(&self) -> PathBuf {
        self.0.path().join("mounted")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = run(Command::new("umount").arg("--lazy").arg(self.root()));
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
