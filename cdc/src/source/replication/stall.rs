//! The queries that show whether a slot's stream has stalled, and why.

use std::time::Duration;

use crate::handle::Connector;
use crate::postgres::{Control, ControlError};
use crate::preflight;
use crate::status::{Obstacle, Status};

const STANDBY_INTERVAL: Duration = Duration::from_secs(5);

/// The query lacks the process id at its end. A role sees the wait events of its own sessions without any grant.
const WALSENDER: &str = r#"
    select state is not null and coalesce(wait_event_type, 'IO') = 'IO', coalesce(wait_event_type = 'Lock', false),
        (select string_agg(name, ', ')
         from regexp_split_to_table(translate(current_setting('synchronized_standby_slots', true), ' "', ''), ',') name
         left join pg_replication_slots s on s.slot_name = lower(name)
         where a.wait_event = 'WaitForStandbyConfirmation' and not coalesce(s.restart_lsn >= pg_current_wal_flush_lsn(), false))
    from pg_stat_activity a where pid = "#;

/// Records what the walsender is doing if the stream lags. The cause is optional, so a failure does not end the session.
pub(super) async fn explain(control: &Control, status: &Status, walsender_pid: i32) {
    let source = status.source();
    let read = async { control.slots().await?.query(&format!("{WALSENDER}{walsender_pid}")).await };
    if source.lagging_since_ms().is_some()
        && let Ok([row]) = read.await.as_deref()
    {
        let lock = (row.get(1) == Some("t")).then_some(Obstacle::Lock);
        let standbys = row.get(2).map(|names| Obstacle::Standbys(names.to_owned()));
        source.explain(row.get(0) == Some("t"), standbys.or(lock));
    } else {
        source.explain(false, None);
    }
}

/// Follows the progress of the client that holds the slot, which may be frozen or not be a connector at all.
pub(super) async fn follow_holder(control: &Control, connector: &Connector) -> Result<!, ControlError> {
    loop {
        if let Some(slot) = preflight::slot_state(control, &connector.slot).await? {
            let server = control.server_lsn().await?;
            connector.status.source().open(slot.confirmed_flush, server);
            connector.status.source().sample(server);
            explain(control, &connector.status, slot.active_pid.unwrap_or(0)).await;
        }
        tokio::time::sleep(STANDBY_INTERVAL).await;
    }
}
