//! Records that Apache Kafka 4.4 wrote: of offsets 0 to 9, a consumer released 3 and 7, rejected 5 and accepted the rest.

use bytes::Bytes;
use pillion_wire::records::Record;

use super::super::record::StateRecord;
use super::harness::Harness;
use crate::coordinator::runtime::CoordinatorMemory;
use crate::coordinator::runtime::placement::partition_of;

const RECORDS: [(&str, &str); 2] = [
    (
        "000000016bbae189827211432d9de1c7d12052dd3100000000",
        "0000000000000000000200000000ffffffffffffffff000001a2b1c591c1000001a2b1c591c10100",
    ),
    (
        "000100016bbae189827211432d9de1c7d12052dd3100000000",
        "00000000000000000000000000000000000008\
         0000000000000000000000000000000202000100\
         0000000000000003000000000000000300000100\
         0000000000000004000000000000000402000100\
         0000000000000005000000000000000504000100\
         0000000000000006000000000000000602000100\
         0000000000000007000000000000000700000100\
         0000000000000008000000000000000902000100\
         01000400000008",
    ),
];

fn bytes(hex: &str) -> Bytes {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn kafkas_records_are_placed_encoded_and_replayed_as_kafka_does() {
    let mut harness = Harness::new(&[], CoordinatorMemory::default());
    for (key, value) in RECORDS.map(|(key, value)| (bytes(key), bytes(value))) {
        let decoded = StateRecord::decode(&key, Some(&value)).unwrap();
        let record = Record { key: Some(key), value: Some(value), ..Record::default() };
        assert_eq!(decoded.encode().unwrap(), record);
        assert_eq!(partition_of(&decoded.key.placement(), 7), 1);
        harness.key = decoded.key;
        harness.log.push(record);
    }
    harness.crash(0);
    harness.append(0, 11, true);
    assert_eq!(harness.fetch(1, 500, false), [(3, 2), (7, 2), (10, 1)]);
}
