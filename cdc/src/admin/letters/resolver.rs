//! Replays and dismisses dead letters.
//!
//! Invariant: a letter is replayed at most once. A resolver fences all earlier ones before it reads the states, so it
//! can commit only while its view of them is current. A share group's record is in the same Kafka transaction as its
//! state. A row's PostgreSQL transaction commits only after its id is stored, so a later resolver can ask for its outcome.

use std::collections::HashSet;
use std::time::Duration;

use pillion_client::{
    Client, ConsumedRecord, ErrorCode, NewTopic, Producer, ProducerConfig, ProducerRecord, TransactionalConfig,
    TransactionalProducer,
};

use super::redelivery::Redelivery;
use super::states::{self, Entry, STATES_MAX};
use super::{Letter, LetterError, LetterId, LetterState, States, scan, state_topic, transactional_id};
use crate::admin::dead_letter::{DeadLetter, RowWriter};
use crate::config::ConnectorConfig;
use crate::readback::is_unknown;

/// A crashed resolver delays readers of the states for about this long.
const TIMEOUT: Duration = Duration::from_secs(10);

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

/// Changes the states of one dead-letter topic. After [`LetterError::Cluster`] or [`LetterError::Forbidden`], discard it.
pub struct Resolver<'a> {
    topic: &'a str,
    states: States,
    /// `None` in a dry run.
    producers: Option<(TransactionalProducer, Producer)>,
    redelivery: Redelivery<'a>,
}

impl<'a> Resolver<'a> {
    /// Creates the state topic if it is missing, and fences other resolvers. A record may take `memory_bytes`.
    ///
    /// # Errors
    /// If the states cannot be read or written.
    pub async fn open(client: &'a Client, topic: &'a str, memory_bytes: usize) -> Result<Self, LetterError> {
        let fencing = fence(client, topic).await.map_err(|error| error.with_grant(topic))?;
        let mut resolver = Self::dry_run(client, topic, memory_bytes).await?;
        resolver.producers = Some((fencing, client.producer(ProducerConfig::default())));
        if resolver.states.ids().len() >= STATES_MAX / 20 {
            let mut expired: HashSet<LetterId> = resolver.states.ids().collect();
            scan(client, topic, memory_bytes, |record| {
                expired.remove(&Letter(record).id());
                Ok(())
            })
            .await?;
            for ids in Vec::from_iter(expired).chunks(1000) {
                resolver.commit(ids.iter().map(|id| (*id, None)).collect(), None).await?;
            }
        }
        Ok(resolver)
    }

    /// A resolver that writes nothing.
    ///
    /// # Errors
    /// If the states cannot be read.
    pub async fn dry_run(client: &'a Client, topic: &'a str, memory_bytes: usize) -> Result<Self, LetterError> {
        let states = States::read(client, topic).await?;
        Ok(Self { topic, states, producers: None, redelivery: Redelivery::new(client, memory_bytes) })
    }

    /// A letter's current state.
    pub fn state(&self, record: &ConsumedRecord) -> LetterState {
        self.states.of(record)
    }

    /// Dismisses those of the letters that are open, in one transaction.
    ///
    /// # Errors
    /// If the states cannot be written.
    pub async fn dismiss(&mut self, ids: &[LetterId]) -> Result<(), LetterError> {
        let open = ids.iter().copied().filter(|id| self.states.get(*id) == LetterState::Open);
        let entry = |id| (id, Some(Entry::new(LetterState::Dismissed, self.states.attempt(id).cloned())));
        let entries = open.map(entry).collect();
        self.commit(entries, None).await
    }

    /// Produces the record of a share group's letter again.
    ///
    /// # Errors
    /// [`LetterError`]. The replay can always be repeated.
    pub async fn replay_record(&mut self, record: &ConsumedRecord, fix: &Correction) -> Result<Outcome, LetterError> {
        if self.state(record) == LetterState::Replayed {
            return Ok(Outcome::AlreadyReplayed);
        }
        let copy = self.redelivery.record(Letter(record), fix).await?;
        self.commit(vec![(Letter(record).id(), Some(Entry::new(LetterState::Replayed, None)))], Some(copy)).await?;
        Ok(if self.producers.is_some() { Outcome::Wrote } else { Outcome::WouldWrite })
    }

    /// Writes the row of a connector's letter to its outbox again.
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
        let letter = corrected(config, record, fix)?;
        if self.producers.is_none() {
            return Ok(Outcome::WouldWrite);
        }
        let writer = RowWriter::connect(config, &letter).await?;
        if let Some(attempt) = self.states.attempt(id) {
            let unknown = "an earlier replay is still running, or is too old for PostgreSQL to know its outcome. Try \
                again, or check the event with `pillion outbox audit` and dismiss the letter";
            if writer.has_committed(attempt).await?.ok_or_else(|| LetterError::Refused(unknown.into()))? {
                return self.mark_replayed(id).await.map(|()| Outcome::AlreadyReplayed);
            }
        }
        let (is_replaced, attempt) = writer.write().await?;
        self.commit(vec![(id, Some(Entry::new(state, Some(attempt))))], None).await?;
        writer.commit().await?;
        self.mark_replayed(id).await?;
        Ok(if is_replaced { Outcome::Replaced } else { Outcome::Wrote })
    }

    /// Uses no transaction, because the row is committed even if this resolver has been fenced since.
    async fn mark_replayed(&mut self, id: LetterId) -> Result<(), LetterError> {
        let entry = Entry::new(LetterState::Replayed, None);
        if let Some((_, producer)) = &self.producers {
            producer.send(states::record(self.topic, id, Some(&entry))).await?.await?;
        }
        self.states.set(id, Some(entry))
    }

    async fn commit(
        &mut self,
        entries: Vec<(LetterId, Option<Entry>)>,
        copy: Option<ProducerRecord>,
    ) -> Result<(), LetterError> {
        let Some((producer, _)) = self.producers.as_ref().filter(|_| !entries.is_empty()) else { return Ok(()) };
        let mut records = Vec::from_iter(copy.map(|copy| (copy, None)));
        for (id, entry) in entries {
            records.push((states::record(self.topic, id, entry.as_ref()), None));
            self.states.set(id, entry)?;
        }
        let transaction = producer.begin().await?;
        if let Err(error) = transaction.send_all(records).await {
            transaction.abort().await?;
            return Err(error.into());
        }
        transaction.commit().await?;
        Ok(())
    }
}

async fn fence(client: &Client, topic: &str) -> Result<TransactionalProducer, LetterError> {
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
            let [name] = names;
            return Err(LetterError::Cluster(format!("{error}. Create {name} with cleanup.policy=compact")));
        }
        tokio::time::sleep(TIMEOUT / 100).await;
    }
    Err(LetterError::Cluster(format!("the new topic {} is not available yet; try again", names[0])))
}

fn corrected(config: &ConnectorConfig, record: &ConsumedRecord, fix: &Correction) -> Result<DeadLetter, LetterError> {
    let (mut letter, router) = (DeadLetter::read(record.value.as_deref().unwrap_or_default())?, &config.router);
    if fix.topic.is_some() {
        let column = &router.route_by;
        return Err(LetterError::Refused(format!("a row's topic comes from a column; use --column {column}=VALUE")));
    }
    let named = [(&router.event_key, &fix.key), (&router.event_payload, &fix.payload)];
    let named = named.into_iter().filter(|(_, value)| value.is_some());
    for (column, value) in named.chain(fix.columns.iter().map(|(column, value)| (column, value))) {
        letter.mend(column, value.as_deref())?;
    }
    Ok(letter)
}
