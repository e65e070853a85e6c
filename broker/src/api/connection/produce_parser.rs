//! An incremental parser of a Produce request's fields. Pure: the caller reads or discards the records between them.

use bytes::Bytes;
use pillion_wire::frame::RequestHeader;
use pillion_wire::messages::ProduceRequest;
use pillion_wire::messages::produce::TopicProduceData;
use pillion_wire::{Codec, DecodeError, Message, Reader};
use uuid::Uuid;

/// The most bytes that one [`Item`] may have. The largest is the header, with the client id and the transactional id.
const ITEM_BYTES_MAX: usize = 8 << 10;
/// The first version that names topics by id.
const TOPIC_IDS_SINCE: i16 = 13;

/// A group of fields, in the order of the request.
#[derive(Debug, PartialEq)]
pub(super) enum Item {
    /// The header, and the request without its topics.
    Start(RequestHeader, ProduceRequest),
    /// A topic without its partitions.
    Topic(TopicProduceData),
    /// A partition. Its records are the next `bytes` of the input, which the caller must consume.
    Partition { index: i32, bytes: u32 },
    /// The end of a partition or of a topic.
    Separator,
    /// The end of the request. The next `bytes` of the input still belong to its frame.
    End { bytes: usize },
}

/// The position of a parser in its request.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProduceParser {
    /// Bytes of the frame after the last item and its records.
    left: usize,
    /// The request's version, once its header is parsed.
    version: Option<i16>,
    topics: usize,
    /// The partitions still to come, inside a topic.
    partitions: Option<usize>,
    is_in_partition: bool,
    elements_left: usize,
}

impl ProduceParser {
    /// A parser of a frame of `size` bytes, which may have `elements_max` topics and partitions together.
    pub(super) fn new(size: usize, elements_max: usize) -> Self {
        Self {
            left: size,
            version: None,
            topics: 0,
            partitions: None,
            is_in_partition: false,
            elements_left: elements_max,
        }
    }

    /// Parses the item at the front of `input` and returns it with its length; `None` if it has not fully arrived.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a Produce request.
    pub(super) fn next(&mut self, input: &[u8]) -> Result<Option<(Item, usize)>, DecodeError> {
        let most = self.left.min(ITEM_BYTES_MAX);
        let input = Bytes::copy_from_slice(&input[..input.len().min(most)]);
        let (mut reader, mut next) = (Reader::for_request(&input), *self);
        let item = match next.parse(&mut reader) {
            Err(DecodeError::Truncated { .. }) if input.len() < most => return Ok(None),
            parsed => parsed?,
        };
        next.left -= reader.position();
        let item = match item {
            Item::Partition { bytes, .. } => {
                let truncated = DecodeError::Truncated { needed: bytes as usize, left: next.left };
                next.left = next.left.checked_sub(bytes as usize).ok_or(truncated)?;
                item
            }
            Item::End { .. } => Item::End { bytes: next.left },
            item => item,
        };
        *self = next;
        Ok(Some((item, reader.position())))
    }

    fn parse(&mut self, reader: &mut Reader<'_>) -> Result<Item, DecodeError> {
        let Some(version) = self.version else { return self.parse_start(reader) };
        reader.set_flexible(ProduceRequest::is_flexible(version));
        if std::mem::take(&mut self.is_in_partition) || self.partitions.take_if(|left| *left == 0).is_some() {
            return skip_tagged_fields(reader).map(|()| Item::Separator);
        }
        if let Some(partitions) = &mut self.partitions {
            *partitions -= 1;
            self.is_in_partition = true;
            return Ok(Item::Partition { index: reader.get_i32()?, bytes: length(reader)?.unwrap_or(0) });
        }
        if self.topics == 0 {
            return skip_tagged_fields(reader).map(|()| Item::End { bytes: 0 });
        }
        self.topics -= 1;
        let mut topic = TopicProduceData::default();
        if version >= TOPIC_IDS_SINCE {
            topic.topic_id = Uuid::decode(reader, version)?;
        } else {
            topic.name = String::decode(reader, version)?;
        }
        self.partitions = Some(self.count(reader)?);
        Ok(Item::Topic(topic))
    }

    fn parse_start(&mut self, reader: &mut Reader<'_>) -> Result<Item, DecodeError> {
        let header = RequestHeader::decode(reader)?;
        let version = header.api_version;
        if !ProduceRequest::VERSIONS.contains(&version) {
            return Err(DecodeError::UnknownVersion { message: ProduceRequest::NAME, version });
        }
        reader.set_flexible(ProduceRequest::is_flexible(version));
        skip_tagged_fields(reader)?;
        let transactional_id = Option::<String>::decode(reader, version)?;
        let (acks, timeout_ms) = (reader.get_i16()?, reader.get_i32()?);
        self.topics = self.count(reader)?;
        self.version = Some(version);
        Ok(Item::Start(
            header,
            ProduceRequest { transactional_id, acks, timeout_ms, topic_data: Vec::new(), commits: false },
        ))
    }

    /// Reads the length of an array.
    fn count(&mut self, reader: &mut Reader<'_>) -> Result<usize, DecodeError> {
        let count = length(reader)?.ok_or(DecodeError::InvalidLength(-1))? as usize;
        self.elements_left = self.elements_left.checked_sub(count).ok_or(DecodeError::TooLarge)?;
        Ok(count)
    }
}

/// Reads the length of an array or of records; `None` for null.
fn length(reader: &mut Reader<'_>) -> Result<Option<u32>, DecodeError> {
    if reader.is_flexible() {
        return Ok(reader.get_unsigned_varint()?.checked_sub(1));
    }
    match reader.get_i32()? {
        -1 => Ok(None),
        length => u32::try_from(length).map(Some).map_err(|_| DecodeError::InvalidLength(length.into())),
    }
}

fn skip_tagged_fields(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    if reader.is_flexible() { reader.tagged_fields(|_, _| Ok(false)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use pillion_wire::messages::produce::PartitionProduceData;
    use pillion_wire::{Chunk, Records, frame};
    use proptest::prelude::*;

    use super::*;

    /// Parses a frame whose bytes arrive one at a time.
    fn reassemble(frame: &[u8], elements_max: usize) -> Result<ProduceRequest, DecodeError> {
        let (mut parser, mut request) = (ProduceParser::new(frame.len(), elements_max), ProduceRequest::default());
        let (mut position, mut arrived) = (0, 0);
        loop {
            let Some((item, length)) = parser.next(&frame[position..arrived.max(position)])? else {
                arrived += 1;
                continue;
            };
            position += length;
            match item {
                Item::Start(_, start) => request = start,
                Item::Topic(topic) => request.topic_data.push(topic),
                Item::Partition { index, bytes } => {
                    let records = Some(Records::Bytes(Bytes::copy_from_slice(&frame[position..][..bytes as usize])));
                    request.topic_data.last_mut().unwrap().partition_data.push(PartitionProduceData { index, records });
                    position += bytes as usize;
                }
                Item::Separator => {}
                Item::End { bytes } => {
                    assert_eq!(position + bytes, frame.len());
                    return Ok(request);
                }
            }
        }
    }

    fn sample(seed: u64, version: i16) -> (ProduceRequest, Vec<u8>) {
        let mut state = seed | 1;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state >> 24
        };
        let mut request = ProduceRequest::sample(&mut random, version);
        let chunks = frame::encode_request(&request, version, 7, Some("client")).unwrap();
        let bytes = chunks.iter().flat_map(|chunk| match chunk {
            Chunk::Bytes(bytes) => bytes.to_vec(),
            Chunk::External { .. } => unreachable!("requests carry their bytes"),
        });
        for partition in request.topic_data.iter_mut().flat_map(|topic| &mut topic.partition_data) {
            partition.records.get_or_insert(Records::Bytes(Bytes::new()));
        }
        // A streamed request is too large for a conditional commit.
        request.commits = false;
        (request, bytes.skip(4).collect())
    }

    proptest! {
        #[test]
        fn it_reads_what_the_codec_writes_and_refuses_less(seed: u64, version in ProduceRequest::VERSIONS, cut: usize) {
            let (request, frame) = sample(seed, version);
            let elements: usize = request.topic_data.iter().map(|topic| 1 + topic.partition_data.len()).sum();
            prop_assert_eq!(reassemble(&frame, elements), Ok(request));
            prop_assert!(reassemble(&frame[..cut % frame.len()], elements).is_err());
            if let Some(fewer) = elements.checked_sub(1) {
                prop_assert_eq!(reassemble(&frame, fewer), Err(DecodeError::TooLarge));
            }
        }

        #[test]
        fn a_damaged_request_does_not_panic(seed: u64, version in ProduceRequest::VERSIONS, at: usize, byte: u8) {
            let (_, mut frame) = sample(seed, version);
            let at = at % frame.len();
            frame[at] = byte;
            if let Ok(request) = reassemble(&frame, 100) {
                prop_assert!(request.topic_data.len() <= 100);
            }
        }
    }
}
