//! The CPU time that the broker and the load generator use during a load.

use std::time::{Duration, Instant};

use anyhow::Result;
pub(crate) use pillion_test_kit::Process;

/// Processor time of the calling thread.
pub(crate) fn thread_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

/// Time and the broker's and our own processor time, from [`Meter::start`] on.
#[derive(Debug)]
pub(crate) struct Meter {
    server: Option<Process>,
    begun: Instant,
    server_cpu: Duration,
    own_cpu: Duration,
}

/// What was used while a meter ran.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Used {
    /// Time that passed.
    pub(crate) time: Duration,
    /// The broker's processor time, when its process is known.
    pub(crate) server_cpu: Option<Duration>,
    /// The load generator's own.
    pub(crate) own_cpu: Duration,
}

impl Meter {
    /// Starts; `server` is the broker's process.
    pub(crate) fn start(server: Option<Process>) -> Result<Self> {
        let server_cpu = server.map(Process::cpu_time).transpose()?.unwrap_or_default();
        Ok(Self { server, server_cpu, own_cpu: Process::own().cpu_time()?, begun: Instant::now() })
    }

    /// What was used since.
    pub(crate) fn read(&self) -> Result<Used> {
        let time = self.begun.elapsed();
        let server_cpu = self.server.map(Process::cpu_time).transpose()?;
        let own_cpu = Process::own().cpu_time()?.saturating_sub(self.own_cpu);
        Ok(Used { time, server_cpu: server_cpu.map(|cpu| cpu.saturating_sub(self.server_cpu)), own_cpu })
    }
}
