//! Gives pillion's own tables their constraints and their trigger when a connector starts.
//!
//! Both need a lock that any open transaction on the table withholds, such as that of a dump. The connector works without
//! them, so it does not wait, and tries again while it runs.

use std::convert::Infallible;
use std::time::Duration;

use super::step::is_lock_conflict;
use super::{constraints, original_xmin, setup_advice};
use crate::handle::Connector;
use crate::postgres::{Control, ControlError};

/// The delay before another attempt. It grows, because the service's writes queue up while an attempt waits for its lock.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(120);

/// Makes one attempt. If a table is locked, [`retry`] makes the next one.
pub(crate) async fn install(control: &Control, connector: &Connector) {
    if connector.capture.is_enabled() || !control.is_writable() {
        return;
    }
    let report = |what: &str, outcome: Result<(), ControlError>| match outcome {
        Ok(()) => {}
        Err(error) if is_lock_conflict(&error) => {
            tracing::info!("{what} cannot be installed until another transaction ends, and will be tried again");
            connector.safeguards_blocked.notify_one();
        }
        Err(error) => {
            tracing::warn!(reason = error.safe_message(), "{what} could not be installed. {}", setup_advice(connector));
        }
    };
    for table in constraints::own_tables(connector, &connector.tables) {
        report(&format!("the limits on events in {table}"), constraints::update(control, connector, table).await);
    }
    for table in connector.tables.iter().filter(|table| !table.is_pattern()) {
        report(&format!("the trigger for updated rows of {table}"), original_xmin::install(control, table).await);
    }
}

/// Repeats each attempt that a lock has blocked, for as long as the connector runs.
pub(crate) async fn retry(connector: &Connector) -> Infallible {
    let mut delay = RETRY_DELAY_MIN;
    loop {
        connector.safeguards_blocked.notified().await;
        tokio::time::sleep(delay).await;
        delay = RETRY_DELAY_MAX.min(delay * 2);
        match Control::connect(&connector.postgres).await {
            Ok(control) => install(&control, connector).await,
            // The connector reports a server that is away.
            Err(_) => connector.safeguards_blocked.notify_one(),
        }
    }
}
