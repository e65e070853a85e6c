//! The redelivery of one record's event, which takes place only if the event is still as a person has seen it.

use serde::Deserialize;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::history::{self, History};
use super::later_events::LaterEvents;
use super::redelivery::{Choice, Redelivered, Redelivery};
use super::staging::{self, CONTENT, TABLE};
use crate::shortened;

/// The bytes of a key or a payload that an [`Excerpt`] has.
const EXCERPT_BYTES_MAX: usize = 2048;

/// An event that a subscription has received, and what has become of it. Its texts are users' data, and are shortened.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct EventState {
    /// The event's id.
    #[serde(deserialize_with = "shortened::name")]
    pub id: Option<String>,
    /// The event's type.
    #[serde(deserialize_with = "shortened::name")]
    pub event_type: Option<String>,
    /// The record's key.
    pub key: Option<Excerpt>,
    /// The record's value.
    pub payload: Option<Excerpt>,
    /// The record's timestamp.
    pub timestamp_ms: Option<i64>,
    /// The result of its latest delivery.
    pub standing: Standing,
    /// Whether the service wants its type.
    pub has_handler: bool,
    /// Its earlier deliveries.
    pub history: History,
    /// The handled events that follow it in its key.
    #[serde(skip)]
    pub later_events: LaterEvents,
    /// The hash by which it is remembered.
    hash: String,
}

/// The beginning of a key or a payload.
#[derive(Debug, Clone, Deserialize)]
pub struct Excerpt {
    /// Up to 2 KiB, in hexadecimal.
    pub hex: String,
    /// The number of all its bytes.
    pub length: usize,
}

/// The result of an event's latest delivery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Standing {
    /// It is in the table of events.
    Waiting,
    /// Its type has no handler yet, and the first one will get it.
    SetAside,
    /// Its type had no handler.
    Ignored,
    /// A handler or an operator has discarded it.
    Discarded,
    /// A handler has committed it.
    Handled,
    /// It is too old to be remembered, or was never delivered.
    #[default]
    Unknown,
}

/// The result of [`redeliver_event`].
#[derive(Debug)]
pub enum Attempt {
    /// The event was added.
    Redelivered(Redelivered),
    /// Nothing was changed, because the event has this state, which is another one or allows no redelivery.
    Refused(Box<EventState>),
    /// The record has expired, cannot be read, is undone, or has not been delivered.
    Missing,
}

impl EventState {
    /// A text that changes with each redelivery and each result of one, and when later events of its key were first handled.
    pub fn version(&self) -> String {
        self.version_with(self.may_follow_later_events())
    }

    /// Whether a redelivery would add the event.
    pub fn can_be_redelivered(&self) -> bool {
        self.has_handler && !matches!(self.standing, Standing::Waiting | Standing::SetAside)
    }

    /// Whether the event itself is as it was at that version, whatever has happened to the later events of its key.
    pub fn is_unchanged_since(&self, version: &str) -> bool {
        version == self.version_with(false) || version == self.version_with(true)
    }

    /// A person who has accepted the risk of later events need not accept it again if it has gone.
    fn is_accepted_by(&self, version: &str) -> bool {
        version == self.version() || version == self.version_with(true)
    }

    fn may_follow_later_events(&self) -> bool {
        self.later_events.handled > 0 || self.later_events.may_be_more
    }

    fn version_with(&self, may_follow_later_events: bool) -> String {
        let Self { hash, standing, history, .. } = self;
        format!("{hash}-{}-{}-{}", history.redeliveries, *standing as u8, u8::from(may_follow_later_events))
    }
}

/// Reads the state of a record's event; `None` if the record is [missing](Attempt::Missing).
///
/// # Errors
/// As [`Redelivery::prepare`].
pub async fn event_state(
    config: &SubscriptionConfig,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<Option<EventState>> {
    let choice = choice(topic, partition, offset);
    let redelivery = Redelivery::prepare(config, &choice).await?;
    read(redelivery.database(), redelivery.plan.later_events.clone()).await
}

/// Redelivers a record's event if it still has the [`version`](EventState::version) that a person has seen.
///
/// The check and the insertion hold the locks that every other way of adding an event needs, so of two calls with one
/// version, at most one succeeds.
///
/// # Errors
/// As [`Redelivery::prepare`] and [`Redelivery::execute`].
pub async fn redeliver_event(
    config: &SubscriptionConfig,
    topic: &str,
    partition: i32,
    offset: i64,
    version: &str,
) -> Result<Attempt> {
    let choice = choice(topic, partition, offset);
    let mut redelivery = Redelivery::prepare(config, &choice).await?;
    // A refusal that is certain already need not wait for the locks.
    match read(redelivery.database(), redelivery.plan.later_events.clone()).await? {
        None => return Ok(Attempt::Missing),
        Some(state) if !state.can_be_redelivered() => return Ok(Attempt::Refused(Box::new(state))),
        Some(_) => {}
    }
    let later_events = redelivery.lock_keys().await?;
    Ok(match read(redelivery.database(), later_events).await? {
        None => Attempt::Missing,
        Some(state) if state.can_be_redelivered() && state.is_accepted_by(version) => {
            Attempt::Redelivered(redelivery.execute_locked().await?)
        }
        Some(state) => Attempt::Refused(Box::new(state)),
    })
}

fn choice(topic: &str, partition: i32, offset: i64) -> Choice {
    Choice { topics: vec![topic.to_owned()], record: Some((partition, offset)), ..Choice::default() }
}

/// Reads the copied record's state from one snapshot of the tables.
async fn read(database: &Database<'_>, later_events: LaterEvents) -> Result<Option<EventState>> {
    let is_skipped = staging::is_skipped(database);
    let is_remembered = history::is_remembered(database);
    let history = history::json_of_copied(database, "skip.standing = 'discarded'");
    let table = database.name("");
    let skipped = database.sql("{table_skipped} s LEFT JOIN {table_types} USING (name)");
    let is_set_aside = database.sql("{is_set_aside}");
    let wanted = database.name("_wanted");
    let query = format!(
        "SELECT json_build_object('hash', c.hash, 'id', left(c.id, 201), 'event_type', left(c.type, 201), 'key', {key}, 'payload', {payload},
            'timestamp_ms', (extract(epoch FROM c.record_time) * 1000)::int8, 'history', {history},
            'has_handler', (coalesce(nullif(c.type, ''), c.topic) <> ALL ({wanted}())) IS NOT TRUE,
            'standing', CASE WHEN c.content IN (SELECT {CONTENT} FROM {table} e WHERE {has_chosen_key}) THEN 'waiting'
                ELSE coalesce(skip.standing, CASE WHEN {is_remembered} THEN 'handled' ELSE 'unknown' END) END)
         FROM {TABLE} c LEFT JOIN LATERAL (
            SELECT CASE WHEN s.is_discarded THEN 'discarded' WHEN {is_set_aside} THEN 'set-aside' ELSE 'ignored' END
            FROM {skipped} WHERE {is_skipped} LIMIT 1) skip (standing) ON true",
        key = excerpt("c.key"),
        payload = excerpt("c.payload"),
        has_chosen_key = staging::has_chosen_key(),
    );
    let state: Option<EventState> = database.value(&query).await?;
    Ok(state.map(|state| EventState { later_events, ..state }))
}

fn excerpt(column: &str) -> String {
    format!(
        "(SELECT json_build_object('hex', encode(substr(bytes, 1, {EXCERPT_BYTES_MAX}), 'hex'), 'length', length(bytes))
         FROM (SELECT CASE c.encoding WHEN 'base64' THEN decode({column}, 'base64') ELSE convert_to({column}, 'UTF8') END) f (bytes)
         WHERE bytes IS NOT NULL)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_outdated_by_a_redelivery_by_another_result_and_by_a_risk_that_it_did_not_show() {
        let seen = EventState { standing: Standing::Handled, ..EventState::default() };
        let redelivered = EventState { history: History { redeliveries: 1, ..seen.history }, ..seen.clone() };
        let discarded = EventState { standing: Standing::Discarded, ..seen.clone() };
        let followed =
            |handled| EventState { later_events: LaterEvents { handled, ..LaterEvents::default() }, ..seen.clone() };

        assert!(seen.is_accepted_by(&seen.version()));
        for changed in [redelivered, discarded, followed(1)] {
            assert!(!changed.is_accepted_by(&seen.version()), "{changed:?}");
        }
        assert!(followed(2).is_accepted_by(&followed(1).version()));
        assert!(seen.is_accepted_by(&followed(1).version()));
    }
}
