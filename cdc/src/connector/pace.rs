//! How often the connector's thread looks at its sockets while it is far behind.
//!
//! The walsender sends every message by itself (one `send` each), and a reader that sleeps in `epoll_wait` is woken for
//! each few of them: the waking costs both sides more than the row does. So a thread that is known to be far behind
//! sleeps for a moment before it waits for its sockets, and finds many rows there at once. On an idle or a slow stream
//! nothing is delayed.
//!
//! Invariant: thread-local, for a thread whose event loop serves one connector and nothing else ([`super::thread`]);
//! on any other, [`set_behind`] has no effect, since nothing calls [`draw_breath`] there.

use std::cell::Cell;
use std::time::Duration;

/// Bytes of the server's log not yet received, from which on the connector is far behind: a thousand rows or so, which
/// take longer to come than a breath.
pub(super) const FAR_BEHIND_BYTES: u64 = 1 << 20;
/// Some hundred rows of the walsender's, which a TCP connection's buffers hold.
const BREATH: Duration = Duration::from_millis(4);
/// A Unix socket's buffer does not grow, and is full with some hundred messages however small.
const SHORT_BREATH: Duration = Duration::from_millis(1);

thread_local! {
    static IS_BEHIND: Cell<bool> = const { Cell::new(false) };
}

/// Notes for this thread whether its connector is far behind.
pub(super) fn set_behind(is_behind: bool) {
    IS_BEHIND.set(is_behind);
}

/// Called by the event loop before it waits for its sockets.
pub(super) fn draw_breath(is_unix_socket: bool) {
    if IS_BEHIND.get() {
        std::thread::sleep(if is_unix_socket { SHORT_BREATH } else { BREATH });
    }
}
