//! Our codec against the `kafka-protocol` crate: for every message, in every version both know, random values are
//! encoded by one and decoded by the other.
//!
//! Equal bytes alone would not notice two swapped fields of one type, so the decoded values are compared by field
//! name, too. What only one side knows is listed in [`GAPS`], and the list is checked.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use crate::every_message::{encode, every_message, random};
use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message as TheirMessage};
use pillion_wire::{Message, Reader, messages};

/// Random values for each version of each message.
const SAMPLES: u64 = 200;

/// Versions that are ours or theirs alone, and why: message, versions, reason. Their schemas are those of Kafka 4.4.
const GAPS: &[(&str, RangeInclusive<i16>, &str)] =
    &[("InitProducerIdResponse", 6..=6, "KIP-939: unstable in Kafka 4.4, which we leave out")];

/// Fields of those versions, which one side prints with their defaults in every version: message, text.
const FIELDS_OF_GAPS: &[(&str, &str)] = &[
    ("InitProducerIdRequest", ", enable_2_pc: false, keep_prepared_txn: false"),
    ("InitProducerIdResponse", ", ongoing_txn_producer_id: -1, ongoing_txn_producer_epoch: -1"),
    // Our own tagged field, which their codec passes on without knowing it.
    ("ProduceRequest", ", commits: false"),
    ("ProduceRequest", ", commits: true"),
    ("ProduceRequest", r#", unknown_tagged_fields:{28780: b"\x01"}"#),
    // Only the withdrawn version 0 had it.
    ("ShareFetchRequest", ", partition_max_bytes: 0"),
];

/// The message's field names and values, as text without the names of types.
///
/// Theirs prints `unknown_tagged_fields: {}` at the end of each struct and no wrapper around record batches.
fn fields(debug: &str) -> String {
    let mut text = String::new();
    let mut word = String::new();
    let mut rest = debug.chars().peekable();
    let mut unwrapped = Vec::new();
    while let Some(character) = rest.next() {
        if character.is_alphanumeric() || character == '_' {
            word.push(character);
            continue;
        }
        let word = std::mem::take(&mut word);
        match character {
            '"' => {
                text.push_str(&word);
                text.push(character);
                while let Some(quoted) = rest.next() {
                    text.push(quoted);
                    match quoted {
                        '\\' => text.extend(rest.next()),
                        '"' => break,
                        _ => {}
                    }
                }
            }
            ' ' if rest.peek() == Some(&'{') => {}
            '(' => {
                // ShareFetch's records are nullable in their schema only.
                let keep = word == "Some" && !text.ends_with(" records: ");
                unwrapped.push(!keep);
                text.push_str(if keep { "Some(" } else { "" });
            }
            ')' => {
                text.push_str(&word);
                text.push_str(if unwrapped.pop() == Some(true) { "" } else { ")" });
            }
            _ => {
                text.push_str(&word);
                text.push(character);
            }
        }
    }
    text.push_str(&word);
    // A word of Rust's own as a field's name they spell otherwise.
    text.replace(", unknown_tagged_fields:{}", "").replace("unknown_tagged_fields:{}", "").replace("_match:", "match:")
}

/// Our debug output of these hides secrets; their encodings are still compared.
const HIDDEN: [&str; 2] = ["AlterUserScramCredentialsRequest", "SaslAuthenticateRequest"];

/// Compares the two codecs of one message; returns the versions only one of them has.
fn compare<Ours, Theirs>() -> Vec<i16>
where
    Ours: Message + Debug + PartialEq,
    Theirs: TheirMessage + Encodable + Decodable + Debug,
{
    let theirs = Theirs::VERSIONS.min..=Theirs::VERSIONS.max;
    let (shared, alone): (Vec<i16>, Vec<i16>) = (0..32)
        .filter(|version| Ours::VERSIONS.contains(version) || theirs.contains(version))
        .partition(|version| Ours::VERSIONS.contains(version) && theirs.contains(version));
    assert!(!shared.is_empty(), "{}: no version in common", Ours::NAME);
    for version in shared {
        compare_value::<Ours, Theirs>(&Ours::default(), version);
        for seed in 0..SAMPLES {
            compare_value::<Ours, Theirs>(&Ours::sample(&mut random(seed), version), version);
        }
    }
    alone
}

fn compare_value<Ours, Theirs>(ours: &Ours, version: i16)
where
    Ours: Message + Debug + PartialEq,
    Theirs: Encodable + Decodable + Debug,
{
    let name = Ours::NAME;
    let bytes = encode(ours, version);

    let mut unread = bytes.clone();
    let theirs = match Theirs::decode(&mut unread, version) {
        Ok(theirs) => theirs,
        Err(error) => panic!("{name} version {version}: they cannot read {bytes:?} of {ours:?}: {error}"),
    };
    assert_eq!(unread, Bytes::new(), "{name} version {version}: they leave bytes of {ours:?}");
    let known = |debug: String| {
        FIELDS_OF_GAPS
            .iter()
            .filter(|(message, _)| *message == name)
            .fold(fields(&debug), |text, (_, field)| text.replace(field, ""))
    };
    if !HIDDEN.contains(&name) {
        assert_eq!(known(format!("{theirs:?}")), known(format!("{ours:?}")), "{name} version {version}");
    }

    let mut again = BytesMut::new();
    if let Err(error) = theirs.encode(&mut again, version) {
        panic!("{name} version {version}: they cannot write {theirs:?}: {error}");
    }
    assert_eq!(again, bytes, "{name} version {version}: {ours:?}");

    let again = again.freeze();
    let mut reader = Reader::new(&again);
    match Ours::read(&mut reader, version) {
        Ok(read) => assert_eq!(&read, ours, "{name} version {version}"),
        Err(error) => panic!("{name} version {version}: we cannot read {again:?} of {theirs:?}: {error}"),
    }
    assert_eq!(reader.remaining(), 0, "{name} version {version}: we leave bytes of {theirs:?}");
}

#[test]
fn both_codecs_agree_on_every_message_and_version() {
    let mut alone: Vec<(&str, i16)> = Vec::new();
    macro_rules! compare_each {
        ($($name:ident,)* @ours $($ours:ident,)*) => {
            $(
                let versions = compare::<messages::$name, kafka_protocol::messages::$name>();
                alone.extend(versions.into_iter().map(|version| (stringify!($name), version)));
            )*
        };
    }
    every_message!(compare_each);

    let explained: Vec<(&str, i16)> =
        GAPS.iter().flat_map(|(name, versions, _)| versions.clone().map(move |version| (*name, version))).collect();
    assert_eq!(alone, explained, "versions that only one side knows");
}

macro_rules! names {
    ($($shared:ident,)* @ours $($ours:ident,)*) => { &[$(stringify!($shared),)* $(stringify!($ours),)*] };
}

/// The listed messages' names.
fn names() -> &'static [&'static str] {
    every_message!(names)
}

/// The names that `messages` re-exports, read from its source.
fn exported_names() -> Vec<&'static str> {
    include_str!("../../src/messages/mod.rs")
        .split("pub use ")
        .skip(1)
        .filter_map(|line| line.split_once("::")?.1.split_once(';'))
        .flat_map(|(list, _)| list.split(|character: char| !character.is_alphanumeric()))
        .filter(|name| !name.is_empty())
        .collect()
}

#[test]
fn the_list_of_messages_is_complete() {
    let mut listed = names().to_vec();
    let mut exported = exported_names();
    listed.sort_unstable();
    exported.sort_unstable();
    assert_eq!(listed, exported);
}

#[test]
fn fields_are_compared_without_the_names_of_types() {
    #[derive(Debug)]
    #[allow(dead_code, reason = "printed")]
    struct Outer {
        first: Option<Inner>,
        second: Bytes,
    }
    #[derive(Debug)]
    #[allow(dead_code, reason = "printed")]
    struct Inner {
        text: &'static str,
    }
    let value = Outer { first: Some(Inner { text: "a (b) {c} \"d\"" }), second: Bytes::from_static(b"(\\{") };
    let expected = r#"{ first: Some({ text: "a (b) {c} \"d\"" }), second: b"(\\{" }"#;
    assert_eq!(fields(&format!("{value:?}")), expected);
    let wrapped = "Outer { records: Some(Bytes(b\"x\")), unknown_tagged_fields: {} }";
    assert_eq!(fields(wrapped), "{ records: b\"x\" }");
}

#[test]
fn debug_output_omits_salted_passwords() {
    let upsertion = messages::alter_user_scram_credentials::ScramCredentialUpsertion {
        name: "alice".to_owned(),
        mechanism: 1,
        iterations: 4096,
        salt: Bytes::from_static(b"salt"),
        salted_password: Bytes::from_static(b"secret"),
    };
    let expected = r#"ScramCredentialUpsertion { name: "alice", mechanism: 1, iterations: 4096, .. }"#;
    assert_eq!(format!("{upsertion:?}"), expected);
}
