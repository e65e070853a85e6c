//! Finds the copies of a share group's letter that has no topic id, as Kafka and earlier releases write it.
//!
//! Such a letter is identified by its position, so a copy from a crash has a state of its own. Letters of one group,
//! topic, partition and offset are copies, unless something shows that the topic was recreated between them.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use pillion_client::{AclOperation, Client, ConsumedRecord};

use super::{Letter, LetterError, LetterId, access, read_record, scan};

/// The most letters of one record that are compared. The latest are kept.
const COPIES_MAX: usize = 16;

/// A group, a topic, a partition and an offset.
type Origin = (String, String, (i32, i64));

/// The facts by which letters of one [`Origin`] are compared.
struct Summary {
    id: LetterId,
    timestamp_ms: i64,
    /// A hash of the record's key and value, if the letter has them.
    content: Option<u64>,
    /// Hashes of the topic's id, the event's id and the trace context, where the letter has them.
    names: [Option<u64>; 3],
}

impl Summary {
    fn of(record: &ConsumedRecord) -> Summary {
        let letter = Letter(record);
        let trace = record.headers.iter().rfind(|header| &*header.key == "traceparent");
        Summary {
            id: letter.id(),
            timestamp_ms: record.timestamp_ms,
            content: (record.key.is_some() || record.value.is_some()).then(|| hash((&record.key, &record.value))),
            names: [letter.share("topic.id").map(hash), letter.event_id().map(hash), trace.map(|it| hash(&it.value))],
        }
    }

    fn contradicts(&self, other: &Summary) -> bool {
        let mut pairs = self.names.into_iter().zip(other.names).chain([(self.content, other.content)]);
        pairs.any(|(own, other)| own.zip(other).is_some_and(|(own, other)| own != other))
    }
}

/// The copies of those `records` that have any. It reads the whole topic if one of them lacks a topic id.
pub(super) async fn find(
    client: &Client,
    topic: &str,
    memory_bytes: usize,
    records: &[&ConsumedRecord],
) -> Result<HashMap<LetterId, Vec<LetterId>>, LetterError> {
    let without_id = || records.iter().filter(|record| Letter(record).share("topic.id").is_none());
    let mut by_origin: HashMap<Origin, Vec<Summary>> =
        without_id().filter_map(|record| Some((origin(record)?, Vec::new()))).collect();
    let mut copies = HashMap::new();
    if by_origin.is_empty() {
        return Ok(copies);
    }
    scan(client, topic, memory_bytes, |record| {
        if let Some(letters) = origin(record).and_then(|origin| by_origin.get_mut(&origin)) {
            letters.drain(..letters.len().saturating_sub(COPIES_MAX - 1));
            letters.push(Summary::of(record));
        }
        Ok(())
    })
    .await?;
    for record in without_id() {
        let Some((origin, letters)) = origin(record).and_then(|it| by_origin.get_key_value(&it)) else { continue };
        let own = Summary::of(record);
        let mut others = Vec::from_iter(letters.iter().filter(|it| it.id != own.id && !it.contradicts(&own)));
        // Without the content, a record that is younger than one of the letters shows a recreated topic.
        let is_vague = |other: &Summary| own.content.is_none() || other.content.is_none();
        if others.iter().any(|other| is_vague(other))
            && let Some(written_ms) = record_time(client, origin, memory_bytes).await?
        {
            others.retain(|it| !is_vague(it) || (it.timestamp_ms < written_ms) == (own.timestamp_ms < written_ms));
        }
        if !others.is_empty() {
            copies.insert(own.id, others.iter().map(|other| other.id).collect());
        }
    }
    Ok(copies)
}

fn origin(record: &ConsumedRecord) -> Option<Origin> {
    let letter = Letter(record);
    let position = (letter.share("partition")?.parse().ok()?, letter.share("offset")?.parse().ok()?);
    Some((letter.group()?.to_owned(), letter.share("topic")?.to_owned(), position))
}

/// The timestamp of the record that is at the origin now, if the user may read it.
async fn record_time(
    client: &Client,
    (_, topic, position): &Origin,
    memory_bytes: usize,
) -> Result<Option<i64>, LetterError> {
    if !access::is_visible(client, topic).await?
        || access::permits(client, topic, &[AclOperation::Read]).await? != Some(true)
    {
        return Ok(None);
    }
    Ok(read_record(client, topic, *position, memory_bytes).await?.map(|record| record.timestamp_ms))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
