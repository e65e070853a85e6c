//! Finds the rows that this connector has moved past, but that another reader or an open dead letter still needs.

use std::time::Duration;

use pillion_client::{AclOperation, Client};
use pillion_trace_context::causes;
use thiserror::Error;

use super::id_set::IdSet;
use super::{PruneError, PruneOptions, Rule, in_transaction};
use crate::admin::coverage::{Coverage, precedes};
use crate::admin::dead_letter::DeadLetter;
use crate::admin::letters::{LetterError, access, each_open};
use crate::admin::row_time;
use crate::catalog::{Catalog, OutboxTable};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{array, identifier, literal};
use crate::postgres::{Control, ControlError};
use crate::progress::SourceName;
use crate::publish::KafkaCluster;
use crate::source::polling::identity;
use crate::source::polling::window::Origin;

/// The other logical slots of the database, without the copies for backups. A slot's `catalog_xmin` is a transaction
/// before which it has confirmed everything. An invalidated slot has none.
const OTHER_SLOTS: &str = "select slot_name::text, catalog_xmin::text::int8, active from pg_replication_slots
    where database = current_database() and plugin = 'pgoutput' and slot_name <> $1 and catalog_xmin is not null
      and wal_status is distinct from 'lost' and slot_name !~ '_backup_[0-9a-f]{8}_[0-9]+$' order by 1";

#[derive(Debug, Error)]
pub(super) enum HoldError {
    #[error(transparent)]
    Prune(#[from] PruneError),
    #[error(transparent)]
    Cluster(#[from] LetterError),
}

impl From<ControlError> for HoldError {
    fn from(error: ControlError) -> HoldError {
        PruneError::from(error).into()
    }
}

/// Narrows a [`Rule`] step by step.
pub(super) struct Holds<'a> {
    control: &'a Control,
    config: &'a ConnectorConfig,
    catalog: Catalog,
    rule: &'a mut Rule,
    /// The reasons for which old rows are kept, each with its fix.
    notes: Vec<String>,
}

impl<'a> Holds<'a> {
    pub(super) async fn new(
        control: &'a Control,
        config: &'a ConnectorConfig,
        rule: &'a mut Rule,
    ) -> Result<Holds<'a>, PruneError> {
        let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
        Ok(Holds { control, config, catalog, rule, notes: Vec::new() })
    }

    pub(super) fn into_notes(self) -> Vec<String> {
        self.notes
    }

    /// Keeps the rows for which the SQL condition `may_go` is false, and notes the reason if an old one is among them.
    pub(super) async fn add(&mut self, may_go: &str, reason: String) -> Result<(), PruneError> {
        if self.keeps_old_rows(may_go).await? {
            self.notes.push(format!("old rows are kept because {reason}"));
        }
        self.require(may_go);
        Ok(())
    }

    /// Keeps the rows that were written before their table joined the publication, which the stream never had.
    pub(super) async fn add_earlier_rows(&mut self) -> Result<(), PruneError> {
        let hold = |table: &OutboxTable| {
            let is_earlier = precedes(table.root().published.as_ref()?.added_by?);
            let leaves = literal(&array(table.leaves().map(|leaf| leaf.oid)));
            let reason = format!(
                "they were written before {} joined the publication. Find the unpublished ones with `pillion outbox audit \
                 --since all`, then run `pillion outbox prune` once",
                table.name()
            );
            Some((format!("not (tableoid = any({leaves}::oid[]) and {is_earlier})"), reason))
        };
        for (may_go, reason) in Vec::from_iter(self.catalog.tables.iter().filter_map(hold)) {
            self.add(&may_go, reason).await?;
        }
        Ok(())
    }

    /// Keeps the rows that another slot has not confirmed. PostgreSQL does not record which tables a slot is for.
    pub(super) async fn add_slots(&mut self, options: &PruneOptions) -> Result<(), PruneError> {
        for row in self.control.client().query(OTHER_SLOTS, &[&self.config.slot]).await? {
            let (slot, passed): (String, _) = (row.try_get(0)?, precedes(row.try_get(1)?));
            let is_active: bool = row.try_get(2)?;
            if !self.keeps_old_rows(&passed).await? {
                self.require(&passed);
                continue;
            }
            // `catalog_xmin` lags, so the slot may have these rows after all.
            let wait = if is_active { options.wait } else { Duration::ZERO };
            if !options.dry_run {
                match Coverage::caught_up(self.control, &slot, wait).await {
                    Ok(_) | Err(PruneError::NoSlot(_) | PruneError::SlotLost(_)) => continue,
                    Err(PruneError::Behind { .. }) => {}
                    Err(error) => return Err(error),
                }
            } else if is_active {
                continue;
            }
            self.notes.push(format!(
                "old rows are kept because replication slot {slot} has not reached them. Start its connector, or drop the \
                 slot if it is no longer used"
            ));
            self.require(&passed);
        }
        Ok(())
    }

    /// Keeps the rows that another polling connector has not published. It has no slot, so its progress topic shows it.
    pub(super) async fn add_pollers(&mut self, client: &Client, known_slots: &[&str]) -> Result<(), HoldError> {
        let (server, database) = (identity::identify(self.control).await?, identity::database(self.control).await?);
        let shared = SourceName { system_id: server.system_id, slot: String::new() };
        let systems = [identity::qualified(&shared, database), shared];
        for listed in client.admin().list_topics().await.map_err(LetterError::from)? {
            let topic = listed.name;
            let source = systems.iter().find_map(|system| {
                let slot = topic.strip_prefix(&self.config.kafka.progress_topic(system))?;
                Some(SourceName { slot: slot.to_owned(), ..system.clone() })
            });
            let Some(source) = source.filter(|source| !known_slots.contains(&&*source.slot)) else { continue };
            if access::permits(client, &topic, &[AclOperation::Read]).await? != Some(true) {
                continue;
            }
            let progress = KafkaCluster::new(self.config).read_progress(client, &source).await;
            let Some(progress) = progress.map_err(|error| LetterError::Cluster(causes::text(&error)))? else {
                continue;
            };
            let Some(origin) = Origin::of(&progress).filter(|origin| origin.database == database) else { continue };
            if !self.catalog.members().any(|member| origin.tables.contains(&member.oid)) {
                continue;
            }
            let published = match Coverage::of_progress(self.control, self.config, &progress).await {
                Ok(coverage) if progress.timeline == server.timeline => coverage.condition(),
                Ok(_) | Err(PruneError::OtherHistory(_)) => "false".to_owned(),
                Err(error) => return Err(error.into()),
            };
            self.add_poller(&published, &source.slot, &format!("Start it, or delete topic {topic} if it is retired"))
                .await?;
        }
        Ok(())
    }

    pub(super) async fn add_poller(&mut self, published: &str, slot: &str, fix: &str) -> Result<(), PruneError> {
        self.add(published, format!("the polling connector {slot} has not published them. {fix}")).await
    }

    /// Keeps the rows of a connector's open letters. Call it last, so that every row that may go has its letter by now.
    pub(super) async fn add_letters(&mut self, client: &Client, config: &ConnectorConfig) -> Result<(), HoldError> {
        let (column, mut ids) = (&config.router.event_id, IdSet::default());
        let denial = each_open(client, config, |letter| {
            // The header may have the id in another form than PostgreSQL's text.
            let row = letter.0.value.as_ref().and_then(|value| DeadLetter::read(value).ok()?.row);
            let id = row.as_ref().and_then(|row| row.get(column)?.as_str()).or(letter.event_id());
            if let Some(id) = id {
                ids.insert(id);
            }
        })
        .await?;
        let Some(may_go) = ids.excludes(&format!("{}::text", identifier(column))) else { return Ok(()) };
        match denial {
            Some(reason) => self.add(&may_go, reason).await?,
            None => self.require(&may_go),
        }
        Ok(())
    }

    fn require(&mut self, may_go: &str) {
        self.rule.only += &format!(" and {may_go}");
    }

    async fn keeps_old_rows(&self, may_go: &str) -> Result<bool, PruneError> {
        let (client, cutoff) = (self.control.client(), literal(&self.rule.cutoff));
        for table in &self.catalog.tables {
            let time = row_time::of_table(client, table.name(), &self.config.router).await??.expression;
            let query = format!(
                "select exists (select from {} where {time} < {cutoff}::timestamptz and {} and not ({may_go}))",
                table.name().quoted(),
                self.rule.coverage.condition()
            );
            if in_transaction(client, client.query_one(&query, &[])).await?.try_get(0)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
