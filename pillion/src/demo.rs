//! `pillion demo`: the outbox from end to end, with nothing mocked. It checks its own outcome, so scripts can run it too.
//!
//! ```text
//! PostgreSQL → broker, connectors → the example shop, or the built-in flow → orders → events → check
//! ```
//! Everything is stopped in reverse order, also after a failure.

mod built_in;
mod detour;
mod event;
mod fault;
mod faults;
mod http;
mod saga_check;
mod services;
mod setting_up;
mod show;
mod started;
mod trace_tree;

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use pillion_trace_context::telemetry::TelemetrySettings;

use built_in::BuiltInFlow;
pub(crate) use fault::Fault;
use services::Programs;

use crate::embedded_postgres::EmbeddedPostgresOptions;
use crate::signals;
pub(crate) use crate::trace_view::{TraceAddress, TraceView};

/// Installs `shop` into Cargo's binary directory, where `cargo install` also puts pillion.
const INSTALL_SHOP: &str = "cargo install --locked --path examples/saga";

/// The demo's flags, and its trace receiver.
#[derive(Debug)]
pub(crate) struct DemoOptions {
    /// Exit after the orders.
    pub(crate) once: bool,
    /// The failure to inject into the shop.
    pub(crate) fault: Option<Fault>,
    /// The data directory; `None` for a temporary one.
    pub(crate) data_directory: Option<PathBuf>,
    /// `host:port` of the broker.
    pub(crate) listen: String,
    /// The trace receiver; `None` if traces are disabled or exported elsewhere.
    pub(crate) traces: Option<TraceAddress>,
    /// The traces that the console shows.
    pub(crate) trace_store: Option<pillion_console::TraceStore>,
    /// The PostgreSQL to start.
    pub(crate) postgres: EmbeddedPostgresOptions,
}

/// The application that the demo runs. It may own span exporters, so create and drop it outside the event loop.
pub(crate) struct Scenario(Application);

enum Application {
    Shop(Programs),
    BuiltIn(Box<BuiltInFlow>),
}

impl Scenario {
    /// Chooses the shop if its binary is in `directory` (by default that of this binary), or else the built-in flow.
    ///
    /// # Errors
    /// If the shop is missing although `directory` or `fault` asks for it.
    pub(crate) fn choose(
        directory: Option<PathBuf>,
        fault: Option<Fault>,
        telemetry: &TelemetrySettings,
    ) -> Result<Self> {
        let needs_shop = directory.is_some() || fault.is_some();
        let directory = match directory {
            Some(directory) => directory,
            None => {
                let own = std::env::current_exe().context("cannot locate this binary. Use --services-dir")?;
                own.parent().context("this binary has no parent directory")?.to_owned()
            }
        };
        match Programs::find(&directory) {
            Some(programs) => Ok(Self(Application::Shop(programs))),
            None if needs_shop => bail!(
                "the `shop` binary is not in {}, and --fault and --services-dir need it. In a clone of pillion's \
                 repository, run `{INSTALL_SHOP}`, then pass its directory with --services-dir if it is not pillion's",
                directory.display()
            ),
            None => Ok(Self(Application::BuiltIn(Box::new(BuiltInFlow::new(telemetry)?)))),
        }
    }
}

/// Runs the demo until a signal arrives or, with `once`, until its orders are checked.
///
/// # Errors
/// If a component fails, or an event is missing, repeated or out of order.
pub(crate) async fn run(scenario: &Scenario, options: &DemoOptions) -> Result<()> {
    let stop = signals::stop_on_signal()?;
    let mut started = started::Started::default();
    let outcome = tokio::select! {
        () = stop.cancelled() => Ok(()),
        shown = async {
            match &scenario.0 {
                Application::Shop(programs) => {
                    let stage = setting_up::set_up(&mut started, options, programs).await?;
                    show::show(&mut started, stage).await
                }
                Application::BuiltIn(flow) => flow.run(&mut started, options).await,
            }
        } => shown,
    };
    if stop.is_cancelled() {
        println!("\nStopping the demo. Waiting for its services, the connectors and PostgreSQL.");
    }
    // Stopping removes the temporary logs, so quote them first.
    let outcome = outcome.map_err(|error| started.explain(&error, options.fault));
    outcome.and(started.stop().await)
}
