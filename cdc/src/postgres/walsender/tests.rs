//! What no real server would say, and bytes that arrive in any pieces.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio::io::{AsyncReadExt, duplex};

use super::authentication::{CLEAR_TEXT, MD5, OK, SASL};
use super::*;
use crate::postgres::pgoutput::{Cell, Message};
use crate::postgres::tls::ChannelBinding::{self, Disable, Prefer, Require};

const PLUS: &[u8] = b"SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0";
const PLAIN: &[u8] = b"SCRAM-SHA-256\0\0";
const ROW_BYTES_MAX: usize = 1024;
const INSERTS: Decoding = Decoding { row_bytes_max: ROW_BYTES_MAX, keeps_changes: false };

fn frame(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag], &(body.len() as u32 + 4).to_be_bytes()[..], body].concat()
}

fn request(code: i32, rest: &[u8]) -> Vec<u8> {
    frame(b'R', &[&code.to_be_bytes(), rest].concat())
}

/// The error, and what a server hears that says `said` and closes.
async fn not_let_in(binding: ChannelBinding, password: &str, said: &[u8]) -> (String, String) {
    let (ours, mut server) = duplex(1 << 16);
    server.write_all(said).await.unwrap();
    server.shutdown().await.unwrap();
    let credentials =
        Credentials { user: "relay", password, allows_clear_text: true, binding, end_point: Some(vec![7; 32]) };
    let error = Walsender::over(Box::new(ours)).authenticate(credentials).await.unwrap_err();
    let mut heard = Vec::new();
    server.read_to_end(&mut heard).await.unwrap();
    (causes::text(&error), String::from_utf8_lossy(&heard).into_owned())
}

#[tokio::test]
async fn what_is_offered_is_bound_unless_that_is_not_wanted() {
    let bound = "p=tls-server-end-point,,n=,r=";
    for (binding, offered, expected) in
        [(Prefer, PLUS, bound), (Require, PLUS, bound), (Disable, PLUS, "n,,n=,r="), (Prefer, PLAIN, "y,,n=,r=")]
    {
        let (_, heard) = not_let_in(binding, "secret", &request(SASL, offered)).await;
        assert!(heard.contains(expected), "{expected}: {heard}");
    }
}

#[tokio::test]
async fn what_is_required_and_not_to_be_had_is_refused_before_a_password_is_sent() {
    for (said, password, expected) in [
        (request(OK, b""), "secret", "without a password"),
        ([frame(b'N', b"Mwelcome\0\0"), request(OK, b"")].concat(), "secret", "without a password"),
        (request(CLEAR_TEXT, b""), "secret", "other than scram-sha-256"),
        (request(MD5, b"salt"), "secret", "other than scram-sha-256"),
        (request(SASL, PLAIN), "secret", "does not offer SCRAM-SHA-256-PLUS"),
        (request(SASL, PLUS), "", "no password"),
    ] {
        let (error, heard) = not_let_in(Require, password, &said).await;
        assert!(error.contains(expected) && heard.is_empty(), "{expected}: {error}, {heard}");
    }
}

#[tokio::test]
async fn no_server_is_believed_that_breaks_off_its_proof() {
    for (then, expected) in [
        (request(OK, b""), "without proving"),
        (request(CLEAR_TEXT, b""), "without proving"),
        (frame(b'Z', b"I"), "does not allow"),
        (frame(b'E', b"SFATAL\0C28P01\0Mno\0\0"), "no (SQLSTATE 28P01)"),
    ] {
        let (error, heard) = not_let_in(Prefer, "secret", &[request(SASL, PLUS), then].concat()).await;
        assert!(error.contains(expected) && !heard.contains("secret"), "{expected}: {error}");
    }
}

#[tokio::test]
async fn an_impossible_length_is_not_waited_for() {
    for length in [i32::MIN, -1, 0, 3, 2 << 20, i32::MAX] {
        let (error, _) = not_let_in(Prefer, "secret", &[b"R", &length.to_be_bytes()[..]].concat()).await;
        assert!(error.contains("a length"), "{length}: {error}");
    }
}

/// A row with values of these lengths as it is sent, and as it is to be read.
fn insert(lengths: &[usize]) -> (Vec<u8>, ReplicationEvent) {
    let mut body = [b"w", &[0; 24][..], b"I\0\0\0\x01N", &(lengths.len() as u16).to_be_bytes()].concat();
    let mut row = Vec::new();
    for &bytes in lengths {
        let value = vec![b'x'; bytes];
        body.extend([b"t", &(bytes as u32).to_be_bytes()[..], &value].concat());
        row.push(if bytes > ROW_BYTES_MAX { Cell::TooLarge { bytes } } else { Cell::Text(value.into()) });
    }
    (frame(b'd', &body), ReplicationEvent::Message(Message::Insert { relation_id: 1, row }))
}

/// The events of a server that sends `bytes`, `piece` at a time, and closes.
async fn events(bytes: Vec<u8>, piece: usize) -> Vec<ReplicationEvent> {
    let (ours, mut server) = duplex(piece);
    tokio::spawn(async move { server.write_all(&bytes).await });
    let mut stream = WalStream::start(Walsender::over(Box::new(ours)), INSERTS);
    let mut events = Vec::new();
    while let Ok((_, event)) = stream.next().await {
        events.push(event);
    }
    events
}

#[tokio::test]
async fn a_stream_cut_at_any_byte_gives_the_whole_messages_before_the_cut() {
    let (frames, expected): (Vec<_>, Vec<_>) =
        [&[3, 5][..], &[3, 1100, 4], &[1100], &[7]].map(insert).into_iter().unzip();
    let bytes = frames.concat();
    for cut in 0..=bytes.len() {
        let whole = (1..=frames.len()).filter(|count| frames[..*count].concat().len() <= cut).count();
        for piece in [cut % 61 + 7, 4096] {
            assert_eq!(events(bytes[..cut].to_vec(), piece).await, expected[..whole], "{cut} by {piece}");
        }
    }
}

#[tokio::test]
async fn a_damaged_message_leaves_those_before_it_alone() {
    let (first, expected) = insert(&[3]);
    for (second, _) in [insert(&[20]), insert(&[3, 1100])] {
        for bit in 0..60 * 8 {
            let mut second = second.clone();
            second[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(events([first.clone(), second].concat(), 4096).await[0], expected, "{bit}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn while_nothing_is_taken_little_is_read_and_status_goes_on_to_the_last() {
    let (ours, mut server) = duplex(1 << 16);
    let stream = WalStream::start(Walsender::over(Box::new(ours)), INSERTS);
    let (row, mut sent) = (insert(&[1000]).0, 0);
    while tokio::time::timeout(Duration::from_secs(10), server.write_all(&row)).await.is_ok() {
        sent += row.len();
        assert!(sent < 256 * 1024);
    }
    stream.confirm(Lsn::new(77));
    stream.close().await;
    let mut heard = Vec::new();
    server.read_to_end(&mut heard).await.unwrap();
    let statuses = heard.strip_suffix(&frame(b'X', b"")[..]).unwrap().chunks(39);
    let flushed: Vec<u64> = statuses.map(|status| (&status[14..]).get_u64()).collect();
    assert!(flushed.starts_with(&[0; 20]) && flushed.ends_with(&[77]), "{flushed:?}");
}
