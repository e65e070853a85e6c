//! Lists dead letters a page at a time. Each request reads the whole topic, and keeps only its page in memory.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use axum::extract::{Query, State};
use axum::{Extension, Json};
use pillion_cdc::admin::letters::{self, Count, Letter, LetterId, LetterState, Owner};
use pillion_client::{Client, ConsumedRecord};
use serde::Deserialize;
use serde_json::{Value, json};

use super::summary::{Place, Summary};
use super::{Scope, record_bytes};
use crate::api::Api;
use crate::api::error::ApiError;
use crate::memory::Reservation;
use crate::viewer::Role;
use crate::watched::WatchedConnector;

const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: usize = 100;
/// The column with the event's type in the letters of an unknown connector.
const DEFAULT_TYPE_COLUMN: &str = "type";

#[derive(Debug, Deserialize)]
pub(in crate::api) struct Listing {
    connector: Option<String>,
    topic: Option<String>,
    #[serde(default)]
    search: String,
    limit: Option<usize>,
    resume: Option<String>,
}

/// A letter's place in the list, which is also the cursor. The open letters come first, from the oldest, because that is
/// the order in which to replay them. The closed ones follow, from the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank([i64; 4]);

impl Rank {
    fn of(place: Place, is_open: bool) -> Self {
        let directed = |number: i64| if is_open { number } else { !number };
        Self([
            i64::from(!is_open),
            directed(place.timestamp_ms),
            directed(place.partition.into()),
            directed(place.offset),
        ])
    }

    fn parse(cursor: &str) -> Option<Self> {
        let numbers: Option<Vec<i64>> = cursor.splitn(4, '_').map(|number| number.parse().ok()).collect();
        Some(Self(numbers?.try_into().ok()?))
    }

    fn cursor(self) -> String {
        self.0.map(|number| number.to_string()).join("_")
    }
}

/// A letter on the page.
struct Listed {
    summary: Summary,
    id: LetterId,
    event: Option<u64>,
}

/// The first `limit` letters after a cursor, among those that are offered in any order.
struct Selection<T> {
    after: Option<Rank>,
    limit: usize,
    kept: BTreeMap<Rank, T>,
    has_more: bool,
}

impl<T> Selection<T> {
    fn new(after: Option<Rank>, limit: usize) -> Self {
        Self { after, limit, kept: BTreeMap::new(), has_more: false }
    }

    fn offer(&mut self, rank: Rank, create: impl FnOnce() -> T) {
        if Some(rank) <= self.after {
            return;
        }
        if self.kept.len() == self.limit {
            self.has_more = true;
            match self.kept.last_entry() {
                Some(last) if rank < *last.key() => drop(last.remove()),
                _ => return,
            }
        }
        self.kept.insert(rank, create());
    }

    fn resume(&self) -> Option<String> {
        self.kept.last_key_value().filter(|_| self.has_more).map(|(rank, _)| rank.cursor())
    }
}

/// Handles `GET /api/dead-letters`. `total` counts the matches of the search, and `all` and `open` ignore it.
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Json<Value>, ApiError> {
    let invalid_cursor = || ApiError::bad("resume must be the value from the previous page");
    let after = listing.resume.as_deref().map(|cursor| Rank::parse(cursor).ok_or_else(invalid_cursor)).transpose()?;
    let mut page = Selection::new(after, listing.limit.unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX));
    let search = listing.search.trim().to_lowercase();
    let scope = Scope::of(&api, listing.connector.as_deref(), listing.topic.as_deref()).await?;
    let user = api.cluster.for_leader().await?;
    let writers = writers(&api, &scope).await;
    let mut counts = Counts::default();
    let warning =
        letters::scan_with_states((&user, &scope.client), &scope.topic, record_bytes(&memory), |record, state| {
            let source = Letter(record).source();
            // A connector claims a letter without a source, but a topic's page must not send the user to it.
            let may_claim = source.is_some() || scope.connector.is_some();
            let writer =
                writers.iter().find(|(_, owner)| may_claim && owner.owns(source)).map(|(connector, _)| connector);
            let is_open = state == Some(LetterState::Open);
            if scope.connector.is_some() && writer.is_none() {
                counts.others += 1;
                counts.others_open += u64::from(is_open);
                return;
            }
            counts.all += 1;
            counts.open += u64::from(is_open);
            let type_column = writer.map_or(DEFAULT_TYPE_COLUMN, |connector| &connector.config.router.event_type);
            if !search.is_empty() && !Summary::of(record, state, type_column).matches(&search) {
                return;
            }
            counts.matches += 1;
            page.offer(Rank::of(Place::of(record), is_open), || {
                let mut summary = Summary::of(record, state, type_column);
                summary.connector = writer.map(|connector| connector.name.clone());
                Listed { summary, id: Letter(record).id(), event: event_of(record) }
            });
        })
        .await?;
    let open = warning.is_none().then_some(counts.open);
    if let Some((connector, open)) = scope.connector.as_ref().zip(open) {
        let before = api.watched.letters(&connector.name).and_then(Result::ok).unwrap_or_default();
        api.watched.set_letters(&connector.name, Some(Ok(Count { total: counts.all, open, ..before })));
    }
    let resume = page.resume();
    let mut listed = Vec::from_iter(page.kept.into_values());
    relate(&user, &scope.topic, &memory, &mut listed).await?;
    Ok(Json(json!({
        "topic": scope.topic,
        "total": counts.matches,
        "all": counts.all,
        "open": open,
        "others": counts.others,
        "othersOpen": warning.is_none().then_some(counts.others_open),
        "letters": Vec::from_iter(listed.iter().map(|one| &one.summary)),
        "resume": resume,
        "warning": warning,
    })))
}

#[derive(Default)]
struct Counts {
    all: u64,
    open: u64,
    matches: u64,
    /// The letters of other connectors than the scope's.
    others: u64,
    others_open: u64,
}

/// The scope's connector, or else those that write to its topic and that the user may see.
async fn writers(api: &Api, scope: &Scope) -> Vec<(WatchedConnector, Owner)> {
    let connectors = match &scope.connector {
        Some(connector) => vec![connector.clone()],
        None if api.watched.permits(Role::Monitor) => api.watched.connectors(),
        None => Vec::new(),
    };
    let mut writers = Vec::new();
    for connector in connectors.into_iter().filter(|connector| connector.config.dead_letter_topic == scope.topic) {
        let owner = Owner::of(&scope.client, &connector.config).await;
        writers.push((connector, owner));
    }
    writers
}

/// A hash that the letters of one event share, if the event has an id.
fn event_of(record: &ConsumedRecord) -> Option<u64> {
    let letter = Letter(record);
    let mut hasher = DefaultHasher::new();
    (letter.event_id()?, letter.source(), letter.group(), letter.origin()).hash(&mut hasher);
    Some(hasher.finish())
}

/// Connects each listed letter to the other letters of its event, which replays that failed again have caused.
async fn relate(client: &Client, topic: &str, memory: &Reservation, listed: &mut [Listed]) -> Result<(), ApiError> {
    let mut by_event: HashMap<u64, Vec<&mut Listed>> = HashMap::new();
    for one in listed {
        if let Some(event) = one.event {
            by_event.entry(event).or_default().push(one);
        }
    }
    if by_event.is_empty() {
        return Ok(());
    }
    let note = |record: &ConsumedRecord| {
        for one in event_of(record).and_then(|event| by_event.get_mut(&event)).into_iter().flatten() {
            // The copies of a letter share its id.
            if one.id != Letter(record).id() {
                one.summary.relate(Place::of(record));
            }
        }
        Ok(())
    };
    Ok(letters::scan(client, topic, record_bytes(memory), note).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_each_letter_once_with_the_oldest_open_one_first() {
        let mut listed = Vec::new();
        let mut after = None;
        loop {
            let mut page = Selection::new(after, 2);
            for offset in [3, 0, 5, 1, 4, 2] {
                let place = Place { timestamp_ms: 7, partition: 0, offset };
                page.offer(Rank::of(place, offset % 2 == 1), || offset);
            }
            listed.extend(page.kept.values().copied());
            let Some(cursor) = page.resume() else { break };
            after = Some(Rank::parse(&cursor).unwrap());
        }
        assert_eq!(listed, [1, 3, 5, 4, 2, 0]);
    }
}
