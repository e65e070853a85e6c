//! The connection that calls the slot functions, with the login that may replicate.
//!
//! Invariant: its statements name only the system catalogue, and run with a fixed search path. That login can read every
//! change on the server, so it must never run a function that the owner of a database has defined.

use tokio::time::timeout;
use tokio_postgres::SimpleQueryRow;

use super::{CATALOG_PATH, Control, ControlError, ask};
use crate::postgres::quoting::literal;

/// A session of the replication login, on the server of a [`Control`].
pub(crate) enum SlotControl<'a> {
    /// One login serves both purposes.
    Shared(&'a Control),
    Own(Box<Control>),
}

impl Control {
    /// Connects with the login of `postgres.replication.url`, or else uses this connection.
    pub(crate) async fn slots(&self) -> Result<SlotControl<'_>, ControlError> {
        if self.url.replication_user().is_none() {
            return Ok(SlotControl::Shared(self));
        }
        let url = self.url.for_replication();
        match timeout(url.connect_timeout(), Box::pin(Control::log_in(&url))).await {
            Ok(opened) => Ok(SlotControl::Own(Box::new(opened?.0))),
            Err(elapsed) => Err(ControlError::Unreachable { url: url.to_string(), source: elapsed.into() }),
        }
    }
}

impl SlotControl<'_> {
    /// Runs statements in one transaction, and returns their rows, which must be few.
    pub(crate) async fn query(&self, statements: &str) -> Result<Vec<SimpleQueryRow>, ControlError> {
        let control = match self {
            Self::Shared(control) => control,
            Self::Own(control) => &**control,
        };
        let settings = format!("SET LOCAL search_path = {CATALOG_PATH}; SET LOCAL row_security = off;");
        ask(control.client(), &format!("{settings} {statements}")).await
    }

    /// The first value that the statements return.
    pub(crate) async fn value(&self, statements: &str) -> Result<Option<String>, ControlError> {
        Ok(self.query(statements).await?.first().and_then(|row| row.get(0)).map(str::to_owned))
    }

    /// Drops a slot if it exists. PostgreSQL refuses that for a slot that is in use.
    pub(crate) async fn drop_slot(&self, name: &str) -> Result<(), ControlError> {
        let slot = format!("pg_replication_slots WHERE slot_name = {}", literal(name));
        self.query(&format!("SELECT pg_drop_replication_slot(slot_name) FROM {slot}")).await.map(drop)
    }
}
