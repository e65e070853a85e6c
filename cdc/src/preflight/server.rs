//! Whether the server and the role can replicate at all.

use super::CheckFailure;
use crate::config::{ConnectorConfig, SnapshotMode};
use crate::postgres::server::connect;
use crate::postgres::{Client, Control, ControlError};

/// The first version whose standbys decode.
const STANDBY_VERSION_MIN: i32 = 16;

/// Checks what holds for the whole server.
pub(crate) async fn check(control: &Control) -> Result<Vec<CheckFailure>, ControlError> {
    let (client, mut failures) = (control.client(), Vec::new());
    // Managed servers give no REPLICATION attribute away, but membership in a role of theirs that stands for it.
    let query = "select current_setting('wal_level'), coalesce($1, current_user::text),
        (select rolsuper or rolreplication or exists (select from pg_roles g
            where g.rolname in ('rds_replication', 'rds_superuser') and pg_has_role(r.oid, g.oid, 'member'))
         from pg_roles r where r.rolname = coalesce($1, current_user::text)) is true,
        pg_is_in_recovery(), current_setting('server_version_num')::int / 10000,
        current_setting('effective_wal_level', true)";
    let row = client.query_one(query, &[&control.url().replication_user()]).await?;
    let found: String = row.try_get(0)?;
    let effective: Option<String> = row.try_get(5)?;
    if !can_decode(&found, effective.as_deref(), row.try_get(3)?) {
        failures.push(CheckFailure::WalLevel { found });
    }
    // Other services have such roles under other names, so the server has the final say.
    if !row.try_get(2)? && connect(control.url(), "check").await.is_err() {
        failures.push(CheckFailure::Role { role: row.try_get(1)? });
    }
    let version = row.try_get(4)?;
    if row.try_get(3)? && version < STANDBY_VERSION_MIN {
        failures.push(CheckFailure::Standby { version });
    }
    Ok(failures)
}

/// From PostgreSQL 19, which has `effective_wal_level`, a primary's first logical slot turns decoding on, and the loss of its
/// last one turns it off again. A standby decodes only while its primary does.
fn can_decode(level: &str, effective_level: Option<&str>, is_standby: bool) -> bool {
    match effective_level {
        Some(effective_level) if is_standby => effective_level == "logical",
        Some(_) => level != "minimal",
        None => level == "logical",
    }
}

/// Checks that there is room for the slot, if it is still to be made, and for a session.
pub(crate) async fn capacity(
    client: &Client,
    config: &ConnectorConfig,
    failures: &mut Vec<CheckFailure>,
) -> Result<(), ControlError> {
    // The slots of REPACK have a limit of their own.
    let query = "select current_setting('max_replication_slots')::int8, current_setting('max_wal_senders')::int8,
        (select count(*) from pg_replication_slots where plugin is distinct from 'pgrepack'),
        (select count(*) from pg_stat_replication),
        exists (select from pg_replication_slots where slot_name = $1),
        exists (select from pg_replication_slots where slot_name = $1 and active),
        current_setting('server_version_num')::int >= 170000";
    let row = client.query_one(query, &[&config.slot]).await?;
    let number = |index: usize| row.try_get::<_, i64>(index);
    let (slots, senders) = (number(0)?, number(1)?);
    let (is_there, is_active): (bool, bool) = (row.try_get(4)?, row.try_get(5)?);
    // Before PostgreSQL 17, and for a snapshot, the slot is created as a copy of a temporary one.
    let is_copy = !row.try_get::<_, bool>(6)? || config.source_options.snapshot == SnapshotMode::Initial;
    let wanted = if is_there { 0 } else { 1 + i64::from(is_copy) };
    if number(2)? + wanted > slots {
        failures.push(CheckFailure::NoFreeSlot { limit: slots });
    }
    if !is_active && number(3)? >= senders {
        failures.push(CheckFailure::NoFreeSender { limit: senders });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::can_decode;

    #[test]
    fn only_a_primary_of_version_19_turns_decoding_on_by_itself() {
        // Each row has the results for a primary and for a standby.
        for (level, effective_level, expected) in [
            ("replica", None, [false, false]),
            ("logical", None, [true, true]),
            ("minimal", Some("minimal"), [false, false]),
            ("replica", Some("replica"), [true, false]),
            ("replica", Some("logical"), [true, true]),
        ] {
            assert_eq!([false, true].map(|is_standby| can_decode(level, effective_level, is_standby)), expected);
        }
    }
}
