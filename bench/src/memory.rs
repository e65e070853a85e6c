//! The peak memory of processes during a load.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::figures::Figures;
use crate::process::Process;

/// The kernel keeps no peak of private memory, so it is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `load`, and adds `NAME_private_mb` and `NAME_peak_mb`, the resident set, of each process to its figures.
pub(crate) fn with_peaks(processes: &[(&str, Process)], load: impl FnOnce() -> Result<Figures>) -> Result<Figures> {
    processes.iter().for_each(|(_, process)| process.reset_peak());
    let (running, ended) = mpsc::channel::<()>();
    let sample = move || -> Result<Vec<u64>> {
        let mut peaks = vec![0; processes.len()];
        loop {
            let is_last = ended.recv_timeout(SAMPLE_INTERVAL) != Err(RecvTimeoutError::Timeout);
            for ((_, process), peak) in processes.iter().zip(&mut peaks) {
                *peak = process.approximate_own_bytes()?.max(*peak);
            }
            if is_last {
                return Ok(peaks);
            }
        }
    };
    thread::scope(|scope| {
        let sampler = scope.spawn(sample);
        let figures = load();
        drop(running);
        let mut figures = figures?;
        let peaks = sampler.join().map_err(|_| anyhow!("the memory sampler panicked"))??;
        for ((name, process), private_bytes) in processes.iter().zip(peaks) {
            figures.add(format!("{name}_private_mb"), private_bytes as f64 / 1e6);
            figures.add(format!("{name}_peak_mb"), process.peak_resident_bytes()? as f64 / 1e6);
        }
        Ok(figures)
    })
}
