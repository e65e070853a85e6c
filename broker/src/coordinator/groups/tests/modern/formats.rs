//! The syntax of regular expressions, and records as Kafka writes them.

use bytes::Bytes;

use super::super::super::modern::re2::compile;
use super::super::super::record_codec::{DecodedRecord, decode, encode};

/// Keys and values that Apache Kafka 4.4 wrote, among them a classic member and a pending revocation.
const KAFKA_RECORDS: &[(&str, &str)] = &[
    ("000300066b6d69786564", "0000000000010100086770b4861ffb504e"),
    (
        "000500066b6d697865640029746573742d62326265616562662d386463372d343361382d393032322d336235613032656637\
         636439",
        "0000000005746573740b2f3132372e302e302e3102076f726465727301000dbba00001002101000dbba0020672616e676513\
         00000000000100066f7264657273ffffffff0000",
    ),
    (
        "000500066b6d6978656400016e",
        "00000269027205746573740b2f3132372e302e302e3102076f726465727301000dbba00672616e676501000100",
    ),
    ("000600066b6d69786564", "000000000002010008000001a2b1d1d6b0"),
    (
        "000700066b6d697865640029746573742d62326265616562662d386463372d343361382d393032322d336235613032656637\
         636439",
        "000002f4a812ee8ec64785a29870c535a7a2910300000000000000010000",
    ),
    (
        "000800066b7265676578000172",
        "000000000002000000020102f4a812ee8ec64785a29870c535a7a2910200000000010005020000000202f4a812ee8ec64785\
         a29870c535a7a2910200000001010005020000000200",
    ),
    ("000a00066b7368617265000177", "00000005746573740b2f3132372e302e302e3102076f726465727300"),
    ("000b00066b7368617265", "0000000000026770b4861ffb504e00"),
    ("000c00066b7368617265", "000000000002010008000001a2b1d1e0ab"),
    ("000d00066b7368617265000177", "000002f4a812ee8ec64785a29870c535a7a2910300000000000000010000"),
    ("000e00066b7368617265000177", "000000000003000000020002f4a812ee8ec64785a29870c535a7a2910300000000000000010000"),
];

#[test]
fn kafkas_records_are_written_back_unchanged_and_refused_when_truncated() {
    let bytes = |hex: &str| -> Bytes {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    };
    for (key, value) in KAFKA_RECORDS.iter().map(|(key, value)| (bytes(key), bytes(value))) {
        let Ok(DecodedRecord::Known(record)) = decode(&key, Some(&value)) else { panic!("cannot decode {key:?}") };
        let encoded = encode(&record).unwrap();
        assert_eq!((&encoded.key, encoded.value.as_ref()), (&key, Some(&value)), "{record:?}");
        assert!((0..value.len()).all(|length| decode(&key, Some(&value.slice(..length))).is_err()), "{record:?}");
    }
}

#[test]
fn regular_expressions_have_re2s_syntax_and_match_whole_names() {
    for (pattern, matching, other) in [
        ("a|b.*", "b1", "ab"),
        ("(^orders.*)|(^x)", "orders-1", "xy"),
        (r"\Qa.b\E\d", "a.b1", "axb1"),
        (r"\pL+[\p{N}-]+", "ab-1", "ab"),
        (r"(?i)A{2,3}?", "aa", "a"),
        ("a{,2}", "a{,2}", "a"),
        ("[[:alpha:]_]+[]x[]", "a_x", "a1x"),
    ] {
        let regex = compile(pattern).unwrap();
        assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
    }
    let (long, deep) = ("a".repeat(20_000), format!("{}a{}", "(".repeat(999), ")".repeat(999)));
    for pattern in
        ["[", "a)(b", "*", "a++", "a{2,1}", "a{1001}", r"(a)\1", "(?=a)", "\\", r"\p", "(a{999}){999}", &long, &deep]
    {
        assert!(compile(pattern).is_err(), "{pattern}");
    }
}
