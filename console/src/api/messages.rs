//! One record of a topic, as a `read_committed` consumer sees it: as JSON, or one of its fields as a file.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use bytes::Bytes;
use pillion_client::ClientError;
use pillion_client::batches::{BatchHeader, Field, FieldChunk, RecordStream, StreamError, StreamLimits};
use serde::Deserialize;
use serde_json::Value;

use super::Api;
use super::decoder::Decoder;
use super::error::ApiError;
use super::filter::Filter;
use super::payload;
use super::scan::{Scanner, Walked, corrupt_batch, is_too_large, response_bytes, response_bytes_max};
use crate::memory::Reservation;

/// The longest time for reading a record.
const READ_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
pub(super) struct Position {
    topic: String,
    partition: i32,
    offset: i64,
}

/// A field of a record.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) struct Selection {
    field: FieldName,
    /// The header's index, from 0, because names may repeat.
    #[serde(default)]
    index: usize,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum FieldName {
    Key,
    Value,
    Header,
}

/// The batch that spans an offset.
struct Fetched {
    batch: Bytes,
    offset: i64,
    /// The memory of the response that the batch is a part of.
    held_bytes: usize,
    deadline: Instant,
}

/// Handles `GET /api/message`.
pub(super) async fn one(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(position): Query<Position>,
) -> Result<Json<Value>, ApiError> {
    let fetched = fetch(&api, &position, memory.bytes()).await?;
    let scanner = Scanner {
        filter: Filter::default(),
        decoder: Decoder::of_topic(&api.watched, &position.topic, memory.bytes()),
        field_bytes_max: payload::ALONE,
        memory: memory.bytes(),
        deadline: fetched.deadline,
    };
    memory.run_blocking(move || fetched.to_json(scanner, position.partition).map(Json)).await?
}

/// Handles `GET /api/message/download`, whose response is all bytes of one field.
pub(super) async fn download(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(position): Query<Position>,
    Query(selection): Query<Selection>,
) -> Result<Response, ApiError> {
    let fetched = fetch(&api, &position, memory.bytes()).await?;
    let free_bytes = memory.bytes().saturating_sub(fetched.held_bytes);
    let bytes = memory.run_blocking(move || fetched.copy_field(selection, free_bytes)).await??;
    let field = match selection.field {
        FieldName::Key => "key".to_owned(),
        FieldName::Value => "value".to_owned(),
        FieldName::Header => format!("header-{}", selection.index),
    };
    // Another cluster could accept a name with characters that a header must not have.
    let topic = position.topic.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    let name = format!("{topic}-{}-{}-{field}.bin", position.partition, position.offset);
    let disposition = format!("attachment; filename=\"{name}\"");
    Ok(([(CONTENT_TYPE, "application/octet-stream"), (CONTENT_DISPOSITION, &disposition)], bytes).into_response())
}

async fn fetch(api: &Api, position: &Position, memory: usize) -> Result<Fetched, ApiError> {
    let reader = api.cluster.for_topic(&position.topic).await?.batch_reader(response_bytes_max(memory));
    let offset = position.offset;
    let deadline = Instant::now() + READ_TIME_MAX;
    while Instant::now() < deadline {
        let response = match reader.fetch(&position.topic, &[(position.partition, offset)]).await {
            Err(ClientError::OffsetOutOfRange { .. }) => return Err(no_record()),
            response => response?,
        };
        // A throttled response is empty.
        if !response.iter().any(|fetched| fetched.next_offset > offset || fetched.stable_offset <= offset) {
            continue;
        }
        if response.iter().filter_map(|fetched| fetched.oversized).any(|header| header.base_offset <= offset) {
            return Err(batch_too_large());
        }
        let has_offset = |header: BatchHeader| (header.base_offset..=header.last_offset()).contains(&offset);
        let mut batches = response.iter().flat_map(|fetched| &fetched.batches);
        let batch = batches.find(|batch| BatchHeader::parse(batch).is_ok_and(has_offset)).ok_or_else(no_record)?;
        return Ok(Fetched { batch: batch.clone(), offset, held_bytes: response_bytes(&response, memory), deadline });
    }
    Err(too_slow())
}

impl Fetched {
    fn to_json(&self, mut scanner: Scanner, partition: i32) -> Result<Value, ApiError> {
        let mut found = None;
        let walked = scanner.walk(&self.batch, self.offset, self.held_bytes, |record, preview, _| {
            found = Some((*record, preview));
            ControlFlow::Break(())
        })?;
        match (found, walked) {
            (Some((record, preview)), _) if record.offset == self.offset => Ok(preview.into_json(partition, &record)),
            (None, Walked::TooLarge { .. }) => Err(batch_too_large()),
            (None, Walked::Stopped) => Err(too_slow()),
            _ => Err(no_record()),
        }
    }

    /// A record's offset is known only after its fields have streamed past. The batch is therefore read twice: for the
    /// record's place and the field's length, and then for the bytes.
    fn copy_field(&self, selection: Selection, free_bytes: usize) -> Result<Vec<u8>, ApiError> {
        let mut records = self.records(free_bytes)?;
        let mut preceding = 0;
        let length = loop {
            let mut length = None;
            let offset = self.next(&mut records, selection, |chunk| length = Some(chunk.length))?;
            if offset == self.offset {
                break length.ok_or_else(|| ApiError::missing("this field of the record is null or does not exist"))?;
            }
            preceding += 1;
        };
        drop(records);
        let codec_bytes = free_bytes.checked_sub(length).ok_or_else(|| ApiError::too_large("this field"))?;
        let mut records = self.records(codec_bytes)?;
        for _ in 0..preceding {
            self.next(&mut records, selection, |_| {})?;
        }
        let mut bytes = Vec::with_capacity(length);
        self.next(&mut records, selection, |chunk| bytes.extend_from_slice(chunk.bytes))?;
        Ok(bytes)
    }

    fn records(&self, codec_bytes: usize) -> Result<RecordStream, ApiError> {
        let header = BatchHeader::verify(&self.batch).map_err(|error| corrupt_batch(self.offset, &error))?;
        RecordStream::new(&header, &self.batch, StreamLimits::with_memory(codec_bytes))
            .map_err(|error| self.unreadable(&error))
    }

    /// Visits the selected field of the next record, and returns that record's offset.
    fn next(
        &self,
        records: &mut RecordStream,
        selection: Selection,
        mut visit: impl FnMut(&FieldChunk<'_>),
    ) -> Result<i64, ApiError> {
        if Instant::now() >= self.deadline {
            return Err(too_slow());
        }
        let mut headers = 0;
        let record = records.next_with(|chunk| {
            headers += usize::from(chunk.field == Field::HeaderKey && chunk.position == 0);
            let is_selected = match selection.field {
                FieldName::Key => chunk.field == Field::Key,
                FieldName::Value => chunk.field == Field::Value,
                FieldName::Header => chunk.field == Field::HeaderValue && headers - 1 == selection.index,
            };
            if is_selected {
                visit(&chunk);
            }
        });
        Ok(record.map_err(|error| self.unreadable(&error))?.ok_or_else(no_record)?.offset)
    }

    fn unreadable(&self, error: &StreamError) -> ApiError {
        if is_too_large(error) { batch_too_large() } else { corrupt_batch(self.offset, error) }
    }
}

fn no_record() -> ApiError {
    ApiError::missing(
        "there is no record at this offset: it is a transaction marker, or the record was aborted, deleted or compacted",
    )
}

fn batch_too_large() -> ApiError {
    ApiError::too_large("the batch of this record")
}

fn too_slow() -> ApiError {
    ApiError::new(
        StatusCode::GATEWAY_TIMEOUT,
        "the record could not be read in time; use the command line (see `pillion consume --help`)",
    )
}
