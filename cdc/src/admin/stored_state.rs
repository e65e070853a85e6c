//! The state of a table connector's snapshots, as its last progress record has it.

use pillion_trace_context::causes;

use crate::capture::snapshot::{State, scan_index};
use crate::catalog::CapturedTable;
use crate::config::ConnectorConfig;
use crate::postgres::{Control, TableName};
use crate::progress::{Progress, SourceName};
use crate::publish::inspection;
use crate::source::polling::identity;
use crate::status::Staleness;

pub(super) struct StoredState {
    pub(super) source: SourceName,
    /// Empty without a progress record.
    state: State,
}

impl StoredState {
    /// Also gives `config` what the connector remembers of its columns, so that both build the same records.
    pub(super) async fn read(control: &Control, config: &ConnectorConfig) -> Result<StoredState, String> {
        let source = identity::source_name(control, config).await.map_err(|error| causes::text(&error))??;
        let progress = inspection::progress(config, &source).await?;
        let state = progress.as_ref().and_then(Progress::table_state).and_then(State::decode).unwrap_or_default();
        config.capture.restore_selected_columns(state.selected_columns());
        Ok(StoredState { source, state })
    }

    /// Whether the connector is working on a snapshot or a resynchronization of the table, or will be.
    pub(super) fn is_busy(&self, table: &CapturedTable) -> bool {
        self.state.is_busy(table.details.oid) && scan_index(table).is_some()
    }

    pub(super) fn stale<'a>(
        &'a self,
        config: &'a ConnectorConfig,
        tables: &'a [CapturedTable],
    ) -> impl Iterator<Item = (&'a TableName, Staleness)> {
        tables.iter().filter_map(|table| {
            let stale = self.state.stale().get(&table.details.oid)?;
            Some((&table.name, stale.describe(&table.name, scan_index(table).is_some(), &config.capture.snapshot)))
        })
    }
}
