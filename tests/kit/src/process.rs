//! The CPU time, memory and threads of a process, from `/proc`.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};

/// The unit of the times in `/proc/PID/stat`: `USER_HZ` is 100 on every Linux.
const TICK: Duration = Duration::from_millis(10);

/// A process to measure.
#[derive(Debug, Clone, Copy)]
pub struct Process(u32);

impl Process {
    /// The process with this id.
    pub fn new(id: u32) -> Self {
        Self(id)
    }

    /// The calling process.
    pub fn own() -> Self {
        Self(std::process::id())
    }

    /// Returns its id.
    pub fn id(self) -> u32 {
        self.0
    }

    /// Returns its user and system time, without its children.
    ///
    /// The threads' clocks count nanoseconds but omit threads that have ended. The process's clock includes those, in
    /// ticks. The larger of the two is the better value.
    pub fn cpu_time(self) -> Result<Duration> {
        let of_threads =
            Duration::from_nanos(self.of_threads("schedstat").filter_map(|text| field(&text, "").ok()).sum());
        Ok(self.ticks(2)?.max(of_threads))
    }

    /// Returns its user and system time with that of its children, including those that have ended.
    pub fn cpu_time_with_children(self) -> Result<Duration> {
        // If a child ends meanwhile, its parent has its time.
        Ok(self.ticks(4)? + self.children().into_iter().filter_map(|child| child.ticks(4).ok()).sum::<Duration>())
    }

    /// Returns the children of all its threads.
    pub fn children(self) -> Vec<Self> {
        let ids: String = self.of_threads("children").collect();
        ids.split_whitespace().filter_map(|id| id.parse().ok()).map(Self).collect()
    }

    /// Returns whether SIGSTOP has reached all its threads. Sending the signal does not wait for that.
    pub fn is_stopped(self) -> bool {
        self.of_threads("status").all(|status| status.contains("\nState:\tT"))
    }

    /// Returns its resident memory. The roll-up is exact, whereas the counters in `status` lag.
    pub fn resident_bytes(self) -> Result<u64> {
        self.bytes("smaps_rollup", "Rss:").or_else(|_| self.bytes("status", "VmRSS:"))
    }

    /// Returns its anonymous memory, which excludes the pages of its binary and of other files.
    pub fn own_bytes(self) -> Result<u64> {
        self.bytes("smaps_rollup", "Anonymous:").or_else(|_| self.approximate_own_bytes())
    }

    /// Like [`Process::own_bytes`], from counters that may lag. Sampling it does not slow the process down.
    pub fn approximate_own_bytes(self) -> Result<u64> {
        self.bytes("status", "RssAnon:")
    }

    /// Returns its peak resident memory since its start or the last [`Process::reset_peak`].
    pub fn peak_resident_bytes(self) -> Result<u64> {
        self.bytes("status", "VmHWM:")
    }

    /// Resets the peak resident memory, if the kernel allows it.
    pub fn reset_peak(self) {
        let _ = fs::write(format!("/proc/{}/clear_refs", self.0), "5");
    }

    /// Returns the number of its threads.
    pub fn threads(self) -> Result<u64> {
        field(&self.read("status")?, "Threads:")
    }

    /// Returns a file of its directory in `/proc`.
    pub fn read(self, name: &str) -> Result<String> {
        let path = format!("/proc/{}/{name}", self.0);
        fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
    }

    /// Reads this file of each thread, and skips threads that end meanwhile.
    fn of_threads(self, name: &str) -> impl Iterator<Item = String> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0)).into_iter().flatten().flatten();
        threads.filter_map(move |thread| fs::read_to_string(thread.path().join(name)).ok())
    }

    fn bytes(self, file: &str, name: &str) -> Result<u64> {
        kilobytes(&self.read(file)?, name)
    }

    fn ticks(self, fields: usize) -> Result<Duration> {
        Ok(TICK * cpu_ticks(&self.read("stat")?, fields).context("the kernel does not report CPU time")?)
    }
}

/// Sums the first `fields` of utime, stime, cutime and cstime. The process's name may contain spaces and parentheses.
fn cpu_ticks(stat: &str, fields: usize) -> Option<u32> {
    stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(fields).map(|ticks| ticks.parse::<u32>().ok()).sum()
}

fn kilobytes(text: &str, name: &str) -> Result<u64> {
    Ok(field(text, name)? * 1024)
}

/// Returns the number that follows `name` at the start of a line.
pub(crate) fn field(text: &str, name: &str) -> Result<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
    value.with_context(|| format!("the kernel does not report {name}"))
}

#[cfg(test)]
mod tests;
