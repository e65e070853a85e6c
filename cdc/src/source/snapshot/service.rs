//! Prepares the session of an outbox that the service's migrations create, before or after the connector starts.
//!
//! With a publication for all tables, the slot is created at once, with a snapshot of the tables that exist at its position.
//! It then receives even the rows that a later table's transactions delete again. With any other publication, slot and
//! snapshot wait for the table.

use crate::catalog::Catalog;
use crate::config::{ConnectorConfig, Delivery, SnapshotMode};
use crate::postgres::quoting::array;
use crate::postgres::{Control, ControlError};
use crate::preflight;
use crate::publish::inspection;
use crate::setup::{self, outbox, publication};
use crate::source::polling::identity;
use crate::source::replication::{PostgresSource, is_standby, recreated};
use crate::source::{ReplicationError, of_control};

#[derive(Default)]
pub(super) struct ServiceOutbox {
    /// The rows of a table that is newer than the connector are published whatever `snapshot` says.
    was_absent: bool,
    pub(super) is_retry: bool,
}

impl ServiceOutbox {
    /// Whether an awaited table may have lost rows before the snapshot that was just taken.
    pub(super) async fn has_deleted_rows(&self, config: &ConnectorConfig) -> Result<bool, ControlError> {
        if !self.was_absent {
            return Ok(false);
        }
        let control = Control::connect(&config.postgres).await?;
        for table in Catalog::of(control.client(), &config.tables, &config.publication).await?.tables {
            if recreated::has_deleted_rows(control.client(), &table).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Creates what Debezium would create. Returns whether the slot has to be created with a snapshot.
    pub(super) async fn prepare(&mut self, source: &PostgresSource) -> Result<bool, ReplicationError> {
        let connector = &*source.connector;
        let control = match Control::connect(&connector.postgres).await {
            Err(error) if error.is_missing_database() && !connector.takes_slot_over() => {
                self.was_absent = true;
                return Err(ReplicationError::Lost(error.into()));
            }
            connected => connected.map_err(of_control)?,
        };
        if is_standby(&control).await.map_err(of_control)?
            || !preflight::server(&control).await.map_err(of_control)?.is_empty()
        {
            return Ok(false);
        }
        setup::disable_two_phase(&control, &connector.slot).await.map_err(of_control)?;
        let has_slot = preflight::slot_state(&control, &connector.slot).await.map_err(of_control)?.is_some();
        // Without stored progress, a lost slot cannot be told from a first start.
        if !has_slot && (connector.auto_init || connector.delivery == Delivery::AtLeastOnce) {
            return Ok(false);
        }
        if !has_slot && connector.takes_slot_over() {
            return Err(ReplicationError::Halted(format!(
                "replication slot {} does not exist, so it cannot be taken over. Correct slot.name. For a new slot, start without adopt.slot and slot.start.lsn, or add --auto-init",
                connector.slot
            )));
        }
        let catalog =
            Catalog::of(control.client(), &connector.tables, &connector.publication).await.map_err(of_control)?;
        self.was_absent =
            !has_slot && (self.was_absent || is_awaited(&control, connector, &catalog).await.map_err(of_control)?);
        if connector.takes_slot_over()
            && connector.status.snapshot().sessions == 0
            && let Some(refusal) =
                publication::refusal(control.client(), connector, &catalog).await.map_err(of_control)?
        {
            return Err(ReplicationError::Halted(refusal));
        }
        if has_slot && source.publish_recreated(&control, &catalog).await? {
            return Ok(false);
        }
        // A migration may still grant the privilege, or create the publication itself.
        let was_written = outbox::publish(&control, connector, &catalog, has_slot).await.map_err(|error| {
            let (name, reason) = (&connector.publication, error.safe_message());
            let fix = "Have an administrator run the SQL that `pillion outbox init` prints with the same --connector";
            ReplicationError::Lost(format!("publication {name} cannot be set up: {reason}. {fix}").into())
        })?;
        if has_slot && was_written {
            source.note_gap("a new outbox table was written to before it could be added to the publication");
        }
        if has_slot || self.was_absent || connector.source_options.snapshot == SnapshotMode::Initial {
            return Ok(!has_slot);
        }
        source.prepare(false).await?;
        let unreadable =
            |reason| ReplicationError::Lost(format!("the stored progress cannot be read: {reason}").into());
        let name = identity::source_name(&control, connector).await.map_err(of_control)?.map_err(unreadable)?;
        // A new slot would hide the loss of an earlier one.
        match inspection::progress_or_other_system(connector, &name).await.map_err(unreadable)? {
            (Some(progress), _) => Ok(progress.is_read_from_table() && progress.ordinal == 0),
            (None, Some(_)) if !connector.accept_timeline => Ok(false),
            (None, _) => outbox::create_slot(&control, connector).await.map(|()| false).map_err(of_control),
        }
    }
}

/// Whether the tables are absent, or newer than the empty publication with which an earlier process waited for them.
async fn is_awaited(control: &Control, config: &ConnectorConfig, catalog: &Catalog) -> Result<bool, ControlError> {
    let query = "select from pg_publication p where pubname = $1 and not pubupdate and p.oid < all ($2::oid[])
        and not exists (select from pg_publication_tables t where t.pubname = p.pubname)";
    let tables = array(catalog.members().map(|member| member.oid));
    Ok(catalog.tables.is_empty() || control.client().query_opt(query, &[&config.publication, &tables]).await?.is_some())
}
