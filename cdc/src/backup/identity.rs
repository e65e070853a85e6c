//! The facts by which a database is recognized as the one beside which a backup was taken.
//!
//! An address proves nothing, because staging often has the same one, and neither does a system identifier, which a clone
//! shares. The start time of the server's process does. After a restart, everything else must be unchanged. A promoted standby
//! cannot be distinguished from a clone, so the broker takes a backup as soon as its connector has accepted another server.
//!
//! Nothing is written to the database, so this also works on a standby.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::{SlotCopyError, within};
use crate::catalog::Catalog;
use crate::config::ConnectorConfig;
use crate::postgres::profile::LOOKUP;
use crate::postgres::{Control, ControlError, Lsn, PostgresUrl, ask};
use crate::preflight::{slot_made_at, slot_state};
use crate::source::polling::identity;
use crate::source::replication::slot_position;

const TIMEOUT: Duration = Duration::from_secs(10);
const TIMES: &str =
    "select (1e6 * extract(epoch from pg_postmaster_start_time()))::int8, (1e6 * extract(epoch from now()))::int8";

/// A database at one moment, as a backup's manifest stores it. Times are the server's, in microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseIdentity {
    address: String,
    system_id: String,
    timeline: u32,
    database_oid: u32,
    started_micros: i64,
    seen_micros: i64,
    /// `None` if the connector's slot does not exist, and for a poller or a subscription.
    slot: Option<SlotIdentity>,
    /// `slot.name`, which distinguishes deployments that share a database.
    reader: Option<String>,
    /// Whether nothing has read the slot, and the outbox has no row from before its creation.
    #[serde(skip)]
    is_new: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SlotIdentity {
    /// The position at which the setup created it.
    created_lsn: Option<u64>,
    /// Unlike the confirmed position, this one survives a crash.
    restart_lsn: Option<u64>,
    confirmed_lsn: u64,
}

/// The relation of a database to the one that a backup has recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kinship {
    /// It is that database.
    Same,
    /// It may be that database's successor, or another deployment's. The text is the difference.
    Unclear(&'static str),
    /// It is another database, which was set up for a deployment that has not published yet.
    Unrelated,
}

impl DatabaseIdentity {
    /// Describes the database at `url`, and the slot of its connector if it has one.
    ///
    /// # Errors
    /// PostgreSQL fails, or does not respond.
    pub async fn read(url: &PostgresUrl, connector: Option<&ConnectorConfig>) -> Result<Self, SlotCopyError> {
        within(TIMEOUT, async {
            let control = Control::connect(url).await?;
            let server = identity::identify(&control).await?;
            let times = control.client().query_one(TIMES, &[]).await?;
            let mut slot = None;
            let mut is_new = false;
            if let Some(config) = connector
                && let Some(state) = slot_state(&control, &config.slot).await?
            {
                is_new = is_newly_set_up(&control, config).await.unwrap_or(false);
                slot = Some(SlotIdentity {
                    created_lsn: slot_made_at(&control, &config.source()).await?.map(Lsn::as_u64),
                    restart_lsn: state.restart.map(Lsn::as_u64),
                    confirmed_lsn: state.confirmed_flush.as_u64(),
                });
            }
            Ok(Self {
                address: url.location(),
                system_id: server.system_id,
                timeline: server.timeline,
                database_oid: identity::database(&control).await?,
                started_micros: times.try_get(0)?,
                seen_micros: times.try_get(1)?,
                slot,
                reader: connector.map(|config| config.slot.clone()),
                is_new,
            })
        })
        .await
    }

    /// Whether its server has been running since the recorded moment, which no copy can imitate.
    pub fn is_same_process(&self, recorded: &Self) -> bool {
        self.system_id == recorded.system_id && self.started_micros == recorded.started_micros
    }

    /// Compares the present state with a recorded one.
    pub fn kinship(&self, recorded: &Self) -> Kinship {
        if self.system_id != recorded.system_id || self.database_oid != recorded.database_oid {
            return if self.is_new { Kinship::Unrelated } else { Kinship::Unclear("it is another database") };
        }
        let continues = |was: SlotIdentity| {
            self.slot.is_some_and(|is| is.created_lsn == was.created_lsn && Some(is.confirmed_lsn) >= was.restart_lsn)
        };
        if self.reader != recorded.reader {
            Kinship::Unclear("its connector has another slot.name")
        } else if self.is_same_process(recorded) {
            Kinship::Same
        } else if self.timeline != recorded.timeline {
            Kinship::Unclear("it is on another timeline")
        } else if self.started_micros < recorded.seen_micros {
            Kinship::Unclear("its server was already running beside that of the backup")
        } else if self.address != recorded.address {
            Kinship::Unclear("it has another address")
        } else if !recorded.slot.is_none_or(continues) {
            Kinship::Unclear("its replication slot is missing, new or outdated")
        } else {
            Kinship::Same
        }
    }
}

/// The setup also gives an upgraded or restored database a new slot, but that database has earlier rows.
async fn is_newly_set_up(control: &Control, config: &ConnectorConfig) -> Result<bool, ControlError> {
    let slot = slot_position(control, config).await?;
    if !slot.is_new || config.capture.is_enabled() {
        return Ok(false);
    }
    let is_earlier = format!("age(xmin) > age('{}'::xid)", slot.first_transaction as u32);
    for table in Catalog::of(control.client(), &config.tables, &config.publication).await?.tables {
        let query = format!("{LOOKUP} SELECT FROM {} WHERE {is_earlier} LIMIT 1", table.name().quoted());
        if !ask(control.client(), &query).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_process_or_its_plain_restart_is_the_same_database() {
        let slot = |created, confirmed_lsn| {
            Some(SlotIdentity { created_lsn: Some(created), restart_lsn: Some(50), confirmed_lsn })
        };
        let recorded = || DatabaseIdentity {
            address: "db:5432/shop".to_owned(),
            system_id: "a".to_owned(),
            timeline: 1,
            database_oid: 5,
            started_micros: 100,
            seen_micros: 200,
            slot: slot(10, 60),
            reader: None,
            is_new: false,
        };
        let restarted = || DatabaseIdentity { started_micros: 300, ..recorded() };
        let other = || DatabaseIdentity { system_id: "b".to_owned(), ..restarted() };
        for (name, now, expected) in [
            ("unchanged", recorded(), "Same"),
            ("seen from another machine", DatabaseIdentity { address: String::new(), ..recorded() }, "Same"),
            ("lost slot", DatabaseIdentity { slot: None, ..recorded() }, "Same"),
            ("crash", DatabaseIdentity { slot: slot(10, 55), ..restarted() }, "Same"),
            ("staging at the same address", DatabaseIdentity { is_new: true, ..other() }, "Unrelated"),
            ("staging on the same server", DatabaseIdentity { database_oid: 6, ..recorded() }, "Unclear"),
            (
                "another slot of the same database",
                DatabaseIdentity { reader: Some(String::new()), ..recorded() },
                "Unclear",
            ),
            ("staging that has published", other(), "Unclear"),
            ("dump or upgrade", DatabaseIdentity { slot: None, ..other() }, "Unclear"),
            ("promoted copy", DatabaseIdentity { timeline: 2, ..restarted() }, "Unclear"),
            ("base backup", DatabaseIdentity { slot: None, ..restarted() }, "Unclear"),
            ("base backup after a setup", DatabaseIdentity { slot: slot(90, 90), ..restarted() }, "Unclear"),
            ("running disk snapshot", DatabaseIdentity { started_micros: 150, ..recorded() }, "Unclear"),
            ("old disk snapshot", DatabaseIdentity { slot: slot(10, 40), ..restarted() }, "Unclear"),
            ("new disk snapshot elsewhere", DatabaseIdentity { address: String::new(), ..restarted() }, "Unclear"),
        ] {
            assert!(format!("{:?}", now.kinship(&recorded())).starts_with(expected), "{name}");
        }
    }
}
