//! The process' limit of open files: a socket a client and a file a written partition.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Share of the descriptors that open segment files may take; the others are for sockets.
const FILES_SHARE: u64 = 2;
/// Most segment files that are kept open: each costs memory, and opening one again takes microseconds.
const FILES_MAX: u64 = 4096;
/// Descriptors below which a warning is due: a thousand clients and as many files are nothing unusual.
const CONNECTIONS_USUAL: u64 = 2048;
/// The soft limit to ask for where there is no hard limit.
const OPEN_MAX: u64 = 10_240;
/// Fewest, however low the limit is.
const FILES_MIN: u64 = 16;

/// Has the kernel make room for a broker's descriptors at once, for 64 KiB. To be called before a second thread is started:
/// from then on each doubling of that table stops whoever opens a file or accepts a client for a grace period of RCU.
/// Where it fails the table grows as usual.
pub fn reserve_descriptors() {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let last = limit.maximum.unwrap_or(u64::MAX).min(FILES_MAX * FILES_SHARE).saturating_sub(1);
    drop(rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last as i32));
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Raises the soft limit to the hard one, and says so when that fails or does not suffice; answers how many segment files to keep open.
pub(crate) fn raise_limit() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    let before = limit.current;
    if limit.current != limit.maximum {
        // macOS reports no hard limit, and refuses a soft limit above its OPEN_MAX.
        limit.current = limit.maximum.or(before.max(Some(OPEN_MAX)));
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            limit.current = before;
            tracing::warn!(%error, limit = before, "cannot raise the open file limit (ulimit -n), which may be too low for many clients");
        }
    }
    if let Some(limit) = limit.current.filter(|limit| *limit < CONNECTIONS_USUAL) {
        tracing::warn!(
            limit,
            "the open file limit is low, and each connection uses one file descriptor. Raise the hard limit (ulimit -Hn, LimitNOFILE= in systemd, --ulimit nofile= for a container)"
        );
    }
    let files = limit.current.map_or(FILES_MAX, |limit| limit / FILES_SHARE).clamp(FILES_MIN, FILES_MAX);
    usize::try_from(files).unwrap_or(usize::MAX)
}
