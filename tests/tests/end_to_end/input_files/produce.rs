//! `pillion produce` sends its input unaltered, or says which line it could not send.

use std::cell::Cell;

use anyhow::Result;
use pillion_test_kit::{Pillion, Running};
use serde_json::{Value, json};

use super::{Outcome, Run, utf16};

/// A broker with a new topic for each input.
struct Topics {
    broker: Running,
    count: Cell<u32>,
}

impl Topics {
    async fn start() -> Result<Self> {
        Ok(Self { broker: Pillion::server("broker").start().await?, count: Cell::new(0) })
    }

    /// The outcome of `pillion produce`, and the topic's records as `pillion consume --json` prints them.
    async fn produce(&self, flags: &[&str], input: impl AsRef<[u8]>) -> (Outcome, String) {
        let (topic, address) = (format!("t{}", self.count.replace(self.count.get() + 1)), self.broker.address());
        assert_eq!(Run::default().pillion(&["topic", "create", &topic, "-b", address]).await.code, 0);
        let run = Run { input: input.as_ref(), ..Run::default() };
        let outcome = run.pillion(&[&["produce", &topic, "-b", address], flags].concat()).await;
        let consumed = Run::default().pillion(&["consume", &topic, "-e", "--json", "-b", address]).await;
        (outcome, consumed.stdout.replace(&format!("\"{topic}\""), "\"t\""))
    }
}

/// The named fields of each record.
fn fields(consumed: &str, names: &[&str]) -> Value {
    let records = consumed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    records.map(|record| names.iter().map(|name| record[name].clone()).collect::<Value>()).collect()
}

#[tokio::test]
async fn lines_become_the_records_that_their_author_meant() -> Result<()> {
    let topics = Topics::start().await?;
    let cases: [(&[&str], &[u8], Value, &str); 12] = [
        (&["-J"], br#"{"value":"a","timestamp":1700000000}"#, json!([[null, "a"]]), "milliseconds"),
        (&["-K", ":"], b"\xef\xbb\xbfa:1\na:2\n", json!([["a", "1"], ["a", "2"]]), "byte order mark"),
        (&["-K", ":", "-Z"], b"a:1\r\n\r\na:\r\n", json!([["a", "1"], ["a", null]]), "carriage return"),
        (&["-K", ":"], b"a:1\n\n \nb: 2\r2 \n\n", json!([["a", "1"], ["b", " 2\r2 "]]), ""),
        (&["-K", r"\t"], b"a\tb\tc\n\t\n", json!([["a", "b\tc"], ["", ""]]), ""),
        (&["-K", r"\x1f"], b"a\x1fb", json!([["a", "b"]]), ""),
        (&["--json"], b"{\"value\":{\"hex\":\"6869\",\"bytes\":2}}\r", json!([[null, "hi"]]), ""),
        (&[], b"\x00\x01\x00\xfc\n", json!([[null, {"hex": "000100fc"}]]), ""),
        (&[], b"a\n\n\xfc\n", json!([[null, "a"], [null, ""], [null, {"hex": "fc"}]]), ""),
        (&["--raw"], b"\xef\xbb\xbfa\r\n", json!([[null, "\u{feff}a\r"]]), ""),
        (
            &["-J"],
            b"\xef\xbb\xbf{\"value\":\"b\"}\r\n\n{\"key\":7,\"value\":null}",
            json!([[null, "b"], ["7", null]]),
            "note",
        ),
        (
            &["-J"],
            br#"{"key":["00"],"value":{"z": 1.10,"hex":"00","n":12345678901234567890123}}"#,
            json!([[r#"["00"]"#, r#"{"z": 1.10,"hex":"00","n":12345678901234567890123}"#]]),
            "",
        ),
    ];
    for (flags, input, expected, note) in cases {
        let (outcome, consumed) = topics.produce(flags, input).await;
        assert_eq!((outcome.code, fields(&consumed, &["key", "value"])), (0, expected), "{outcome:?}");
        assert!(outcome.stderr.contains(note) && outcome.stderr.is_empty() == note.is_empty(), "{outcome:?}");
    }
    Ok(())
}

#[tokio::test]
async fn consumed_json_is_produced_again_unchanged() -> Result<()> {
    let topics = Topics::start().await?;
    let input = r#"{"key":{"hex":"00ff"},"value":"{\"hex\":\"00\"}\r\n","headers":{"z":"1","a":null,"z":{"hex":"ff"}}}
                   {"key":"","value":null,"headers":null,"timestamp":5}"#;
    let (_, first) = topics.produce(&["-J"], input).await;
    let headers =
        json!([{"key": "z", "value": "1"}, {"key": "a", "value": null}, {"key": "z", "value": {"hex": "ff"}}]);
    let expected = json!([[{"hex": "00ff"}, "{\"hex\":\"00\"}\r\n", headers], ["", null, []]]);
    assert_eq!(fields(&first, &["key", "value", "headers"]), expected);
    assert_eq!(topics.produce(&["-J"], &first).await.1, first);
    Ok(())
}

#[tokio::test]
async fn a_bad_line_is_reported_after_the_lines_before_it_are_delivered() -> Result<()> {
    let topics = Topics::start().await?;
    let good = "{\"value\":\"good\"}\n";
    for (bad, reason) in [
        (&br#"{"key":"42","price":100}"#[..], "unknown field `price`"),
        (br#"{"key":"42"}"#, "missing field `value`"),
        (br#"{"value":"a","value":"b"}"#, "duplicate field `value`"),
        (br#"{"value":"a","headers":[{"key":"h","val":"v"}]}"#, "unknown field `val`"),
        (br#"{"value":"a"} {"value":"b"}"#, "trailing characters"),
        (br#"{"value":"\ud800"}"#, "escape"),
        (br#"{"value":"a","timestamp":1.5}"#, "whole milliseconds"),
        (br#"["k","v"]"#, "not a JSON object"),
        (b"{\"value\":\"\xfc\"}", "not UTF-8"),
    ] {
        let (outcome, consumed) =
            topics.produce(&["-J"], [good.as_bytes(), b"\n", bad, b"\n", good.as_bytes()].concat()).await;
        outcome.fails_with(&["line 3 of standard input", reason, "1 record was delivered"]);
        assert_eq!(fields(&consumed, &["value"]), json!([["good"]]));
    }
    let (outcome, consumed) = topics.produce(&["-K", ":"], "k:v\n".repeat(2_500) + "bad\nk:v\n").await;
    outcome.fails_with(&["line 2501 of", "no key separator", "2500 records were delivered"]);
    assert_eq!(consumed.lines().count(), 2_500);
    let (outcome, consumed) = topics.produce(&[], format!("a\nb\n{}\n", "x".repeat(2 << 20))).await;
    outcome.fails_with(&["line 3 of", "max.message.bytes", "2 records were delivered"]);
    assert_eq!(consumed.lines().count(), 2);
    Ok(())
}

#[tokio::test]
async fn input_that_has_no_usable_lines_is_refused() -> Result<()> {
    let topics = Topics::start().await?;
    let cases: [(&[&str], Vec<u8>, &str); 6] = [
        (&[], utf16("\u{feff}a\r\nb\r\n"), "UTF-16"),
        (&["-K", ":"], utf16("a:1\nb:2\n"), "UTF-16LE"),
        (&["-K", ":"], b"a:1\rb:2\r".into(), "carriage returns"),
        (&[], b"\x1f\x8b\x08\0\n".into(), "gunzip"),
        (&["--lines-from", "/dev/zero"], Vec::new(), "line 1 of /dev/zero: it is longer than"),
        (&["/dev/zero"], Vec::new(), "/dev/zero: it is longer than"),
    ];
    for (flags, input, reason) in cases {
        let (outcome, consumed) = topics.produce(flags, input).await;
        outcome.fails_with(&[reason, "0 records were delivered"]);
        assert_eq!(consumed, "");
    }
    Ok(())
}
