//! Draining backlogs whose rows carry traces: the connector's part of `make bench-tracing`.

use std::path::PathBuf;

use anyhow::Result;

use super::Delivery;
use super::backlog::{self, Shape};
use super::database::Database;
use super::drain;
use super::relay::Ways;
use crate::figures::Figures;
use crate::server::Program;
use crate::suite::results::Side;
use crate::tracing::Telemetry;

/// A Postgres of its own and how our programs are started.
pub(crate) struct TracedDrains {
    database: Database,
    ways: Ways,
}

impl TracedDrains {
    /// Rows a transaction, for which there is a load each.
    pub(crate) const TRANSACTIONS: [u64; 2] = [1, 100];

    /// Starts Postgres; `pillion` is our binary, whose data goes below `directory`.
    ///
    /// # Errors
    /// When there is no Postgres, or it does not start.
    pub(crate) fn start(directory: PathBuf, pillion: Program) -> Result<Self> {
        let ways = Ways::new(directory, pillion, None, None, Delivery::ExactlyOnce)?;
        Ok(Self { database: Database::start()?, ways })
    }

    /// Writes a backlog in transactions of so many rows, of which one row in `sampled_every` is sampled. `measure` drains it
    /// as often as it likes, each time by a connector and a broker that trace as it says.
    ///
    /// # Errors
    /// When something ends, or records stop coming.
    pub(crate) fn with_backlog(
        &mut self,
        (rows, each): (u64, u64),
        sampled_every: u64,
        measure: impl FnOnce(&mut dyn FnMut(Telemetry) -> Result<Figures>) -> Result<()>,
    ) -> Result<()> {
        let shape = if each == 1 { Shape::Single } else { Shape::Hundred };
        let backlog = backlog::write_traced(&self.database, shape, rows, Some(sampled_every))?;
        measure(&mut |telemetry| {
            self.ways.trace(telemetry);
            drain::to_consumer(&self.database, &self.ways, Side::Pillion, &backlog)
        })?;
        backlog.remove(&self.database)
    }
}
