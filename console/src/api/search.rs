//! One page of a search in a topic, as a `read_committed` consumer sees it.
//!
//! A first pass chooses the page's offsets (`merge`), and a second one reads those records for the response
//! (`rendering`). The choice can therefore look far ahead in little memory. For the live tail, a further pass counts
//! the records that did not fit on the page (`skipped`). Each pass is bounded in time, and a page that ends early has a
//! cursor like any other.

mod cursor;
mod lane;
mod merge;
mod pass;
mod reader;
mod rendering;
mod request;
mod skipped;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use pillion_client::{Client, ListedOffset, Offset};
use serde_json::{Value, json};

use super::Api;
use super::decoder::Decoder;
use super::error::ApiError;
use super::filter::Filter;
use super::payload::IN_LIST;
use super::rows::{Rows, respond};
use crate::memory::{FIX, Reservation};
use cursor::{Cursor, Place};
use merge::Merge;
use reader::Reader;
use rendering::{Rendering, Row};
use request::{Log, Request};
use skipped::Skipped;

/// The longest time for choosing a page's records, and again for reading them.
const PASS_TIME_MAX: Duration = Duration::from_secs(5);
const COUNT_TIME_MAX: Duration = Duration::from_secs(1);
/// The most partitions of one search. Their cursor must fit into a request's head.
const PARTITIONS_MAX: usize = 200;

/// Handles `GET /api/messages`.
pub(super) async fn page(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(request): Query<Request>,
) -> Result<Response, ApiError> {
    let client = api.cluster.for_topic(&request.topic).await?;
    let logs = list_logs(&client, &request).await?;
    let page_bytes = (memory.bytes() / 4).min(request.limit() * 4 * IN_LIST);
    let decoder = Decoder::of_topic(&api.watched, &request.topic, memory.bytes());
    let mut reader = Reader::new(&client, &request.topic, decoder, memory.bytes(), page_bytes);

    reader.select(request.filter(), request.timestamp_min()?);
    let merge = Merge::new(request.lanes(&logs)?, request.limit());
    let (mut reader, mut merge) = reader.run(merge, PASS_TIME_MAX, &memory).await?;
    let key_error = reader.take_key_error();

    reader.select(Filter::default(), None);
    let (mut reader, rendering) = reader.run(Rendering::new(merge.page(), page_bytes), PASS_TIME_MAX, &memory).await?;
    let rows = rendering.into_rows();
    let has_progressed = if merge.page().is_empty() { merge.has_progressed() } else { !rows.is_empty() };
    merge.truncate(rows.len());
    let resume = merge.cursor();
    if resume.is_some() && !has_progressed {
        let reason = "the records could not be read in time; try again, or read the topic on the command line";
        return Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, reason));
    }

    let open = logs.iter().find(|log| log.has_open_transaction);
    let tail: Cursor = logs.iter().map(|log| (log.partition, Place { offset: log.offsets.end, time: None })).collect();
    let mut members = json!({
        "resume": resume.map(|cursor| cursor.to_string()),
        "tail": tail.to_string(),
        "reachedMs": merge.reached_time(),
        "undecodedKeys": key_error,
        "openTransaction": open.map(|log| json!({ "partition": log.partition, "offset": log.offsets.end })),
    });
    if request.is_tail() {
        reader.select(request.filter(), None);
        let (_, skipped) = reader.run(Skipped::after(merge.lanes()), COUNT_TIME_MAX, &memory).await?;
        members["skipped"] = json!({ "atLeast": skipped.at_least(), "atMost": skipped.at_most() });
    }
    let too_large = merge.page().iter().zip(&rows).filter(|(_, row)| **row == Row::TooLarge);
    report_too_large(&mut members, too_large.map(|(entry, _)| (entry.partition, entry.offsets.clone())).collect());
    let records = rows.into_iter().filter_map(|row| if let Row::Json(json) = row { Some(json) } else { None });
    Ok(respond(members, [("records", Rows::new(usize::MAX).filled(records))]))
}

/// The partitions that the request selects.
async fn list_logs(client: &Client, request: &Request) -> Result<Vec<Log>, ApiError> {
    let admin = client.admin();
    // The high watermarks are listed first, so that only an open transaction can leave a stable offset below one.
    let high_watermarks = admin.list_offsets(&request.topic, Offset::Latest).await?;
    let ends = admin.list_stable_offsets(&request.topic).await?;
    let starts = admin.list_offsets(&request.topic, Offset::Earliest).await?;
    let timed = match request.timestamp_min()? {
        Some(timestamp) => admin.list_offsets(&request.topic, Offset::Timestamp(timestamp)).await?,
        None => Vec::new(),
    };
    let log = |end: &ListedOffset| {
        let offset_in = |listed: &[ListedOffset]| listed.iter().find(|one| one.partition == end.partition)?.offset;
        Log {
            partition: end.partition,
            offsets: offset_in(&starts).unwrap_or(0)..end.offset.unwrap_or(0),
            timed_offset: offset_in(&timed),
            has_open_transaction: end.offset < offset_in(&high_watermarks),
        }
    };
    let logs: Vec<_> =
        ends.iter().filter(|end| request.wants(end.partition)).take(PARTITIONS_MAX + 1).map(log).collect();
    if logs.is_empty() {
        return Err(ApiError::missing("the partition does not exist"));
    }
    if logs.len() > PARTITIONS_MAX {
        let reason = format!("at most {PARTITIONS_MAX} partitions can be read at once; select a partition");
        return Err(ApiError::bad(reason));
    }
    Ok(logs)
}

/// Adds the offsets of this page that could not be read to the response, with adjacent ones joined.
fn report_too_large(members: &mut Value, mut ranges: Vec<(i32, Range<i64>)>) {
    ranges.sort_unstable_by_key(|(partition, offsets)| (*partition, offsets.start));
    ranges.dedup_by(|(partition, offsets), (earlier_partition, earlier)| {
        let is_adjacent = partition == earlier_partition && offsets.start == earlier.end;
        if is_adjacent {
            earlier.end = offsets.end;
        }
        is_adjacent
    });
    let as_json = |(partition, offsets): &(i32, Range<i64>)| json!({ "partition": partition, "offset": offsets.start, "lastOffset": offsets.end - 1 });
    members["tooLarge"] = ranges.iter().map(as_json).collect();
    if ranges.is_empty() {
        return;
    }
    let as_text = |(partition, offsets): &(i32, Range<i64>)| {
        format!("{} to {} of partition {partition}", offsets.start, offsets.end - 1)
    };
    let listed = ranges.iter().map(as_text).collect::<Vec<_>>().join(", ");
    let reason = format!(
        "These offsets are in batches too large to show, and were not searched: {listed}. \
         Use the command line (see `pillion consume --help`), or {FIX}."
    );
    tracing::warn!("truncated a console response: {reason}");
    members["truncated"] = reason.into();
}
