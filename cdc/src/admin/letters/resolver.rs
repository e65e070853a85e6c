//! Replays and dismisses dead letters.
//!
//! Invariant: a letter is replayed at most once. A resolver fences all earlier ones before it reads the states, so it
//! can commit only while its view of them is current. A share group's record is in the same Kafka transaction as its
//! state. A row's PostgreSQL transaction commits only after its id is stored, so a later resolver can check its outcome.
//!
//! A user who may not write the states can still replay a row, which needs only the database. Its letter stays open, so
//! the row's transaction writes a receipt to the database instead, which every later replay checks.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use pillion_client::{
    AclOperation, Client, ConsumedRecord, ErrorCode, NewTopic, Producer, ProducerConfig, ProducerRecord,
    TransactionalConfig, TransactionalProducer,
};

use super::redelivery::Redelivery;
use super::results::{ReplayResult, ResultWatch};
use super::states::{self, Entry, read_entries};
use super::{
    Letter, LetterError, LetterId, LetterState, States, access, copies, forecast, scan, state_topic, transactional_id,
};
use crate::admin::dead_letter::{DeadLetter, ReplayValues, RowWriter, WriteBackError};
use crate::config::ConnectorConfig;
use crate::readback::is_unknown;
use crate::router::{RouteError, TopicRoute};
use crate::setup::notes::RECEIPT_PREFIX;
use crate::undone;

/// A crashed resolver delays readers of the states for about this long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The states of deleted letters are removed once a topic has this many states.
const CLEANUP_STATES_MIN: usize = 10_000;
/// The most states in one transaction.
const TRANSACTION_STATES_MAX: usize = 1000;
const UNDONE_ADVICE: &str = "The database has lost its transaction, so dismiss the letter. To send it all the same, \
    replay it with --force";

/// Changes to a letter before its replay.
#[derive(Debug, Clone, Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Correction {
    /// The topic for a share group's record.
    pub topic: Option<String>,
    /// The key.
    pub key: Option<String>,
    /// A row's payload or a record's value.
    pub payload: Option<String>,
    /// A row's columns; `None` is null.
    pub columns: Vec<(String, Option<String>)>,
    /// The [version](crate::admin::dead_letter::ReplayValues::version) of the values that were corrected. A replay
    /// refuses a row that has another one.
    pub version: Option<String>,
}

impl Correction {
    /// The corrected columns of a row, with their values.
    fn values<'a>(&'a self, config: &'a ConnectorConfig) -> impl Iterator<Item = (&'a String, &'a Option<String>)> {
        let named = [(&config.router.event_key, &self.key), (&config.router.event_payload, &self.payload)];
        named
            .into_iter()
            .filter(|(_, value)| value.is_some())
            .chain(self.columns.iter().map(|(column, value)| (column, value)))
    }
}

/// The result of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The row or record was written.
    Wrote,
    /// The row replaced the one with its id.
    Replaced,
    /// A dry run found no obstacle.
    WouldWrite,
    /// Nothing was written.
    AlreadyReplayed,
}

/// Changes the states of one dead-letter topic. Discard it after any error but [`LetterError::Refused`] and [`LetterError::Row`].
pub struct Resolver<'a> {
    client: &'a Client,
    topic: &'a str,
    /// Of the letters that were loaded last.
    entries: HashMap<LetterId, Entry>,
    /// The other letters of the same failure, for those of them that have any.
    copies: HashMap<LetterId, Vec<LetterId>>,
    /// The letter whose earlier replays are ignored.
    forced: Option<LetterId>,
    /// The records that recoveries have listed as undone, once a replay has read them.
    undone: Option<Vec<undone::Records>>,
    memory_bytes: usize,
    mode: Mode,
    redelivery: Redelivery<'a>,
    watch: ResultWatch<'a>,
}

enum Mode {
    DryRun,
    Recording(Box<(TransactionalProducer, Producer)>),
    /// The ACLs do not allow writing the states.
    Unrecorded,
}

impl<'a> Resolver<'a> {
    /// Creates the state topic if it is missing, and fences other resolvers. A record may take `memory_bytes`.
    ///
    /// # Errors
    /// If the cluster fails.
    pub async fn open(client: &'a Client, topic: &'a str, memory_bytes: usize) -> Result<Self, LetterError> {
        let mut resolver = Self::dry_run(client, topic, memory_bytes);
        match fence(client, topic).await {
            Err(LetterError::Forbidden(_)) => resolver.mode = Mode::Unrecorded,
            fencing => {
                resolver.mode = Mode::Recording(Box::new((fencing?, client.producer(ProducerConfig::default()))));
                resolver.clean_up().await?;
            }
        }
        Ok(resolver)
    }

    /// A resolver that writes nothing.
    pub fn dry_run(client: &'a Client, topic: &'a str, memory_bytes: usize) -> Self {
        let redelivery = Redelivery::new(client, memory_bytes);
        Self {
            client,
            topic,
            entries: HashMap::new(),
            copies: HashMap::new(),
            forced: None,
            undone: None,
            memory_bytes,
            mode: Mode::DryRun,
            redelivery,
            watch: ResultWatch::new(client, topic, memory_bytes),
        }
    }

    /// A warning for a user whose replays are not recorded.
    pub fn warning(&self) -> Option<String> {
        let warning =
            "a replayed letter stays open, and one that another user has replayed would be published again, because";
        matches!(self.mode, Mode::Unrecorded).then(|| format!("{warning} {}", LetterError::denied(self.topic)))
    }

    /// Reads the states of the letters that the next calls are about. Any other letter counts as open.
    ///
    /// # Errors
    /// If the states cannot be read.
    pub async fn load(&mut self, records: &[&ConsumedRecord]) -> Result<(), LetterError> {
        self.copies = copies::find(self.client, self.topic, self.memory_bytes, records).await?;
        let ids: HashSet<LetterId> = records.iter().flat_map(|record| self.with_copies(Letter(record).id())).collect();
        let entries = &mut self.entries;
        entries.clear();
        let set = |id, entry| match entry {
            Some(entry) => drop(entries.insert(id, entry)),
            None => drop(entries.remove(&id)),
        };
        match read_entries(self.client, self.topic, |id| ids.contains(&id), set).await {
            Err(LetterError::Forbidden(_)) if !matches!(self.mode, Mode::Recording(_)) => Ok(()),
            read => read,
        }
    }

    /// Lets the next replay of a letter proceed, whatever earlier ones did.
    pub fn ignore_replays(&mut self, record: &ConsumedRecord) {
        let id = Letter(record).id();
        self.entries.remove(&id);
        self.forced = Some(id);
    }

    /// A letter's current state.
    pub fn state(&self, record: &ConsumedRecord) -> LetterState {
        self.entries.get(&Letter(record).id()).map_or(LetterState::Open, |entry| entry.state)
    }

    /// Dismisses those of the letters and their copies that are open.
    ///
    /// # Errors
    /// If the states cannot be written.
    pub async fn dismiss(&mut self, ids: &[LetterId]) -> Result<(), LetterError> {
        self.check_recording()?;
        let ids = Vec::from_iter(ids.iter().flat_map(|id| self.with_copies(*id)));
        for ids in ids.chunks(TRANSACTION_STATES_MAX) {
            let dismissal = |id: &LetterId| {
                let attempt = match self.entries.get(id) {
                    Some(entry) if entry.state != LetterState::Open => return None,
                    entry => entry.and_then(|entry| entry.attempt.clone()),
                };
                Some((*id, Some(Entry::new(LetterState::Dismissed, attempt))))
            };
            let entries = ids.iter().filter_map(dismissal).collect();
            self.commit(entries, None).await?;
        }
        Ok(())
    }

    /// Produces the record of a share group's letter again.
    ///
    /// # Errors
    /// [`LetterError`]. The replay can always be repeated.
    pub async fn replay_record(&mut self, record: &ConsumedRecord, fix: &Correction) -> Result<Outcome, LetterError> {
        if self.state(record) == LetterState::Replayed {
            return Ok(Outcome::AlreadyReplayed);
        }
        self.check_recording()?;
        let id = Letter(record).id();
        let is_replayed = |id| self.entries.get(&id).is_some_and(|entry| entry.state == LetterState::Replayed);
        let entries = self.with_copies(id).map(|id| (id, Some(Entry::new(LetterState::Replayed, None)))).collect();
        if self.forced != Some(id) && self.with_copies(id).any(is_replayed) {
            return self.commit(entries, None).await.map(|()| Outcome::AlreadyReplayed);
        }
        let copy = self.redelivery.record(Letter(record), fix).await?;
        self.commit(entries, Some(copy)).await?;
        Ok(if let Mode::DryRun = self.mode { Outcome::WouldWrite } else { Outcome::Wrote })
    }

    /// Writes the row of a connector's letter to its outbox again. [`Resolver::results`] shows what becomes of it.
    ///
    /// # Errors
    /// [`LetterError`]. The replay can always be repeated.
    pub async fn replay_row(
        &mut self,
        config: &ConnectorConfig,
        record: &ConsumedRecord,
        fix: &Correction,
    ) -> Result<Outcome, LetterError> {
        let (id, state) = (Letter(record).id(), self.state(record));
        if state == LetterState::Replayed {
            return Ok(Outcome::AlreadyReplayed);
        }
        let (letter, added) = corrected(config, record, fix)?;
        if !added.is_empty() {
            RowWriter::connect(config, &letter).await?.check_columns(&added).await?;
        }
        let is_forced = self.forced == Some(id);
        if !is_forced && self.is_listed_as_undone(record).await? {
            return Err(LetterError::Refused(format!(
                "a failover or a restore has undone this event. {UNDONE_ADVICE}"
            )));
        }
        let mut writer = RowWriter::connect(config, &letter).await?;
        let id_of = |letter: &DeadLetter| Some(letter.row.as_ref()?.get(&config.router.event_id)?.as_str()?.to_owned());
        let former_id = record.value.as_ref().and_then(|value| id_of(&DeadLetter::read(value).ok()?));
        let mut event_id = Letter(record).event_id().map(str::to_owned);
        if former_id != id_of(&letter) {
            writer.former_id = former_id;
            event_id = id_of(&letter);
        }
        writer.expected_version.clone_from(&fix.version);
        let destination = route(config, Some(&writer), &letter, fix).await;
        if let Mode::DryRun = self.mode {
            check_route(config, destination, is_forced)?;
            check_record(self.client, config, &writer, &letter, fix, is_forced).await?;
            return Ok(Outcome::WouldWrite);
        }
        if !is_forced && writer.may_be_undone().await? {
            let reason = "the outbox lacks this event's row, and the database has lost its slot or commits";
            return Err(LetterError::Refused(format!(
                "{reason}, so the event may be undone. Let pillion recover first"
            )));
        }
        if matches!(self.mode, Mode::Unrecorded) {
            writer.prepare_receipt().await?;
        }
        if let Some(attempt) = self.entries.get(&id).and_then(|entry| entry.attempt.as_ref()) {
            let unknown = "an earlier replay did not finish, and the outbox does not show whether it took effect. If \
                its timeline shows that the event was published, dismiss the letter; otherwise run the replay again with --force";
            if writer.has_committed(attempt).await?.ok_or_else(|| LetterError::Refused(unknown.into()))? {
                return self.mark_replayed(id).await.map(|()| Outcome::AlreadyReplayed);
            }
        }
        let receipt = format!("{RECEIPT_PREFIX}{id}");
        if !is_forced && writer.has_receipt(&receipt).await? {
            return self.mark_replayed(id).await.map(|()| Outcome::AlreadyReplayed);
        }
        let destination = check_route(config, destination, is_forced)?;
        check_record(self.client, config, &writer, &letter, fix, is_forced).await?;
        self.watch.prepare(destination.as_deref()).await;
        let (is_replaced, attempt) =
            writer.write(&Vec::from_iter(fix.values(config).map(|(column, _)| column))).await?;
        if matches!(self.mode, Mode::Unrecorded) && !writer.add_receipt(&receipt).await? && !is_forced {
            return self.mark_replayed(id).await.map(|()| Outcome::AlreadyReplayed);
        }
        self.commit(vec![(id, Some(Entry::new(state, Some(attempt))))], None).await?;
        writer.commit().await?;
        self.mark_replayed(id).await?;
        self.watch.add(id, event_id.as_deref());
        Ok(if is_replaced { Outcome::Replaced } else { Outcome::Wrote })
    }

    /// The results of the rows that were written since the last call. It waits up to five seconds for each next one.
    pub async fn results(&mut self) -> HashMap<LetterId, ReplayResult> {
        self.watch.finish().await
    }

    async fn is_listed_as_undone(&mut self, record: &ConsumedRecord) -> Result<bool, LetterError> {
        let listed = match &mut self.undone {
            Some(listed) => listed,
            // The cluster would log a denied request.
            unread if !access::is_visible(self.client, undone::TOPIC).await? => unread.insert(Vec::new()),
            unread => {
                let listed = undone::current_records(self.client).await;
                unread.insert(listed.map_err(|error| LetterError::Cluster(error.to_string()))?)
            }
        };
        Ok(listed.iter().any(|records| records.contains(record)))
    }

    fn with_copies(&self, id: LetterId) -> impl Iterator<Item = LetterId> {
        self.copies.get(&id).into_iter().flatten().copied().chain([id])
    }

    fn check_recording(&self) -> Result<(), LetterError> {
        if let Mode::Unrecorded = self.mode { Err(LetterError::denied(self.topic)) } else { Ok(()) }
    }

    /// Removes the states of letters that are no longer in their topic. It checks the oldest states, a batch at a time.
    async fn clean_up(&mut self) -> Result<(), LetterError> {
        let mut expired = HashSet::new();
        let note = |id, entry: Option<Entry>| match entry {
            Some(_) if expired.len() < States::BATCH => drop(expired.insert(id)),
            Some(_) => {}
            None => drop(expired.remove(&id)),
        };
        read_entries(self.client, self.topic, |_| true, note).await?;
        if expired.len() < CLEANUP_STATES_MIN {
            return Ok(());
        }
        scan(self.client, self.topic, self.memory_bytes, |record| {
            expired.remove(&Letter(record).id());
            Ok(())
        })
        .await?;
        for ids in Vec::from_iter(expired).chunks(TRANSACTION_STATES_MAX) {
            self.commit(ids.iter().map(|id| (*id, None)).collect(), None).await?;
        }
        Ok(())
    }

    /// Uses no transaction, because the row is committed even if this resolver has been fenced since.
    async fn mark_replayed(&mut self, id: LetterId) -> Result<(), LetterError> {
        let entry = Entry::new(LetterState::Replayed, None);
        if let Mode::Recording(producers) = &self.mode {
            producers.1.send(states::record(self.topic, id, Some(&entry))).await?.await?;
        }
        self.entries.insert(id, entry);
        Ok(())
    }

    async fn commit(
        &mut self,
        entries: Vec<(LetterId, Option<Entry>)>,
        copy: Option<ProducerRecord>,
    ) -> Result<(), LetterError> {
        let (Mode::Recording(producers), false) = (&self.mode, entries.is_empty()) else { return Ok(()) };
        let states = entries.iter().map(|(id, entry)| states::record(self.topic, *id, entry.as_ref()));
        let records = Vec::from_iter(copy.into_iter().chain(states).map(|record| (record, None)));
        let transaction = producers.0.begin().await?;
        if let Err(error) = transaction.send_all(records).await {
            transaction.abort().await?;
            return Err(error.into());
        }
        transaction.commit().await?;
        self.entries.extend(entries.into_iter().filter_map(|(id, entry)| Some((id, entry?))));
        Ok(())
    }
}

async fn fence(client: &Client, topic: &str) -> Result<TransactionalProducer, LetterError> {
    access::check_states(client, topic, &[AclOperation::Read, AclOperation::Write]).await?;
    let (admin, names) = (client.admin(), [state_topic(topic)]);
    let mut config = TransactionalConfig::new(transactional_id(topic));
    config.transaction_timeout = TIMEOUT;
    // A broker learns of a new topic with a delay, and a topic that seems missing would read as "all open".
    for _ in 0..100 {
        match admin.describe_topics(&names).await {
            Ok(_) => return Ok(client.transactional_producer(config).await?),
            Err(error) if is_unknown(&error) => {}
            Err(error) => return Err(error.into()),
        }
        let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
        let new = NewTopic { partitions: 1, configs, ..NewTopic::new(&names[0]) };
        if let Some(Err(error)) = admin.create_topics(vec![new], TIMEOUT).await?.pop().map(|outcome| outcome.result)
            && error.error_code() != Some(ErrorCode::TopicAlreadyExists)
        {
            return Err(match LetterError::from(error) {
                LetterError::Cluster(cause) => {
                    LetterError::Cluster(format!("{cause}. Create {} with cleanup.policy=compact", names[0]))
                }
                denial => denial,
            });
        }
        tokio::time::sleep(TIMEOUT / 100).await;
    }
    Err(LetterError::Cluster(format!("the new topic {} is not available yet; try again", names[0])))
}

/// The corrected letter, and the columns that it did not have.
fn corrected<'a>(
    config: &'a ConnectorConfig,
    record: &ConsumedRecord,
    fix: &'a Correction,
) -> Result<(DeadLetter, Vec<&'a String>), LetterError> {
    let (mut letter, router) = (DeadLetter::read(record.value.as_deref().unwrap_or_default())?, &config.router);
    if fix.topic.is_some() {
        let column = &router.route_by;
        return Err(LetterError::Refused(format!("a row's topic comes from a column; use --column {column}=VALUE")));
    }
    let mut added = Vec::new();
    for (column, value) in fix.values(config) {
        if letter.row.as_mut().is_some_and(|row| row.insert(column.clone(), ().into()).is_none()) {
            added.push(column);
        }
        letter.mend(column, value.as_deref())?;
    }
    Ok((letter, added))
}

/// The topic that a replay of a connector's letter would publish to, if it can be determined.
pub async fn destination(config: &ConnectorConfig, record: &ConsumedRecord, fix: &Correction) -> Option<String> {
    let (letter, _) = corrected(config, record, fix).ok()?;
    let writer = RowWriter::connect(config, &letter).await.ok();
    route(config, writer.as_ref(), &letter, fix).await?.ok()
}

/// Routes a corrected letter by the value that its replay would write; `None` if that value is unknown.
async fn route(
    config: &ConnectorConfig,
    writer: Option<&RowWriter<'_>>,
    letter: &DeadLetter,
    fix: &Correction,
) -> Option<Result<String, RouteError>> {
    let router = &config.router;
    let stored = match writer {
        Some(writer) if fix.values(config).all(|(column, _)| *column != router.route_by) => {
            writer.stored(&router.route_by).await
        }
        _ => None,
    };
    let value = match (stored, &letter.row) {
        (Some(stored), _) => stored,
        (None, Some(row)) => row.get(&router.route_by)?.as_str().map(str::to_owned),
        (None, None) => {
            let members: serde_json::Value = serde_json::from_str(&letter.message.as_ref()?.content).ok()?;
            Some(members.get(&router.route_by)?.as_str()?.to_owned())
        }
    };
    let route = TopicRoute::new(&router.topic_regex, &router.topic_replacement).ok()?;
    Some(value.ok_or(RouteError::NoRoute).and_then(|value| Ok(route.topic(&value)?.to_string())))
}

/// Refuses a row without a valid topic. With `on.error=wait`, it would hold up all later events.
fn check_route(
    config: &ConnectorConfig,
    destination: Option<Result<String, RouteError>>,
    is_forced: bool,
) -> Result<Option<String>, LetterError> {
    match destination {
        Some(Err(error)) if !is_forced => Err(LetterError::Refused(format!(
            "nothing was written, because the event would fail again unless you correct its {}: {error}",
            config.router.route_by
        ))),
        destination => Ok(destination.and_then(Result::ok)),
    }
}

/// Refuses a row for which the connector could create no record, or whose record the topic would reject.
async fn check_record(
    client: &Client,
    config: &ConnectorConfig,
    writer: &RowWriter<'_>,
    letter: &DeadLetter,
    fix: &Correction,
    is_forced: bool,
) -> Result<(), LetterError> {
    if is_forced {
        return Ok(());
    }
    let corrected = Vec::from_iter(fix.values(config).map(|(column, _)| column));
    let Some(reason) = Box::pin(forecast::failure(client, config, writer, &corrected)).await else { return Ok(()) };
    // The reason would be confusing if it concerned values that the user has not seen.
    if let Some(version) = &fix.version
        && *version != ReplayValues::of_row(config, letter).await?.version
    {
        return Err(WriteBackError::Changed.into());
    }
    Err(LetterError::Refused(format!("nothing was written, because the event would fail again: {reason}")))
}
