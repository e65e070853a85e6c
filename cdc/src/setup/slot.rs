//! Changes to the connector's replication slot: creating it, enabling failover, disabling two-phase decoding.

use std::time::Duration;

use super::statements::{self, START_SETTING};
use super::step::{LOCK, Object, Step};
use crate::catalog::Source;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::walsender::Walsender;
use crate::postgres::{Control, ControlError, NO_TRANSACTION_TIMEOUT, PostgresUrl, SlotControl};
use crate::preflight;

/// How long creating a slot may take before the log says what it is waiting for.
const SLOW: Duration = Duration::from_secs(2);
const ALTER_TIMEOUT: Duration = Duration::from_secs(30);

/// The step that creates the slot if it is missing.
pub(super) fn step(source: Source) -> Step {
    let sql = statements::create_slot(&source);
    Step::new(Object::Slot(source), sql)
}

/// Runs the statements of a slot's step in one session of the replication login.
pub(super) async fn apply(control: &Control, source: &Source, sql: &[String]) -> Result<(), ControlError> {
    let slots = control.slots().await?;
    // A session-level lock, because the statements belong together.
    slots.query(&format!("{NO_TRANSACTION_TIMEOUT} SELECT pg_advisory_lock({LOCK})")).await?;
    let mut creating = std::pin::pin!(async {
        for statement in sql {
            let reset = format!("SELECT WHERE set_config('{START_SETTING}', '', false) IS NULL;");
            let read = format!("SELECT current_setting('{START_SETTING}')");
            let start = slots.value(&format!("{NO_TRANSACTION_TIMEOUT} {reset}\n{statement}\n{read}")).await?;
            // A replication login of its own does not own the publication.
            if let (SlotControl::Own(_), Some(start)) = (&slots, start.filter(|start| !start.is_empty())) {
                control.client().batch_execute(&statements::record_start_as_owner(source, &start)).await?;
            }
        }
        Ok(())
    });
    let created = match tokio::time::timeout(SLOW, &mut creating).await {
        Ok(created) => created,
        Err(_) => {
            tracing::warn!(
                slot = source.slot,
                "creating the replication slot waits for every open transaction that has written; see backend_xid in pg_stat_activity, and pg_prepared_xacts"
            );
            creating.await
        }
    };
    // It would be held as long as the connection, which the connector keeps.
    let unlocked = slots.query(&format!("SELECT pg_advisory_unlock({LOCK})")).await;
    created.and(unlocked)?;
    enable_failover(control.url(), &source.slot).await
}

/// Whether nothing has read the slot. In a database without publications, no other program can.
pub(super) async fn is_unused(control: &Control, slot: &str) -> Result<bool, ControlError> {
    let query = "select from pg_replication_slots where slot_name = $1 and database = current_database()
        and plugin = 'pgoutput' and not active and wal_status <> 'lost' and not exists (select from pg_publication)
        and not exists (select from pg_stat_replication_slots where slot_name = $1 and total_txns > 0)";
    Ok(control.client().query_opt(query, &[&slot]).await?.is_some())
}

/// The step that makes a slot usable which was created ahead of the outbox, such as a permanent slot of Patroni. It cannot
/// decode the changes that precede the publication, so it must skip them.
///
/// It must follow the publication, and precede every outbox table.
pub(super) fn position_step(source: &Source) -> Step {
    // Creating a slot waits for the open transactions, whose changes may also precede the publication.
    let advance = do_block(&format!(
        "DECLARE
          model CONSTANT text := 'pillion_begin_' || pg_backend_pid();
          begins pg_lsn;
        BEGIN
          IF EXISTS (SELECT FROM pg_publication_tables WHERE pubname = {}) THEN RETURN; END IF;
          SELECT lsn INTO begins FROM pg_create_logical_replication_slot(model, 'pgoutput', true);
          PERFORM pg_drop_replication_slot(model);
          SELECT end_lsn INTO begins FROM pg_replication_slot_advance({}, begins);
          {}
        END",
        literal(&source.publication),
        literal(&source.slot),
        statements::record_start(source)
    ));
    Step::new(Object::SlotPosition(source.clone()), [advance])
}

/// Makes the slot a failover slot, on a primary of PostgreSQL 17 or later and if it is not in use. Only the replication
/// protocol can do that. A failure is logged, and `pillion doctor` goes on reporting the slot.
pub(crate) async fn enable_failover(url: &PostgresUrl, slot: &str) -> Result<(), ControlError> {
    let control = Control::connect(url).await?;
    let query = "select from pg_replication_slots s where slot_name = $1 and not active and not pg_is_in_recovery()
        and database = current_database() and plugin = 'pgoutput' and to_jsonb(s)->>'failover' = 'false'";
    if control.client().query(query, &[&slot]).await?.is_empty() {
        return Ok(());
    }
    let alter = async {
        let command = format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", identifier(slot));
        Walsender::connect(control.url(), slot).await?.command(&command).await
    };
    let reason = match tokio::time::timeout(ALTER_TIMEOUT, alter).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => pillion_trace_context::causes::text(&error),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(slot, reason, "failover could not be enabled for the replication slot");
    Ok(())
}

/// Replaces a slot that has two-phase decoding enabled by a copy, which has the same position and lacks it.
///
/// Such a slot sends a prepared transaction before it commits, and does not send it again once the slot has passed it. A
/// copy sends every transaction whole, at its commit. The position is kept in a spare slot throughout, and the next call
/// finishes an interrupted replacement.
pub(crate) async fn disable_two_phase(control: &Control, slot: &str) -> Result<(), ControlError> {
    let spare = format!("'pillion_spare_' || md5({})", literal(slot));
    let needed = format!(
        "select from pg_replication_slots where database = current_database() and plugin = 'pgoutput' and not active
           and (slot_name = {spare} or (slot_name = $1 and two_phase and wal_status <> 'lost'))
           and not (pg_is_in_recovery() and to_jsonb(pg_replication_slots)->>'synced' is not distinct from 'true')"
    );
    if control.client().query(&needed, &[&slot]).await?.is_empty() {
        return Ok(());
    }
    let was_failover = preflight::slot_state(control, slot).await?.is_none_or(|state| state.is_failover);
    tracing::warn!(slot, "recreating the replication slot at the same position without two-phase decoding");
    let replace = do_block(&format!(
        "DECLARE spare CONSTANT text := {spare};
        BEGIN
          PERFORM pg_advisory_xact_lock({LOCK});
          IF EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {name} AND two_phase) THEN
            PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = spare;
            PERFORM pg_copy_logical_replication_slot({name}, spare, false);
            PERFORM pg_drop_replication_slot({name});
          END IF;
          IF NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {name}) THEN
            PERFORM pg_copy_logical_replication_slot(spare, {name}, false);
          END IF;
          PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = spare;
        END",
        name = literal(slot)
    ));
    control.slots().await?.query(&replace).await?;
    if was_failover { enable_failover(control.url(), slot).await } else { Ok(()) }
}
