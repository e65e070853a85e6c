//! A control group that limits memory, including the page cache. Creating one needs root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::process::field;

/// The time that killed processes get to leave the group.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A memory cgroup without swap. It is removed when dropped, so drop its processes first.
#[derive(Debug)]
pub struct Cgroup {
    path: PathBuf,
    is_v2: bool,
}

impl Cgroup {
    /// Creates the group `name-PID`, in the cgroup version that has the memory controller.
    pub fn create(name: &str, memory_bytes: u64) -> Result<Self> {
        let (parent, is_v2) = Self::parent(Path::new("/sys/fs/cgroup"))?;
        let path = parent.join(format!("{name}-{}", std::process::id()));
        fs::create_dir(&path).with_context(|| format!("cannot create {}; this needs root", path.display()))?;
        let group = Self { path, is_v2 };
        let write = |name: &str, value: u64| fs::write(group.path.join(name), value.to_string());
        let limit = if is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        write(limit, memory_bytes).with_context(|| format!("cannot write {limit}"))?;
        for (name, value) in
            [("memory.swap.max", 0), ("memory.swappiness", 0), ("memory.memsw.limit_in_bytes", memory_bytes)]
        {
            // Each file exists in only one version, and only if the kernel has swap.
            let _ = write(name, value);
        }
        Ok(group)
    }

    /// Returns the directory under `mount` in which memory groups are created, and whether it is cgroup v2.
    pub fn parent(mount: &Path) -> Result<(PathBuf, bool)> {
        let has_memory = |path: &Path| {
            fs::read_to_string(path).unwrap_or_default().split_whitespace().any(|controller| controller == "memory")
        };
        for root in [mount.to_owned(), mount.join("unified")] {
            if has_memory(&root.join("cgroup.controllers")) {
                let control = root.join("cgroup.subtree_control");
                if !has_memory(&control) {
                    fs::write(&control, "+memory").with_context(|| format!("cannot write {}", control.display()))?;
                }
                return Ok((root, true));
            }
        }
        ensure!(mount.join("memory/memory.limit_in_bytes").is_file(), "no memory controller at {}", mount.display());
        Ok((mount.join("memory"), false))
    }

    /// Returns the group's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns `cgroup v1` or `cgroup v2`.
    pub fn version(&self) -> &'static str {
        if self.is_v2 { "cgroup v2" } else { "cgroup v1" }
    }

    /// Returns a command that joins the group and then becomes `command`, with its variables and directory.
    pub fn wrap(&self, command: &Command) -> Command {
        let mut wrapped = Command::new("/bin/sh");
        wrapped.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(self.path.join("cgroup.procs"));
        wrapped.arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => wrapped.env(name, value),
                None => wrapped.env_remove(name),
            };
        }
        if let Some(directory) = command.get_current_dir() {
            wrapped.current_dir(directory);
        }
        wrapped
    }

    /// Returns the group's peak memory, if the kernel reports it.
    pub fn peak_bytes(&self) -> Option<u64> {
        let name = if self.is_v2 { "memory.peak" } else { "memory.max_usage_in_bytes" };
        fs::read_to_string(self.path.join(name)).ok()?.trim().parse().ok()
    }

    /// Returns the number of processes that the kernel has killed for lack of memory.
    pub fn out_of_memory_kills(&self) -> Result<u64> {
        let name = if self.is_v2 { "memory.events" } else { "memory.oom_control" };
        field(&fs::read_to_string(self.path.join(name))?, "oom_kill ")
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        while fs::remove_dir(&self.path).is_err() && self.path.exists() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

#[cfg(test)]
mod tests;
