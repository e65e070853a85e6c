//! Records of a topic, from where and as far as is asked; or one of them.
//!
//! Whoever reads sees what a consumer of committed records does. A search ends with its limit of records found, with the
//! partitions' ends as they were when it began, or with a bound on time, records and bytes; it says which, and where to
//! go on. Batches that do not fit into its memory are reported by their offsets.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use pillion_client::batches::{BatchHeader, PartitionBatches, RecordSummary};
use pillion_client::{Client, ClientError, ListedOffset, Offset};
use serde::Deserialize;
use serde_json::Value;

use super::Api;
use super::decoder::Decoder;
use super::error::ApiError;
use super::filter::{Filter, Subject};
use super::payload::{self, Preview};
use super::scan::{Scanner, Walked, response_bytes, response_bytes_max};
use super::search::{Range, Search};
use crate::memory::Reservation;

/// Records shown unless asked otherwise, and at most.
const LIMIT: usize = 50;
const LIMIT_MAX: usize = 200;
/// Longest that a search may take.
const SEARCH_MAX: Duration = Duration::from_secs(5);
/// Records at the ends of all partitions together that a search backwards looks at.
const TAIL_MAX: i64 = 10_000;
/// The same for an exact or a resumed search.
const LONG_TAIL_MAX: i64 = 90_000;
/// Partitions read at once.
const PARTITIONS_MAX: usize = 200;

/// What is asked for.
#[derive(Debug, Deserialize)]
pub(super) struct Asked {
    topic: String,
    /// All where it is missing.
    partition: Option<i32>,
    #[serde(default)]
    from: From,
    /// With `from=offset`.
    offset: Option<i64>,
    /// With `from=time`: milliseconds since 1970.
    time: Option<i64>,
    limit: Option<usize>,
    /// Text that the key holds.
    #[serde(default)]
    key: String,
    /// Whether `key` is the whole key, in any spelling that a timeline takes.
    #[serde(default)]
    exact: bool,
    /// The `resume` of the previous response, to continue that search.
    resume: Option<String>,
    /// Text that the value holds.
    #[serde(default)]
    value: String,
    /// `name`, or `name=text that its value holds`.
    #[serde(default)]
    header: String,
}

impl Asked {
    fn wants(&self, partition: i32) -> bool {
        self.partition.is_none_or(|wanted| wanted == partition)
    }
}

/// Where reading begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum From {
    #[default]
    Latest,
    Earliest,
    Offset,
    Time,
}

/// Which record.
#[derive(Debug, Deserialize)]
pub(super) struct One {
    topic: String,
    partition: i32,
    offset: i64,
}

/// Answers `/api/messages`.
pub(super) async fn browse(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(asked): Query<Asked>,
) -> Result<Response, ApiError> {
    let client = api.cluster.for_topic(&asked.topic).await?;
    let limit = asked.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    // Listed first, so that only an open transaction can leave a stable offset below it.
    let latest = client.admin().list_offsets(&asked.topic, Offset::Latest).await?;
    let ends = client.admin().list_stable_offsets(&asked.topic).await?;
    let held = ends.iter().zip(&latest).find(|(end, latest)| end.offset < latest.offset && asked.wants(end.partition));
    let open_transaction = held.and_then(|(end, _)| Some((end.partition, end.offset?)));
    let ranges = ranges(&client, &asked, &ends, limit).await?;
    let filter = match asked.exact && !asked.key.is_empty() {
        true => Filter::new("", &asked.value, &asked.header).about(Subject::key(&asked.key)),
        false => Filter::new(&asked.key, &asked.value, &asked.header),
    };
    let scanner = scanner(&api, &asked.topic, filter, payload::IN_LIST, &memory);
    let mut search = Search::new(scanner, ranges, limit, asked.from == From::Latest);
    search.set_resumed(asked.resume.is_some());
    let reader = client.batch_reader(response_bytes_max(memory.bytes()));
    loop {
        let positions = search.positions();
        if positions.is_empty() {
            return Ok(search.into_response(open_transaction));
        }
        let response = reader.fetch(&asked.topic, &positions).await?;
        search = memory.run_blocking(move || search.absorb(&response).map(|()| search)).await??;
    }
}

/// Answers `/api/message`.
pub(super) async fn one(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(asked): Query<One>,
) -> Result<Json<Value>, ApiError> {
    let (record, preview) = read(&api, &memory, &asked.topic, (asked.partition, asked.offset), payload::ALONE).await?;
    Ok(Json(preview.into_json(asked.partition, &record)))
}

/// The record at a partition and offset, with at most `field_bytes_max` of each field.
pub(super) async fn read(
    api: &Api,
    memory: &Reservation,
    topic: &str,
    position: (i32, i64),
    field_bytes_max: usize,
) -> Result<(RecordSummary, Preview), ApiError> {
    let reader = api.cluster.for_topic(topic).await?.batch_reader(response_bytes_max(memory.bytes()));
    let scanner = scanner(api, topic, Filter::default(), field_bytes_max, memory);
    let offset = position.1;
    while Instant::now() < scanner.deadline {
        let response = match reader.fetch(topic, &[position]).await {
            Err(ClientError::OffsetOutOfRange { .. }) => return Err(no_record()),
            response => response?,
        };
        // A throttled response is empty.
        if response.iter().any(|fetched| fetched.next_offset > offset || fetched.stable_offset <= offset) {
            return memory.run_blocking(move || find(scanner, &response, offset)).await?;
        }
    }
    Err(too_slow())
}

fn find(
    mut scanner: Scanner,
    response: &[PartitionBatches],
    offset: i64,
) -> Result<(RecordSummary, Preview), ApiError> {
    let too_large = || ApiError::too_large("the batch of this record");
    if response.iter().filter_map(|fetched| fetched.oversized).any(|header| header.base_offset <= offset) {
        return Err(too_large());
    }
    let has_offset = |header: BatchHeader| (header.base_offset..=header.last_offset()).contains(&offset);
    let mut batches = response.iter().flat_map(|fetched| &fetched.batches);
    let batch = batches.find(|batch| BatchHeader::parse(batch).is_ok_and(has_offset)).ok_or_else(no_record)?;
    let mut found = None;
    let walked = scanner.walk(batch, offset, response_bytes(response, scanner.memory), |record, preview, _| {
        found = Some((*record, preview));
        ControlFlow::Break(())
    })?;
    match (found, walked) {
        (Some((record, preview)), _) if record.offset == offset => Ok((record, preview)),
        (None, Walked::TooLarge { .. }) => Err(too_large()),
        (None, Walked::Stopped) => Err(too_slow()),
        _ => Err(no_record()),
    }
}

fn no_record() -> ApiError {
    ApiError::missing(
        "there is no record at this offset: it is a transaction marker, or the record was aborted, deleted or compacted",
    )
}

fn too_slow() -> ApiError {
    ApiError::new(
        StatusCode::GATEWAY_TIMEOUT,
        "the record could not be read in time; use the command line (see `pillion consume --help`)",
    )
}

fn scanner(api: &Api, topic: &str, filter: Filter, field_bytes_max: usize, memory: &Reservation) -> Scanner {
    let mut decoder =
        Decoder::new(api.watched.connectors().into_iter().map(|one| one.handle).collect(), memory.bytes());
    decoder.select(topic);
    Scanner { filter, decoder, field_bytes_max, memory: memory.bytes(), deadline: Instant::now() + SEARCH_MAX }
}

/// From where to where each partition is read.
async fn ranges(client: &Client, asked: &Asked, ends: &[ListedOffset], limit: usize) -> Result<Vec<Range>, ApiError> {
    let admin = client.admin();
    let starts = admin.list_offsets(&asked.topic, Offset::Earliest).await?;
    let timed = match (asked.from, asked.time) {
        (From::Time, Some(time)) => admin.list_offsets(&asked.topic, Offset::Timestamp(time)).await?,
        (From::Time, None) => {
            return Err(ApiError::bad("from=time requires the parameter time, in milliseconds since the Unix epoch"));
        }
        _ => Vec::new(),
    };
    let wanted = ends.iter().filter(|end| asked.wants(end.partition)).count();
    if wanted == 0 {
        return Err(ApiError::missing("the partition does not exist"));
    }
    if wanted > PARTITIONS_MAX {
        return Err(ApiError::bad(format!(
            "at most {PARTITIONS_MAX} partitions can be read at once; select a partition"
        )));
    }
    let offset_in = |listed: &[ListedOffset], partition: i32| {
        listed.iter().find(|one| one.partition == partition).and_then(|one| one.offset)
    };
    let resumed = asked.resume.as_deref().map(parse_resume).transpose()?;
    let tail_max = if asked.exact || resumed.is_some() { LONG_TAIL_MAX } else { TAIL_MAX };
    let wanted = resumed.as_ref().map_or(wanted, |resumed| resumed.len().min(wanted));
    let tail = if is_filtered(asked) { tail_max / wanted as i64 } else { limit as i64 }.max(1);
    let range = |end: &ListedOffset| {
        let partition = end.partition;
        let resumed = match &resumed {
            Some(all) => Some(all.iter().find(|(own, _)| *own == partition)?.1),
            None => None,
        };
        let end = end.offset.unwrap_or(0).min(resumed.filter(|_| asked.from == From::Latest).unwrap_or(i64::MAX));
        let first = offset_in(&starts, partition).unwrap_or(0);
        let start = match asked.from {
            From::Latest => end - tail.min(limit.div_ceil(wanted) as i64),
            From::Earliest => resumed.unwrap_or(first),
            From::Offset => resumed.or(asked.offset).unwrap_or(0),
            From::Time => resumed.or(offset_in(&timed, partition)).unwrap_or(end),
        }
        .max(first);
        let quota = if asked.from == From::Latest { tail } else { 0 };
        (start < end).then(|| Range::new(partition, first, quota, start..end))
    };
    Ok(ends.iter().filter(|end| asked.wants(end.partition)).filter_map(range).collect())
}

fn parse_resume(text: &str) -> Result<Vec<(i32, i64)>, ApiError> {
    let position = |text: &str| {
        let (partition, offset) = text.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok().filter(|offset| *offset >= 0)?))
    };
    let positions: Option<_> = text.split(',').map(position).collect();
    positions.ok_or_else(|| ApiError::bad("resume is invalid; pass the value of the previous response"))
}

fn is_filtered(asked: &Asked) -> bool {
    !(asked.key.is_empty() && asked.value.is_empty() && asked.header.is_empty())
}
