use std::io::Write;

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::records::{BatchBuilder, BatchEncoder, BatchRecords, BatchRewriter, Compression, read_batch};

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
const WHOLE: FieldLimits = FieldLimits::new(usize::MAX, usize::MAX);

fn plain(records: &[Record]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    records.iter().for_each(|record| builder.push(record));
    builder.build(None).unwrap()
}

fn with_body(plain: &Bytes, codec: Compression, body: &[u8]) -> Bytes {
    BatchHeader::parse(plain).unwrap().with_compression(codec).seal(body).1
}

/// The batch in one of the five codecs, or as a raw snappy block. LZ4 uses its largest blocks, as sarama does.
fn encoded(plain: &Bytes, encoding: usize) -> Bytes {
    let body = &plain[HEADER_BYTES..];
    match CODECS.get(encoding) {
        Some(Compression::Lz4) => {
            let mut encoder = FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max4MB), Vec::new());
            encoder.write_all(body).unwrap();
            with_body(plain, Compression::Lz4, &encoder.finish().unwrap())
        }
        Some(codec) => with_body(plain, *codec, &codec.compress(body).unwrap()),
        None => with_body(plain, Compression::Snappy, &snap::raw::Encoder::new().compress_vec(body).unwrap()),
    }
}

fn open(batch: &Bytes, limits: StreamLimits) -> Result<RecordStream, StreamError> {
    RecordStream::new(&BatchHeader::verify(batch)?, batch, limits)
}

fn stream(batch: &Bytes, limits: StreamLimits, fields: FieldLimits) -> Result<Vec<StreamedRecord>, StreamError> {
    let mut stream = open(batch, limits)?;
    std::iter::from_fn(|| stream.next_record(fields).transpose()).collect()
}

fn valued(bytes: usize) -> Record {
    Record { value: Some(vec![b'x'; bytes].into()), ..Record::default() }
}

/// Null, short, or long enough to span the decoder's buffer.
fn field() -> impl Strategy<Value = Option<Bytes>> {
    let long = (vec(any::<u8>(), 1..9), 0..9000_usize).prop_map(|(pattern, count)| pattern.repeat(count));
    proptest::option::of(prop_oneof![8 => vec(any::<u8>(), 0..20), 1 => long].prop_map(Bytes::from))
}

fn records() -> impl Strategy<Value = Vec<Record>> {
    let header = ("[a-zé]{0,6}", field()).prop_map(|(key, value)| RecordHeader { key: key.into(), value });
    let record = (any::<i64>(), field(), field(), vec(header, 0..4));
    vec(record.prop_map(|(timestamp, key, value, headers)| Record { offset: 0, timestamp, key, value, headers }), 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_stream_agrees_with_the_decoder(records in records(), encoding in 0..6_usize, kept in 0..30_usize) {
        let batch = encoded(&plain(&records), encoding);
        let (header, expected) = read_batch(&batch).unwrap();
        let limits = StreamLimits::with_memory(RecordStream::memory_needed(&header, &batch));
        let whole = stream(&batch, limits, WHOLE).unwrap();
        prop_assert!(whole.iter().map(|read| &read.record).eq(&expected));
        for (read, whole) in stream(&batch, limits, FieldLimits::new(kept, 2)).unwrap().iter().zip(&whole) {
            let prefix = |field: &Option<Bytes>| field.as_ref().map(|bytes| bytes.slice(..kept.min(bytes.len())));
            prop_assert_eq!(&read.record.key, &prefix(&whole.record.key));
            prop_assert_eq!(&read.record.value, &prefix(&whole.record.value));
            prop_assert_eq!(read.summary, whole.summary);
            prop_assert_eq!(read.summary.value_bytes, whole.record.value.as_ref().map(Bytes::len));
            prop_assert_eq!(read.is_truncated, read.record != whole.record);
        }
    }

    #[test]
    fn the_stream_and_the_decoder_reject_the_same_damage(
        records in records(),
        encoding in 0..6_usize,
        (at, byte, is_inside) in (0..120_usize, any::<u8>(), any::<bool>()),
    ) {
        let damage = |batch: Bytes| {
            let mut body = batch[HEADER_BYTES..].to_vec();
            let at = at % body.len();
            body[at] = byte;
            BatchHeader::parse(&batch).unwrap().seal(&body).1
        };
        let plain = plain(&records);
        let batch = if is_inside { encoded(&damage(plain), encoding) } else { damage(encoded(&plain, encoding)) };
        match (read_batch(&batch), stream(&batch, StreamLimits::default(), WHOLE)) {
            (Ok((_, expected)), Ok(read)) => prop_assert!(read.iter().map(|read| &read.record).eq(&expected)),
            (Err(RecordsError::MalformedRecord { source: DecodeError::InvalidUtf8, .. }), _) | (Err(_), Err(_)) => {}
            (decoded, streamed) => prop_assert!(false, "{:?} but {:?}", decoded.err(), streamed.err()),
        }
    }

    #[test]
    fn the_encoder_agrees_with_the_rewriter(
        records in records(),
        (encoding, target) in (0..6_usize, 0..5_usize),
        (mask, horizon) in (any::<u16>(), any::<Option<i64>>()),
    ) {
        let batch = encoded(&plain(&records), encoding);
        let (header, all) = read_batch(&batch).unwrap();
        let mut rewriter = BatchRewriter::new(&header, horizon);
        let decompressed = BatchRecords::decompress(&header, &batch).unwrap();
        decompressed.each(|record| {
            if mask >> record.offset & 1 == 1 {
                rewriter.push(&record);
            }
            true
        }).unwrap();
        let (expected_header, expected) = read_batch(&rewriter.finish().unwrap()).unwrap();
        let records = || open(&batch, StreamLimits::default()).unwrap();
        let encoder = BatchEncoder::new(header.compression().unwrap(), None, usize::MAX);
        let (kept_header, kept) = read_batch(&encoder.retain(records(), horizon, |at| mask >> at & 1 == 1).unwrap()).unwrap();
        let BatchHeader { batch_length, checksum, .. } = kept_header;
        prop_assert_eq!((kept_header, kept), (BatchHeader { batch_length, checksum, ..expected_header }, expected));

        let encoder = BatchEncoder::new(CODECS[target], None, BatchEncoder::batch_bytes_bound(decompressed.body().len()));
        let (new_header, recompressed) = encoder.recompress(records(), header).unwrap();
        prop_assert_eq!(read_batch(&recompressed).unwrap(), (new_header, all));
    }
}

#[test]
fn large_values_and_many_headers_are_skipped_without_allocating_them() {
    let headers = vec![RecordHeader { key: "".into(), value: None }; 200_000];
    let plain = plain(&[valued(3 << 20), Record { headers, ..Record::default() }]);
    for encoding in 0..6 {
        let batch = encoded(&plain, encoding);
        let needed = RecordStream::memory_needed(&BatchHeader::parse(&batch).unwrap(), &batch);
        let mut read = Vec::new();
        let allocated = allocation_counter::measure(|| {
            read = stream(&batch, StreamLimits::with_memory(needed), FieldLimits::new(100, 10)).unwrap();
        });
        // LZ4 reserves an input block of which it writes only the compressed length.
        let unwritten = if CODECS.get(encoding) == Some(&Compression::Lz4) { 4 << 20 } else { 0 };
        assert!(allocated.bytes_max as usize <= needed + unwritten + 8192, "{encoding}: {allocated:?} for {needed}");
        assert_eq!((read[0].summary.value_bytes, read[1].summary.header_count), (Some(3 << 20), 200_000));
        assert_eq!((read[0].record.value.as_ref().unwrap().len(), read[1].record.headers.len()), (100, 10));
    }
}

#[test]
fn walking_an_uncompressed_batch_allocates_nothing() {
    // The first clone of a `Bytes` allocates its reference count.
    let batch = plain(&vec![valued(10); 100]).slice(..);
    let allocated = allocation_counter::measure(|| {
        let mut stream = open(&batch, StreamLimits::with_memory(0)).unwrap();
        assert_eq!(std::iter::from_fn(|| stream.next_summary().unwrap()).count(), 100);
    });
    assert_eq!(allocated.count_total, 0);
}

#[test]
fn a_zstd_window_counts_only_as_far_as_it_is_filled() {
    let with_large_window = |records: &[Record]| {
        let plain = plain(records);
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(23).unwrap();
        for piece in plain[HEADER_BYTES..].chunks(1000) {
            encoder.write_all(piece).and_then(|()| encoder.flush()).unwrap();
        }
        with_body(&plain, Compression::Zstd, &encoder.finish().unwrap())
    };
    let limits = StreamLimits::with_memory(1 << 20);
    let small = with_large_window(&[valued(500)]);
    assert!(RecordStream::memory_needed(&BatchHeader::parse(&small).unwrap(), &small) < 1 << 20);
    assert_eq!(stream(&with_large_window(&[valued(200_000)]), limits, WHOLE).unwrap().len(), 1);
    let large = stream(&with_large_window(&[valued(2 << 20)]), limits, WHOLE);
    assert!(matches!(large, Err(StreamError::Memory { .. })));
}

#[test]
fn blocks_output_and_decompressed_size_are_limited() {
    let plain = plain(&[valued(2 << 20)]);
    for encoding in [3, 5] {
        let opened = open(&encoded(&plain, encoding), StreamLimits::with_memory(1 << 20));
        assert!(matches!(opened, Err(StreamError::Memory { .. })), "{encoding}");
    }
    let (gzip, limits) = (encoded(&plain, 1), StreamLimits { decompressed_bytes: 1 << 20, ..StreamLimits::default() });
    assert!(matches!(stream(&gzip, limits, WHOLE), Err(StreamError::Records(RecordsError::TooLarge(_)))));
    let records = open(&gzip, StreamLimits::default()).unwrap();
    let header = *records.header();
    let expanded = BatchEncoder::new(Compression::None, None, 100_000).recompress(records, header);
    assert!(matches!(expanded, Err(StreamError::Memory { needed: ..200_000, limit: 100_000 })));
}

#[test]
fn an_lz4_block_counts_by_its_content_and_not_by_its_declared_size() {
    for (bytes, mode) in [(10, BlockMode::Independent), (70_000, BlockMode::Independent), (70_000, BlockMode::Linked)] {
        let plain = plain(&[valued(bytes)]);
        let frame = FrameInfo::new().block_size(BlockSize::Max4MB).block_mode(mode).block_checksums(true);
        let frame = frame.content_checksum(true).content_size(Some((plain.len() - HEADER_BYTES) as u64));
        let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
        encoder.write_all(&plain[HEADER_BYTES..]).unwrap();
        let batch = with_body(&plain, Compression::Lz4, &encoder.finish().unwrap());
        let allocated = allocation_counter::measure(|| {
            let read = stream(&batch, StreamLimits::with_memory(1 << 20), WHOLE).unwrap();
            assert_eq!(read[0].record, valued(bytes));
        });
        assert!(allocated.bytes_max < 2 << 20, "{allocated:?}");
    }
}
