//! A dry run of the connector's start, which neither takes the slot nor fences a running connector.

use pillion_trace_context::causes;

use super::{Finding, Verdict};
use crate::admin::holder::reader;
use crate::catalog::Catalog;
use crate::config::{Autocreate, ConnectorConfig, Delivery, SnapshotMode, SourceMode};
use crate::connector::start::{choices, same_capture, start_lsn, start_position};
use crate::handle::Connector;
use crate::postgres::profile::SLOT_PEEK;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::server::connect;
use crate::postgres::{Client, Control, ControlError, Lsn, ServerIdentity, SlotPosition, TableName};
use crate::preflight::{Check, CheckFailure, captured, creation_note};
use crate::publish::inspection;
use crate::setup::publication;
use crate::source::polling::poller::of_stopped;
use crate::source::polling::{self, Options, identity};
use crate::source::{ReplicationError, of_control, replication, snapshot};

/// How many changes of a slot's backlog doctor searches for the note of the slot's creation.
const PEEKED_CHANGES_MAX: usize = 10_000;

/// Doctor's finding if a connector that started now would refuse to.
pub(super) async fn check(config: &ConnectorConfig) -> Option<Finding> {
    let (verdict, message) = match rehearse(&Connector::new(config.clone())).await.err()? {
        error if error.is_retryable() => {
            (Verdict::Warning, format!("the stored progress was not checked: {}", causes::text(&error)))
        }
        error => (Verdict::Failed, causes::text(&error)),
    };
    Some(Finding { check: Check::Slot, verdict, message })
}

/// Turns the failures that the connector's first start resolves into warnings. [`check`] finds out whether it is the first.
pub(super) fn take_pending(config: &ConnectorConfig, failures: &mut Vec<CheckFailure>) -> Vec<Finding> {
    let is_services =
        config.autocreate().is_some() && config.delivery == Delivery::ExactlyOnce && !config.takes_slot_over();
    let creates_slot = (is_services || config.source_options.snapshot == SnapshotMode::Initial)
        && failures.iter().any(|failure| matches!(failure, CheckFailure::NoSlot { .. }));
    let publishes = matches!(config.autocreate(), Some(Autocreate::AllTables | Autocreate::Filtered));
    let verdict = if creates_slot { Verdict::Warning } else { Verdict::Failed };
    let mut pending = Vec::new();
    failures.retain(|failure| {
        let message = match failure {
            CheckFailure::NoTable { table } if is_services => awaited(table),
            _ if !creates_slot => return true,
            CheckFailure::NoSlot { name } => {
                format!("{name} does not exist; the connector creates it at its first start")
            }
            CheckFailure::NoPublication { name } if publishes => {
                format!("{name} does not exist; the connector creates it if its role may")
            }
            _ => return true,
        };
        pending.push(Finding { check: failure.check(), verdict, message });
        false
    });
    pending
}

/// The reason why the slot cannot be taken over with this publication.
pub(super) async fn takeover_refusal(
    client: &Client,
    config: &ConnectorConfig,
) -> Result<Option<String>, ControlError> {
    let has_debezium_file = config.autocreate().or(config.table_autocreate).is_some();
    if !config.takes_slot_over() && !has_debezium_file {
        return Ok(None);
    }
    let catalog = Catalog::of(client, &config.tables, &config.publication).await?;
    let taking_over = ConnectorConfig { adopt_slot: true, ..config.clone() };
    let Some(refusal) = publication::refusal(client, &taking_over, &catalog).await? else { return Ok(None) };
    // A Debezium file is checked before Debezium stops, when its offset is not known yet.
    Ok((config.takes_slot_over() || !inspection::has_published(config).await).then_some(refusal))
}

pub(super) fn awaited(table: &TableName) -> String {
    format!(
        "{table} does not exist; the connector waits for the service to create it. If it has another name, correct table.include.list"
    )
}

async fn rehearse(connector: &Connector) -> Result<(), ReplicationError> {
    let control = Control::connect(&connector.postgres).await.map_err(of_control)?;
    // A running connector has passed this check, and moves what it would compare.
    if reader(control.client(), connector).await.map_err(of_control)?.is_some() {
        return Ok(());
    }
    let is_polled = connector.source_options.mode == SourceMode::Polling;
    // Slot, progress, then the end of the WAL: in this order, a connector that starts meanwhile raises no false alarm.
    let slot = replication::slot_position(&control, connector).await.map_err(of_control)?;
    let name = identity::source_name(&control, connector).await.map_err(of_control)?.map_err(unreadable)?;
    let (stored, other_system) = inspection::progress_or_other_system(connector, &name).await.map_err(unreadable)?;
    let mut server = match is_polled {
        true => identity::identify(&control).await.map_err(of_control)?,
        false => ServerIdentity { slot, ..connect(control.url(), &connector.slot).await?.0 },
    };
    let has_predecessor = stored.as_ref().is_none_or(|stored| stored.end_lsn == Lsn::ZERO)
        && (other_system.is_some() || name.system_id != server.system_id);
    server.system_id.clone_from(&name.system_id);
    if !is_polled && slot.confirmed == Lsn::ZERO {
        (server.slot.is_new, server.slot.is_pending) = (true, true);
    } else if !is_polled && stored.is_none() {
        server.slot.is_new = connector.source_options.snapshot == SnapshotMode::Never
            && (slot.is_new || has_creation_note(&control, connector, slot).await.map_err(of_control)?);
    }
    let other_system = other_system.as_deref().filter(|_| !is_polled);
    same_capture(connector, stored.as_ref()).map_err(|error| ReplicationError::Halted(error.to_string()))?;
    let progress = start_position(connector, &server, &name, stored.as_ref(), other_system).map_err(|error| {
        let for_tables = error.for_tables().filter(|_| connector.capture.is_enabled());
        ReplicationError::Halted(for_tables.unwrap_or_else(|| error.to_string()))
    })?;
    if let Some(position) = connector.slot_start_lsn.filter(|_| progress.commit_lsn == Lsn::ZERO) {
        start_lsn(position, &server).map_err(|error| ReplicationError::Halted(error.to_string()))?;
    }
    if connector.capture.is_enabled() && progress.table_state().is_none_or(str::is_empty) {
        let tables = captured::load(control.client(), connector).await.map_err(of_control)?;
        let problems = captured::check(control.client(), connector, &tables).await.map_err(of_control)?;
        if let Some(problem) = problems.into_iter().find(|problem| problem.is_fatal(true)) {
            return Err(ReplicationError::Halted(problem.message));
        }
    }
    let options = Options { choices: choices(connector), has_predecessor, ..Options::new(connector) };
    match &progress.snapshot {
        _ if is_polled => polling::check_resume(control, options, server.timeline, &progress).await.map_err(of_stopped),
        Some(_) if connector.capture.is_enabled() => Ok(()),
        Some(_) => snapshot::check_unfinished(control, options, &progress).await,
        None => Ok(()),
    }
}

fn unreadable(reason: String) -> ReplicationError {
    ReplicationError::Halted(format!("the stored progress cannot be read: {reason}"))
}

/// Whether the slot's own backlog says that it was created at its present position, and so has never been used.
async fn has_creation_note(
    control: &Control,
    config: &ConnectorConfig,
    slot: SlotPosition,
) -> Result<bool, ControlError> {
    // The server has written the position in its own format, which PostgreSQL 19 pads with zeros.
    let note = format!("{} || '{}'::pg_lsn", literal(&creation_note(&config.slot)), slot.confirmed);
    // The statements are one implicit transaction.
    let query = format!(
        "{SLOT_PEEK} SELECT FROM pg_logical_slot_peek_binary_changes({}, NULL, {PEEKED_CHANGES_MAX},
             'proto_version', '1', 'publication_names', {}, 'messages', 'true')
         WHERE get_byte(data, 0) = ascii('M') AND position(convert_to({note}, 'UTF8') IN data) > 0",
        literal(&config.slot),
        literal(&identifier(&config.publication))
    );
    Ok(!control.slots().await?.query(&query).await?.is_empty())
}
