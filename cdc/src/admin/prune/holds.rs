//! Finds the rows that this connector has moved past, but that may be unpublished, or that another reader or an open dead
//! letter still needs.

use std::time::Duration;

use pillion_client::{AclOperation, Client};
use pillion_trace_context::causes;
use thiserror::Error;

use super::earlier_rows::{self, UNKNOWN_COUNT};
use super::id_set::IdSet;
use super::{IS_OLD, PruneError, PruneOptions, ROW, ROW_TIME, Rule, in_transaction};
use crate::admin::coverage::{Coverage, precedes, xid_precedes};
use crate::admin::dead_letter::{DeadLetter, letters_source};
use crate::admin::letters::{LetterError, access, count_sent, each_open, extent_of, has_topic, removed_before_ms};
use crate::catalog::{Catalog, Member, OutboxTable, PUBLICATION_CHANGE, rewrites_query};
use crate::config::{ConnectorConfig, Delivery};
use crate::handle::Connector;
use crate::postgres::quoting::{array, identifier, literal};
use crate::postgres::{Control, ControlError};
use crate::preflight::creation_note;
use crate::progress::gap::Gap;
use crate::progress::headers::ProgressHeaders;
use crate::progress::mark::{EarlierRows, Mark};
use crate::progress::{SourceName, recreated_slot};
use crate::publish::{KafkaCluster, PublishError};
use crate::setup::original_xmin;
use crate::source::polling::identity;
use crate::source::polling::window::Origin;
use crate::source::stored::{Chronology, TransactionIds, widen};
use crate::status::State;

/// The other logical slots of the database, without the copies for backups. A slot's `catalog_xmin` is a transaction
/// before which it has confirmed everything. An invalidated slot has none.
const OTHER_SLOTS: &str = "select slot_name::text, catalog_xmin::text::int8, active from pg_replication_slots
    where database = current_database() and plugin = 'pgoutput' and slot_name <> $1 and catalog_xmin is not null
      and wal_status is distinct from 'lost' and slot_name !~ '_backup_[0-9a-f]{8}_[0-9]+$' order by 1";

/// The transactions that attached these partitions, or their parents, after they were created.
const ATTACHMENTS: &str = "select created.attrelid, i.xmin::text::int8
    from pg_attribute created, pg_partition_ancestors(created.attrelid) a join pg_inherits i on i.inhrelid = a.relid
    where created.attrelid = any($1::oid[]) and created.attnum = -1 and age(i.xmin) >= 0
      and age(i.xmin) < age(created.xmin)";

/// The number of updates in these tables. Statistics that were reset count as one.
const UPDATES: &str = "select coalesce(sum(pg_stat_get_tuples_updated(oid)
    + (pg_stat_get_tuples_inserted(oid) < reltuples / 2)::int), 0)::int8 from pg_class where oid = any($1::oid[])";

/// An idle session reports its updates within ten seconds.
const STATISTICS_DELAY: std::time::Duration = std::time::Duration::from_secs(11);

/// A dead letter holds a row of this size completely, even if the names of its columns take the most room.
const LETTER_ROW_BYTES: usize = 200 << 10;

const RELEASE: &str = "Find the unpublished ones with `pillion outbox audit --since all`, then run `pillion outbox prune --older-than AGE` once, with your retention as the age";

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
    connector: &'a Connector,
    catalog: Catalog,
    rule: &'a mut Rule,
    /// The reasons for which old rows are kept, each with its fix.
    notes: Vec<String>,
}

impl<'a> Holds<'a> {
    pub(super) async fn new(
        control: &'a Control,
        connector: &'a Connector,
        rule: &'a mut Rule,
    ) -> Result<Holds<'a>, PruneError> {
        let catalog = Catalog::of(control.client(), &connector.tables, &connector.publication).await?;
        Ok(Holds { control, connector, catalog, rule, notes: Vec::new() })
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

    /// Keeps the rows that the running connector's mark does not cover. Call it after [`Self::add_letters`], so that a
    /// letter which that has missed is missed here too.
    pub(super) async fn add_unproven_rows(&mut self, client: &Client) -> Result<(), HoldError> {
        let Some(mark) = &self.checked_mark(client).await? else {
            self.require("false");
            return Ok(());
        };
        // A table that joins from here on is left for the next run.
        self.require(&format!("tableoid = any({}::oid[])", literal(&self.leaves())));
        let has_joined = self.add_joined_rows(mark).await?;
        if has_joined {
            self.connector.status.progress().pruning_found_join();
        } else if mark.covers_all {
            return Ok(());
        }
        let mut has_earlier = false;
        // Beyond that distance, new rows would seem to precede it.
        if !mark.covers_all && self.control.next_transaction().await? - mark.since < 1 << 31 {
            let reason = format!(
                "nothing shows that they were published: they precede the connector's start, a gap in its progress, a \
                 run with on.error=skip, or the loss of a dead letter, or updates hide whether they do. {RELEASE}"
            );
            let may_go = self.follows(mark).await?;
            self.add(&may_go, reason).await?;
            // An earlier transaction that is still open may add such rows.
            let oldest = Coverage::present(self.control).await?.horizon();
            has_earlier = oldest < mark.since || self.has_row(&format!("not ({may_go})")).await?;
        }
        // A poller stops at a rewrite.
        if self.rule.is_polled {
            return Ok(());
        }
        // A rewrite gives its transaction id to every row, which hides whether they precede the mark.
        let query = format!("select distinct oid, xmin::text::int8 from ({}) rewrites", rewrites_query("$1"));
        let rewrites = self.changes(&query, mark).await?;
        if !rewrites.is_empty() {
            let ids = literal(&array(rewrites.iter().map(|(_, id)| *id as u32)));
            let reason = format!("their table was rewritten, which hides whether they were published. {RELEASE}");
            self.add(&format!("xmin::text::int8 <> all({ids}::int8[])"), reason).await?;
        } else if !has_earlier {
            self.connector.status.progress().earlier_rows_gone(mark.since);
        }
        Ok(())
    }

    /// Keeps the rows that were published less than `retention` ago. `mark` was read before the rule's coverage, so a
    /// recovery in between cannot attach one server's transaction ids to another's mark.
    pub(super) async fn add_recently_published(
        &mut self,
        mark: Option<Mark>,
        retention: Duration,
    ) -> Result<(), PruneError> {
        let now = "select ceil(1000 * extract(epoch from clock_timestamp()))::int8";
        let now_ms = self.control.client().query_one(now, &[]).await?.try_get(0)?;
        let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
        let xid = self.first_uncovered_transaction().await?;
        let progress = self.connector.status.progress();
        let bound = mark.and_then(|mark| progress.publication_observed(mark.since, now_ms, xid, retention_ms));
        self.require(&bound.map_or("false".to_owned(), precedes));
        Ok(())
    }

    /// A slot has caught up with the coverage's horizon, but a poller may still have earlier rows to publish.
    async fn first_uncovered_transaction(&self) -> Result<i64, PruneError> {
        let mut first = self.rule.coverage.horizon();
        if self.rule.is_polled {
            first = first.min(Coverage::present(self.control).await?.horizon());
            let ids = TransactionIds::Xmin { next: first.cast_unsigned() };
            let is_waiting = format!("{} and not {}", precedes(first), self.rule.coverage.condition());
            for row in self.select(&format!("min({})", ids.value()), &is_waiting).await? {
                first = first.min(row.try_get::<_, Option<i64>>(0)?.unwrap_or(first));
            }
        }
        Ok(first)
    }

    /// SQL: whether a row was written since the mark. If an earlier row may have been updated, the time decides too.
    async fn follows(&self, mark: &Mark) -> Result<String, PruneError> {
        let precedes = if self.catalog.tables.iter().all(|table| table.attribute(original_xmin::COLUMN).is_some()) {
            xid_precedes(&original_xmin::expression(), mark.since)
        } else {
            precedes(mark.since)
        };
        let facts = self.read_earlier_rows(&precedes, mark.earlier).await?;
        let baseline = match facts.valid_baseline() {
            Some(baseline) => baseline,
            None => EarlierRows { count: UNKNOWN_COUNT, updates: facts.updates, ..self.count_rows("true").await? },
        };
        self.connector.status.progress().earlier_rows_counted(mark.since, baseline);
        let is_later = facts.kept_until_ms(baseline).map_or("true".to_owned(), written_after);
        Ok(format!("not {precedes} and {is_later}"))
    }

    async fn read_earlier_rows(
        &self,
        precedes: &str,
        baseline: Option<EarlierRows>,
    ) -> Result<earlier_rows::Facts, PruneError> {
        let client = self.control.client();
        let count_updates = || async { client.query_one(UPDATES, &[&self.leaves()]).await?.try_get::<_, i64>(0) };
        let mut updates = count_updates().await?;
        let found = self.count_rows(precedes).await?;
        let mut has_time_columns = true;
        for table in &self.catalog.tables {
            let chronology = Chronology::read(client, table.name(), &self.connector.router).await?;
            has_time_columns &= chronology.event_time()?.column.is_some();
        }
        let mut have_vanished = false;
        if let Some(baseline) = baseline.filter(|it| it.count > found.count && it.count != UNKNOWN_COUNT) {
            let is_recognized = format!("({precedes} or not {})", written_after(baseline.until_ms));
            have_vanished = self.count_rows(&is_recognized).await?.count < baseline.count;
            if have_vanished && baseline.updates == updates {
                tokio::time::sleep(STATISTICS_DELAY).await;
                updates = count_updates().await?;
            }
        }
        Ok(earlier_rows::Facts { baseline, found, have_vanished, updates, has_time_columns })
    }

    /// Keeps the rows that a connector's progress shows may be unpublished: those before a gap and, if it
    /// `checks_letters`, those whose letters may be gone.
    pub(super) async fn add_recorded_losses(
        &mut self,
        client: &Client,
        config: &ConnectorConfig,
        checks_letters: bool,
    ) -> Result<(), HoldError> {
        let source = identity::source_name(self.control, config).await?.map_err(LetterError::Cluster)?;
        let topic = &config.dead_letter_topic;
        let mut mark = None;
        if config.delivery == Delivery::ExactlyOnce {
            let stored = KafkaCluster::new(config).read_stored(client, &source).await;
            let stored = stored.map_err(|error| {
                let (cause, progress) = (causes::text(&error), config.kafka.progress_topic(&source));
                LetterError::Cluster(match error {
                    PublishError::Refused(_) => format!("{cause}. With ACLs, the user needs Read on {progress}"),
                    _ => cause,
                })
            })?;
            let headers = stored.map(|it| it.headers).unwrap_or_default();
            self.add_gap(Gap::of(&headers)).await?;
            mark = Mark::of(&headers);
        }
        let (sent, source) = (mark.as_ref().and_then(|mark| mark.letters), source.transactional_id());
        let has_lost = match sent {
            _ if !checks_letters => return Ok(()),
            Some(sent) => count_sent(client, config, &source, sent.first..=sent.last).await? < sent.count,
            None if mark.is_some() || !has_topic(client, config).await? => false,
            None => extent_of(client, topic).await?.truncated().count() > 0,
        };
        let until_ms = match sent.and_then(|sent| sent.lost_ms) {
            _ if has_lost => removed_before_ms(client, config).await?.or(sent.map(|sent| sent.last_ms)),
            None => return Ok(()),
            settled => settled,
        };
        let reason = format!(
            "their dead letters may have expired. Give {topic} retention.ms=-1, or delete it if it is empty. {RELEASE} with --force. The next letter may make that necessary once more"
        );
        Ok(self.add(&until_ms.map_or("false".to_owned(), written_after), reason).await?)
    }

    /// Keeps the rows before the gap of an at-least-once connector, which the database records.
    pub(super) async fn add_recreated_slot(&mut self, slot: &str) -> Result<(), PruneError> {
        let headers = ProgressHeaders::default();
        recreated_slot::load(self.control.client(), &headers, slot, &creation_note(slot)).await?;
        self.add_gap(headers.gap()).await
    }

    /// A row's time precedes its commit by any amount, so only the end of a gap bounds its rows.
    async fn add_gap(&mut self, gap: Option<Gap>) -> Result<(), PruneError> {
        let Some(Gap { id, time_ms, causes, skipped_ms }) = gap else { return Ok(()) };
        // Only the first gap always has a time.
        let is_bounded = causes.len() <= skipped_ms.len().max(1);
        let end_ms = skipped_ms.iter().map(|period| period.end).fold(time_ms, i64::max);
        let reason = format!(
            "they may be in a gap. Run `pillion outbox audit --since all --repair`, then `pillion dismiss {id}`"
        );
        self.add(&format!("{is_bounded} and {}", written_after(end_ms)), reason).await
    }

    /// Keeps the rows that a table had when it joined the publication or the outbox. Returns whether any table has joined
    /// since the mark.
    async fn add_joined_rows(&mut self, mark: &Mark) -> Result<bool, HoldError> {
        let changed = self.control.client().query_opt(PUBLICATION_CHANGE, &[&self.connector.publication]).await;
        let changed = changed.and_then(|row| row.map(|row| row.try_get(0)).transpose()).map_err(PruneError::from)?;
        let next = self.control.next_transaction().await?;
        let joined = |member: &Member| {
            let changes = [member.published.as_ref()?.added_by, changed].into_iter().flatten();
            changes.map(|change| with_epoch(change, next)).max().filter(|joined| *joined >= mark.since)
        };
        let has_joined = self.catalog.members().any(|member| joined(member).is_some());
        let hold = |table: &OutboxTable| {
            let leaves = literal(&array(table.leaves().map(|leaf| leaf.oid)));
            // A migration may fill a table and add it in one transaction.
            let earlier = precedes(joined(table.root())? + 1);
            let name = table.name();
            let reason =
                format!("they were written before {name} joined the publication, or before that changed. {RELEASE}");
            Some((format!("not (tableoid = any({leaves}::oid[]) and {earlier})"), reason))
        };
        for (may_go, reason) in Vec::from_iter(self.catalog.tables.iter().filter_map(hold)) {
            self.add(&may_go, reason).await?;
        }
        let hold = |(leaf, id)| format!("not (tableoid = {leaf} and {})", precedes(id));
        let attached = Vec::from_iter(self.changes(ATTACHMENTS, mark).await?.into_iter().map(hold));
        if !attached.is_empty() {
            let reason = format!("they were written before their partition was attached. {RELEASE}");
            self.add(&attached.join(" and "), reason).await?;
        }
        Ok(has_joined || !attached.is_empty())
    }

    /// The tables and transactions since the mark that `query` finds among the tables that hold rows.
    async fn changes(&self, query: &str, mark: &Mark) -> Result<Vec<(u32, i64)>, PruneError> {
        let rows = self.control.client().query(query, &[&self.leaves()]).await?;
        let next = self.control.next_transaction().await?;
        let change = |row: &tokio_postgres::Row| Ok((row.try_get(0)?, with_epoch(row.try_get(1)?, next)));
        let mut changes = rows.iter().map(change).collect::<Result<Vec<_>, PruneError>>()?;
        changes.retain(|(_, id)| *id >= mark.since);
        Ok(changes)
    }

    /// The mark, which restarts if dead letters are gone. `None` if nothing can be said at this moment.
    async fn checked_mark(&self, client: &Client) -> Result<Option<Mark>, HoldError> {
        let status = &self.connector.status;
        // Otherwise a new slot, or a standby with other settings, may have passed the rows.
        let Some(mark) = status.progress().mark().filter(|_| status.attempt_state() == State::Streaming) else {
            return Ok(None);
        };
        let Some(sent) = mark.letters.filter(|sent| sent.count > 0) else { return Ok(Some(mark)) };
        let is_committed = sent.last.0 < status.snapshot().confirmed_lsn.as_u64();
        let source = letters_source(self.connector).await?;
        match sent.count.saturating_sub(count_sent(client, self.connector, &source, sent.first..=sent.last).await?) {
            0 => Ok(Some(mark)),
            _ if !is_committed => Ok(None),
            lost => {
                status.progress().letters_lost(self.control.next_transaction().await?, lost);
                Ok(status.progress().mark())
            }
        }
    }

    /// Keeps the rows that a dead letter would hold only in part. Any other row is complete in its letter.
    pub(super) async fn add_large_rows(&mut self, config: &ConnectorConfig, reason: &str) -> Result<(), PruneError> {
        // `max.row.bytes` also counts the protocol's overhead, and a character may take three times as much in UTF-8.
        let bytes = LETTER_ROW_BYTES.min(config.row_bytes_max / 2);
        let limit = format!("{bytes} / case current_setting('server_encoding') when 'UTF8' then 1 else 3 end");
        let may_go = format!("octet_length(to_json(row({ROW}.*)::text)::text) <= {limit}");
        self.add(&may_go, format!("they may be too large for a dead letter, and {reason}")).await
    }

    /// Keeps the rows that another slot has not confirmed. PostgreSQL does not record which tables a slot is for.
    pub(super) async fn add_slots(&mut self, options: &PruneOptions) -> Result<(), PruneError> {
        for row in self.control.client().query(OTHER_SLOTS, &[&self.connector.slot]).await? {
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
                let slot = topic.strip_prefix(&self.connector.kafka.progress_topic(system))?;
                Some(SourceName { slot: slot.to_owned(), ..system.clone() })
            });
            let Some(source) = source.filter(|source| !known_slots.contains(&&*source.slot)) else { continue };
            if access::permits(client, &topic, &[AclOperation::Read]).await? != Some(true) {
                continue;
            }
            let progress = KafkaCluster::new(self.connector).read_progress(client, &source).await;
            let Some(progress) = progress.map_err(|error| LetterError::Cluster(causes::text(&error)))? else {
                continue;
            };
            let Some(origin) = Origin::of(&progress).filter(|origin| origin.database == database) else { continue };
            if !self.catalog.members().any(|member| origin.tables.contains(&member.oid)) {
                continue;
            }
            let published = match Coverage::of_progress(self.control, self.connector, &progress).await {
                Ok(coverage) if progress.timeline == server.timeline => coverage.condition(),
                Ok(_) | Err(PruneError::OtherHistory(_)) => "false".to_owned(),
                Err(error) => return Err(error.into()),
            };
            self.add_poller(&published, &source.slot, &format!("Start it, or delete topic {topic} if it is retired"))
                .await?;
        }
        Ok(())
    }

    /// The name that the connector's progress has if it polls.
    pub(super) async fn polled_source(&self) -> Result<SourceName, HoldError> {
        Ok(SourceName {
            system_id: identity::identify(self.control).await?.system_id,
            slot: self.connector.slot.clone(),
        })
    }

    pub(super) async fn add_poller(&mut self, published: &str, slot: &str, fix: &str) -> Result<(), PruneError> {
        self.add(published, format!("the polling connector {slot} has not published them. {fix}")).await
    }

    /// Keeps the rows of a connector's open letters. Call it last, so that every row that may go has its letter by now.
    pub(super) async fn add_letters(&mut self, client: &Client, config: &ConnectorConfig) -> Result<(), HoldError> {
        let (column, mut ids, mut lacks_id) = (&config.router.event_id, IdSet::default(), false);
        let denial = each_open(client, config, |letter| {
            let value = letter.0.value.as_ref().and_then(|value| DeadLetter::read(value).ok());
            let (row, truncated) = value.map(|value| (value.row, value.truncated)).unwrap_or_default();
            // The header may have the id in another form than PostgreSQL's text.
            let id = row.as_ref().and_then(|row| row.get(column)?.as_str()).or(letter.event_id());
            match id.filter(|_| !truncated.contains(column)) {
                Some(id) => ids.insert(id),
                None => lacks_id |= row.is_some() && !truncated.is_empty(),
            }
        })
        .await?;
        if lacks_id {
            self.add_large_rows(config, "an open one lacks its row's id. Replay or dismiss it").await?;
        }
        let Some(may_go) = ids.excludes(&format!("{}::text", identifier(column))) else { return Ok(()) };
        match denial {
            Some(reason) => self.add(&may_go, reason).await?,
            None => self.require(&may_go),
        }
        Ok(())
    }

    fn leaves(&self) -> String {
        array(self.catalog.tables.iter().flat_map(OutboxTable::leaves).map(|leaf| leaf.oid))
    }

    fn require(&mut self, may_go: &str) {
        self.rule.only += &format!(" and {may_go}");
    }

    async fn keeps_old_rows(&self, may_go: &str) -> Result<bool, PruneError> {
        let covered = self.rule.coverage.condition();
        self.has_row(&format!("{IS_OLD} and {covered} and not ({may_go})")).await
    }

    async fn has_row(&self, condition: &str) -> Result<bool, PruneError> {
        Ok(!self.select("", &format!("{condition} limit 1")).await?.is_empty())
    }

    /// A time without a zone may seem to be in the future, but not by a day.
    async fn count_rows(&self, condition: &str) -> Result<EarlierRows, PruneError> {
        let latest = format!("max({ROW_TIME}) filter (where {ROW_TIME} between 'epoch' and now() + interval '1 day')");
        let mut all = EarlierRows::default();
        for row in
            self.select(&format!("count(*), coalesce(extract(epoch from {latest}) * 1000, 0)::int8"), condition).await?
        {
            all.count += row.try_get::<_, i64>(0)?;
            all.until_ms = all.until_ms.max(row.try_get(1)?);
        }
        Ok(all)
    }

    /// Queries each table.
    async fn select(&self, columns: &str, condition: &str) -> Result<Vec<tokio_postgres::Row>, PruneError> {
        let (client, mut rows) = (self.control.client(), Vec::new());
        for table in &self.catalog.tables {
            let chronology = Chronology::read(client, table.name(), &self.connector.router).await?;
            let query = format!("select {columns} from {} {ROW} where {condition}", table.name().quoted());
            let query = query
                .replace(ROW_TIME, &chronology.event_time()?.expression)
                .replace(IS_OLD, &self.rule.is_old(&chronology)?);
            rows.extend(in_transaction(client, client.query(&query, &[])).await?);
        }
        Ok(rows)
    }
}

/// SQL: whether a row's time is after this millisecond. Never NULL.
fn written_after(time_ms: i64) -> String {
    format!("({ROW_TIME} >= to_timestamp(({time_ms} + 1) / 1000.0)) is true")
}

/// [`widen`] for the signed numbers that queries return.
fn with_epoch(id: i64, next: i64) -> i64 {
    widen(id as u32, next.cast_unsigned()).cast_signed()
}
