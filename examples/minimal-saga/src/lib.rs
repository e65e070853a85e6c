//! The code that both services share. Start reading at `bin/orders.rs`, then `bin/payments.rs`.

pub mod consumer;
pub mod database;
pub mod event;
pub mod telemetry;

use tokio::signal::unix::{SignalKind, signal};

/// Completes when the process receives Ctrl-C or SIGTERM.
pub async fn shutdown_signal() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        result = tokio::signal::ctrl_c() => Ok(result?),
        _ = terminate.recv() => Ok(()),
    }
}
