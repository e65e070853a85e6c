//! Follows a planned switch, after which the former primary keeps running but is read-only.
//!
//! Nothing ends a session on such a server, and it will never have another event. A server whose disk is full is read-only
//! too, and must still be drained. So the session ends only when a new connection reaches a writable server.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio::time::{Instant, timeout};

use crate::postgres::server::IS_READ_ONLY;
use crate::postgres::{Control, ControlError, PostgresUrl, ask};
use crate::status::Status;

/// The reason with which a session ends.
pub(super) const SWITCHED: &str = "the server is read-only, and the address now leads to a writable one";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest wait for the former server's last changes.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(300);

/// Ends the other sessions of pillion's role, such as those of timers and subscriptions, which may still be able to write.
const END_SESSIONS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE usename = session_user AND datname = current_database() AND application_name = current_setting('application_name')
      AND application_name LIKE 'pillion%' AND backend_type = 'client backend' AND pid <> pg_backend_pid()";

/// The state of one session's checks.
#[derive(Debug, Default)]
pub(super) struct SwitchWatch {
    /// The time since which the address has led to a writable server.
    switched_at: Option<Instant>,
}

impl SwitchWatch {
    /// Returns whether the session must end. `url` is the configured address, and `is_drained` means that the session has
    /// published everything that its server has.
    pub(super) async fn check(
        &mut self,
        control: &Control,
        url: &PostgresUrl,
        status: &Status,
        is_drained: bool,
    ) -> Result<bool, ControlError> {
        if ask(control.client(), IS_READ_ONLY).await?.is_empty() {
            self.switched_at = None;
            status.source().set_read_only(None);
            return Ok(false);
        }

        let finding = match timeout(CONNECT_TIMEOUT, Control::connect(url)).await {
            Ok(Ok(other)) if other.is_writable() => {
                // The caller's evidence may precede the server's last writes, unless an earlier check has seen the switch.
                let was_seen = self.switched_at.is_some();
                let switched_at = *self.switched_at.get_or_insert_with(Instant::now);
                if was_seen && is_drained || switched_at.elapsed() >= DRAIN_TIME_MAX {
                    status.source().set_read_only(None);
                    if let Err(error) = ask(control.client(), END_SESSIONS).await {
                        tracing::warn!(reason = causes::text(&error), "other sessions remain on the former primary");
                    }
                    return Ok(true);
                }
                "the connector publishes its last changes before it moves to the new primary".to_owned()
            }
            Ok(Ok(_)) => "its address leads to no writable server".to_owned(),
            Ok(Err(error)) => format!("a new connection fails: {}", causes::text(&error)),
            Err(_) => "a new connection gets no response".to_owned(),
        };
        status.source().set_read_only(Some(format!("{} is read-only, and {finding}", url.location())));
        Ok(false)
    }
}
