//! The code that was needed to start, handed back once that is done.
//!
//! Linux maps 64 KiB of a program around each page that is touched, and keeps it mapped. Most of what an idle broker or
//! connector has in memory is code that ran once: the command line, the configuration, TLS, the recovery. Unmapped, it
//! stays in the page cache and comes back by a fault without I/O where it is needed after all; what idling needs is back
//! within a second.
//!
//! One of two places with `unsafe` code. Invariant: only memory that holds nothing but the bytes of a file is given
//! back, so that a later access reads the same bytes again.

use std::fs;
use std::path::Path;
use std::time::Duration;

#[cfg(test)]
mod tests;

/// When, after the start, code is handed back. The second time is for what waited: another server, a rebalance.
const AFTER_START: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];

/// Libraries that the program is linked to, by the start of their files' names. Others come later, and the loader maps
/// them read-only before it writes into some of their pages.
const LIBRARIES: [&str; 4] = ["libc.so", "libm.so", "libgcc_s.so", "ld-linux"];

/// Mappings of code and constants of the program and of [`LIBRARIES`].
#[derive(Debug, Default, PartialEq, Eq)]
struct LoadedCode {
    /// Page-aligned; bytes.
    ranges: Vec<std::ops::Range<usize>>,
}

/// Hands code back at the times of [`AFTER_START`].
pub(crate) async fn release_after_start() {
    let (mut waited, mut code) = (Duration::ZERO, None);
    for after in AFTER_START {
        tokio::time::sleep(after.saturating_sub(waited)).await;
        waited = after;
        code.get_or_insert_with(LoadedCode::find).release();
    }
}

impl LoadedCode {
    /// What is mapped now; nothing where `/proc` cannot be read.
    fn find() -> LoadedCode {
        let program = fs::read_link("/proc/self/exe").unwrap_or_default();
        fs::read_to_string("/proc/self/smaps").map(|smaps| LoadedCode::of(&smaps, &program)).unwrap_or_default()
    }

    /// Reads proc_pid_smaps(5): a line for each mapping, then lines of its figures. Those that may be written to, that
    /// have pages of their own (relocated constants) or that are of other files are left out.
    fn of(smaps: &str, program: &Path) -> LoadedCode {
        let is_linked = |path: &&str| {
            let name = path.rsplit('/').next().unwrap_or_default();
            Path::new(path) == program || LIBRARIES.iter().any(|library| name.starts_with(library))
        };
        let mut ranges = Vec::new();
        let mut candidate = None;
        for line in smaps.lines() {
            let mut words = line.split_ascii_whitespace();
            match (words.next(), words.next()) {
                (Some("Anonymous:"), Some("0")) => ranges.extend(candidate.take()),
                (Some(figure), _) if figure.ends_with(':') => {}
                (Some(range), Some("r-xp" | "r--p")) => {
                    candidate = words.nth(3).filter(is_linked).and_then(|_| parse(range));
                }
                _ => candidate = None,
            }
        }
        LoadedCode { ranges }
    }

    #[cfg(target_os = "linux")]
    fn release(&self) {
        for range in &self.ranges {
            let start = std::ptr::without_provenance_mut(range.start);
            // SAFETY: the range is a private, read-only mapping of a file that was loaded before `main`, without a page
            // that differs from the file; nothing makes such a mapping writable or unmaps it, so the bytes are the
            // file's, and are read from it again. A refusal leaves all as it was.
            #[allow(unsafe_code)]
            let outcome = unsafe { rustix::mm::madvise(start, range.len(), rustix::mm::Advice::LinuxDontNeed) };
            if let Err(error) = outcome {
                tracing::debug!(%error, "code that was needed to start stays in memory");
            }
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn release(&self) {}
}

/// `5581a000-5581b000`, in hexadecimal.
fn parse(range: &str) -> Option<std::ops::Range<usize>> {
    let (start, end) = range.split_once('-')?;
    let address = |text| usize::from_str_radix(text, 16).ok();
    Some(address(start)?..address(end)?).filter(|range| !range.is_empty())
}
