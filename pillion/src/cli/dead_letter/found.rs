//! Dead letters as they are found on their topic.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use pillion_cdc::admin::dead_letter::DeadLetter;
use pillion_cdc::admin::letters::{Letter, LetterError, LetterId, LetterState, States};
use pillion_client::{Assignment, Client, ConsumedRecord, IsolationLevel, Offset};

use crate::cli::consume::{budget_share, consumer_config, consumer_limits, skip_expired, with_advice};

/// How long one poll waits for records.
const POLL_WAIT: Duration = Duration::from_millis(500);
/// The most dead letters that are sorted together.
pub(super) const LETTERS_MAX: usize = 100_000;
/// The most memory for dead letters that are held together; a memory limit lowers it.
const HELD_BYTES_MAX: usize = 512 << 20;
/// The memory of a record or a header in addition to its bytes.
const OVERHEAD_BYTES: usize = 512;

/// Where a record stands: `PARTITION:OFFSET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Place {
    partition: i32,
    offset: i64,
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let place = text.split_once(':').and_then(|(partition, offset)| {
            let partition = partition.parse().ok().filter(|partition| *partition >= 0)?;
            let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
            Some(Self { partition, offset })
        });
        place.ok_or_else(|| "expected PARTITION:OFFSET, as `pillion dead-letter list` shows them".to_owned())
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.partition, self.offset)
    }
}

/// A letter's order and its memory.
type Located = ((i64, Place), usize);

/// A record of the topic.
pub(super) struct Found {
    pub(super) record: ConsumedRecord,
}

impl Found {
    /// What the record says; `None` when it is no dead letter of the connector's.
    pub(super) fn letter(&self) -> Option<DeadLetter> {
        DeadLetter::read(self.record.value.as_deref()?).ok()
    }

    /// The order in which dead letters are listed and replayed.
    pub(super) fn order(&self) -> (i64, Place) {
        (self.record.timestamp_ms, self.place())
    }

    fn bytes(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers =
            self.record.headers.iter().map(|header| header.key.len() + length(&header.value) + OVERHEAD_BYTES);
        length(&self.record.key) + length(&self.record.value) + headers.sum::<usize>() + OVERHEAD_BYTES
    }

    /// A copy that does not keep a whole Fetch response in memory.
    fn detached(mut self) -> Self {
        let ConsumedRecord { key, value, headers, .. } = &mut self.record;
        let fields = [key, value].into_iter().chain(headers.iter_mut().map(|header| &mut header.value));
        fields.flatten().for_each(|bytes| *bytes = Bytes::copy_from_slice(bytes));
        self
    }

    pub(super) fn letter_id(&self) -> LetterId {
        Letter(&self.record).id()
    }

    pub(super) fn place(&self) -> Place {
        Place { partition: self.record.partition, offset: self.record.offset }
    }

    /// The row's id, where its header has it.
    pub(super) fn id(&self) -> Option<String> {
        let header = self.record.headers.iter().find(|header| &*header.key == "id")?;
        Some(String::from_utf8_lossy(header.value.as_deref()?).into_owned())
    }
}

/// The memory for dead letters that are held together.
pub(in crate::cli) fn held_bytes_max() -> usize {
    HELD_BYTES_MAX.min(budget_share(4))
}

/// The letters at `places`, or the open ones if none is named: in the order of their times, in groups that [`read`] can
/// hold in memory.
pub(super) async fn locate(client: &Client, topic: &str, places: &[Place]) -> Result<Vec<Vec<Place>>> {
    // The result of each replay is kept for the report.
    let (count_max, bytes_max) = (LETTERS_MAX.min(budget_share(2048)), held_bytes_max());
    let (mut found, mut batch) = (Vec::new(), Vec::new());
    let mut select = async |batch: Vec<(LetterId, Located)>| {
        let ids = batch.iter().map(|(id, _)| *id).filter(|_| places.is_empty()).collect();
        let states = match States::read(client, topic, ids).await {
            Err(LetterError::Forbidden(_)) => States::default(),
            read => read?,
        };
        found.extend(batch.into_iter().filter(|(id, _)| states.get(*id) == LetterState::Open).map(|(_, one)| one));
        if found.len() > count_max {
            bail!("{topic} has more than {count_max} open letters; select some as PARTITION:OFFSET");
        }
        Ok(())
    };
    scan(client, topic, places, async |one| {
        batch.push((one.letter_id(), (one.order(), one.bytes())));
        if batch.len() < States::BATCH { Ok(()) } else { select(std::mem::take(&mut batch)).await }
    })
    .await?;
    select(batch).await?;
    found.sort_unstable();
    let (mut groups, mut held): (Vec<Vec<Place>>, _) = (Vec::new(), 0);
    for ((_, place), bytes) in found {
        held += bytes;
        match groups.last_mut().filter(|_| held <= bytes_max) {
            Some(group) => group.push(place),
            None => {
                groups.push(vec![place]);
                held = bytes;
            }
        }
    }
    Ok(groups)
}

/// The records of one group of [`locate`], in the order of their times.
pub(super) async fn read(client: &Client, topic: &str, group: &[Place]) -> Result<Vec<Found>> {
    let mut found = Vec::new();
    scan(client, topic, group, async |one| {
        found.push(one.detached());
        Ok(())
    })
    .await?;
    found.sort_by_key(Found::order);
    Ok(found)
}

/// Passes the committed records at `places` to `each`, or all there are now where none is named.
pub(super) async fn scan(
    client: &Client,
    topic: &str,
    places: &[Place],
    mut each: impl AsyncFnMut(Found) -> Result<()>,
) -> Result<()> {
    let ends = client.admin().list_stable_offsets(topic).await?;
    let mut left: Vec<(i32, i64)> = Vec::new();
    let mut assignments = Vec::new();
    for listed in &ends {
        let wanted: Vec<i64> =
            places.iter().filter(|place| place.partition == listed.partition).map(|place| place.offset).collect();
        let end = listed.offset.unwrap_or(0);
        let (start, stop) = match (wanted.iter().min(), wanted.iter().max()) {
            (Some(first), Some(last)) => (Offset::At(*first), end.min(last.saturating_add(1))),
            _ if places.is_empty() => (Offset::Earliest, end),
            _ => continue,
        };
        // Behind the end there is nothing to be read.
        if stop > 0 && !matches!(start, Offset::At(first) if first >= stop) {
            left.push((listed.partition, stop));
            assignments.push(Assignment { topic: topic.to_owned(), partition: listed.partition, start });
        }
    }
    let mut consumer = client.consumer(consumer_config(IsolationLevel::ReadCommitted));
    consumer.set_limits(consumer_limits(true));
    consumer.assign(assignments).await?;
    let places: HashSet<&Place> = places.iter().collect();
    while left.iter().any(|(partition, stop)| consumer.position(topic, *partition).is_none_or(|at| at < *stop)) {
        let records = match consumer.poll(POLL_WAIT).await {
            Err(error) if places.is_empty() => {
                let end_of = |_: &str, partition| ends.iter().find(|it| it.partition == partition)?.offset;
                skip_expired(client, &mut consumer, error, end_of).await?;
                continue;
            }
            polled => polled.map_err(with_advice)?,
        };
        for record in records {
            let one = Found { record };
            if places.is_empty() || places.contains(&one.place()) {
                each(one).await?;
            }
        }
        // What was reached is not waited for again.
        left.retain(|(partition, stop)| consumer.position(topic, *partition).is_none_or(|at| at < *stop));
    }
    Ok(())
}
