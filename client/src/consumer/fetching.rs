//! Fetches: which are sent, and what becomes of their answers.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pillion_trace_context::clock::now_ms;
use pillion_wire::ErrorCode;
use pillion_wire::messages::FetchRequest;
use tokio::sync::oneshot;

use super::assigned::Reaction;
use super::continuity::Source;
use super::merging::{Backlog, Next};
use super::request::{self, Wanted};
use super::{Consumer, Side};
use crate::connection::{Connection, ConnectionError};

const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// A fetch under way.
pub(super) struct Fetch {
    pub(super) wanted: Vec<Wanted>,
    version: i16,
    requested_at: Instant,
    pub(super) connection: Arc<Connection>,
    pub(super) answer: oneshot::Receiver<Result<Bytes, ConnectionError>>,
}

impl Consumer {
    /// Sends a fetch to every broker that has none under way and leads partitions with nothing left to hand out.
    pub(super) fn send_fetches(&mut self) {
        if self.needs_large_fetch() {
            return;
        }
        let now = Instant::now();
        let cluster = self.client.metadata.cluster();
        let mut by_leader: BTreeMap<i32, Vec<Wanted>> = BTreeMap::new();
        let mut occupied = HashSet::new();
        let (is_blocked, next) = (self.earliest().is_none(), self.next_batches());
        let first = next.iter().min().filter(|first| is_blocked && **first != Next::Nothing);
        // Of dropped batches with equal times, a response may have room for only one.
        let earliest = next.iter().position(|it| Some(it) == first);
        let is_awaited = |index: usize| {
            first.is_some() && next.get(index) == first && (first == Some(&Next::Unknown) || earliest == Some(index))
        };
        for index in 0..self.assigned.len() {
            let assigned = &self.assigned[index];
            let leader = cluster.leader(&assigned.topic, assigned.partition);
            // A fetch without this partition could hold it up for as long as the broker waits.
            if assigned.fetched.is_some() || matches!(next.get(index), Some(Next::At(_))) && !is_awaited(index) {
                occupied.extend(leader.map(|(node, _)| node));
                continue;
            }
            let Some(position) = assigned.fetch_from(now) else { continue };
            let Some((node, leader_epoch)) = leader else {
                self.client.metadata.track(&assigned.topic, false);
                self.client.metadata.request();
                self.pause(index);
                continue;
            };
            by_leader.entry(node).or_default().push(Wanted {
                index,
                generation: assigned.generation,
                topic: assigned.topic.clone(),
                topic_id: cluster.topic(&assigned.topic).map_or_else(uuid::Uuid::nil, |topic| topic.id),
                partition: assigned.partition,
                leader_epoch,
                position,
            });
        }
        for (node, wanted) in by_leader {
            let is_needed = !occupied.contains(&node) || wanted.iter().any(|it| is_awaited(it.index));
            if is_needed && !self.fetches.contains_key(&node) {
                self.send_fetch(node, wanted, &is_awaited);
            }
        }
    }

    /// `is_awaited` selects the partitions without which a merge cannot continue.
    fn send_fetch(&mut self, node: i32, mut wanted: Vec<Wanted>, is_awaited: &dyn Fn(usize) -> bool) {
        let Some(connection) = self.pool.established(node) else { return self.connect(node) };
        // A broker fills the response in the order of the request, so a fixed order would starve the last partitions.
        let first = self.fetch_count % wanted.len();
        wanted.rotate_left(first);
        let mut config = self.config.clone();
        if wanted.iter().any(|it| is_awaited(it.index)) {
            wanted.sort_by_key(|it| !is_awaited(it.index));
            (config.fetch_max_wait, config.max_partition_fetch_bytes) = (Duration::ZERO, self.make_room());
        }
        self.fetch_count = self.fetch_count.wrapping_add(1);
        for wanted in &wanted {
            self.client.metadata.track(&wanted.topic, false);
            let source = Source::new(wanted.topic_id, &connection);
            self.has_changed_source |=
                *self.assigned[wanted.index].source.get_or_insert_with(|| source.clone()) != source;
        }
        let version = match connection.version::<FetchRequest>(request::newest_version(&wanted)) {
            Ok(version) => version,
            Err(error) => {
                wanted.iter().for_each(|wanted| self.pause(wanted.index));
                return self.failed.push_back(error.into());
            }
        };
        self.limit_response(&connection);
        let message = request::build(&config, version, &wanted);
        let timeout = self.config.fetch_max_wait + self.client.config.request_timeout;
        let answer = connection.exchange_later(&message, version, timeout);
        self.fetches.insert(node, Fetch { wanted, version, requested_at: Instant::now(), connection, answer });
    }

    fn connect(&mut self, node: i32) {
        if !self.connecting.insert(node) {
            return;
        }
        let (client, pool) = (self.client.clone(), self.pool.clone());
        self.side.spawn(async move {
            let cluster = client.metadata.cluster();
            let connected = match cluster.brokers.get(&node) {
                Some(broker) => pool.connection(broker).await.map(drop),
                None => Err(ConnectionError::UnknownBroker { node }),
            };
            if let Err(error) = &connected {
                tracing::debug!(
                    broker = node,
                    error = error as &dyn std::error::Error,
                    "the consumer cannot reach the broker"
                );
                client.metadata.request();
            }
            Side::Connected { node, failed: connected.is_err() }
        });
    }

    /// Takes in the answer to a fetch, or its absence.
    pub(super) fn absorb(&mut self, node: i32, fetch: &Fetch, answer: Result<Bytes, ConnectionError>) {
        let has_limit_size = answer.as_ref().is_ok_and(|frame| frame.len() == self.small_response_bytes());
        let decoded = answer.and_then(|frame| fetch.connection.decode::<FetchRequest>(&frame, fetch.version));
        if let Some(ration) = &mut self.fetch_ration {
            if has_limit_size && decoded.is_err() {
                ration.truncated.insert(node);
                return;
            }
            ration.truncated.remove(&node);
        }
        let response = match decoded {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(broker = node, error = &error as &dyn std::error::Error, "fetch failed");
                self.client.metadata.request();
                self.pause_all(&fetch.wanted);
                if let ConnectionError::Decode { .. } = error {
                    self.failed.push_back(error.into());
                }
                return;
            }
        };
        self.client.connector.throttling.apply(&fetch.connection, "Fetch", response.throttle_time_ms);
        if !ErrorCode::from_code(response.error_code).is_ok() {
            self.pause_all(&fetch.wanted);
            return;
        }
        let answers = request::answers(response, fetch.version, &fetch.wanted);
        // Compaction may have left no batch before a partition's end.
        let is_empty = answers.iter().all(|(_, answer)| answer.fetched.is_exhausted());
        for (wanted, mut answer) in answers {
            let Some(index) = self.index_of(&wanted) else { continue };
            if self.is_merging && answer.code.is_ok() {
                let end = if is_empty { 0 } else { answer.last_stable_offset };
                self.assigned[index].backlog =
                    Some(Backlog { requested_at: fetch.requested_at, end, dropped_ms: None });
                answer.fetched.plausible_ms = now_ms() + CLOCK_SKEW_MAX.as_millis() as i64;
            }
            match self.assigned[index].take_in(answer) {
                Reaction::Taken => {}
                Reaction::Wait { refresh } => {
                    if refresh {
                        self.client.metadata.request();
                    }
                    self.pause(index);
                }
                Reaction::Fail(failure) => {
                    self.failed.push_back(failure);
                    self.pause(index);
                }
            }
        }
    }
}

impl Consumer {
    /// Where a partition that was asked for stands now; `None` when it is not read any more, or from elsewhere.
    fn index_of(&self, wanted: &Wanted) -> Option<usize> {
        let stays = self.assigned.get(wanted.index).is_some_and(|assigned| assigned.generation == wanted.generation);
        if stays { Some(wanted.index) } else { self.place_of(wanted.generation) }
    }

    fn pause_all(&mut self, wanted: &[Wanted]) {
        for wanted in wanted {
            if let Some(index) = self.index_of(wanted) {
                self.pause(index);
            }
        }
    }
}

/// The first answer to any fetch under way; never when there is none.
pub(super) async fn next_answer(
    fetches: &mut HashMap<i32, Fetch>,
) -> (i32, Fetch, Result<Result<Bytes, ConnectionError>, oneshot::error::RecvError>) {
    std::future::poll_fn(|context| {
        let ready =
            fetches.iter_mut().find_map(|(node, fetch)| match std::pin::Pin::new(&mut fetch.answer).poll(context) {
                Poll::Ready(answer) => Some((*node, answer)),
                Poll::Pending => None,
            });
        match ready.and_then(|(node, answer)| Some((node, fetches.remove(&node)?, answer))) {
            Some(answered) => Poll::Ready(answered),
            None => Poll::Pending,
        }
    })
    .await
}
