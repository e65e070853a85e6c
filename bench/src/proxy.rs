//! A loopback proxy that adds a round-trip time. It models neither packet loss nor TCP's congestion window.

use std::collections::{BTreeMap, VecDeque};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::socket;

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_MAX: usize = 256;
/// A stream that carries more than `BULK_BYTES` within `BULK_WINDOW` is read only once per `BULK_PAUSE`, as a network
/// card coalesces interrupts. Waking up for each message of a walsender would take most of a core.
const BULK_BYTES: usize = 256 << 10;
const BULK_WINDOW: Duration = Duration::from_millis(100);
const BULK_PAUSE: Duration = Duration::from_micros(100);

/// A running proxy, which ends with the process.
#[derive(Clone)]
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    round_trip: Duration,
    requests: BTreeMap<i16, u64>,
}

/// The protocol of a proxy's clients. Only Kafka's requests are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Kafka,
    Postgres,
}

impl Proxy {
    /// Starts without a delay.
    pub(crate) fn start(target: SocketAddr, protocol: Protocol) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let proxy = Self { address: listener.local_addr()?, state: Arc::default() };
        let acceptor = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(target) else { continue };
                let (client, server) = (Arc::new(client), Arc::new(server));
                let frames = (protocol == Protocol::Kafka).then(Frames::default);
                for (from, to, frames) in [(Arc::clone(&client), Arc::clone(&server), frames), (server, client, None)] {
                    let proxy = acceptor.clone();
                    thread::spawn(move || {
                        // The peer sees any error as a closed connection.
                        let _ = proxy.forward(&from, &to, frames);
                        let _ = to.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        Ok(proxy)
    }

    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.state().round_trip = round_trip;
    }

    /// Returns the number of requests since the last call, by API key.
    pub(crate) fn take_requests(&self) -> BTreeMap<i16, u64> {
        std::mem::take(&mut self.state().requests)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn forward(&self, mut from: &TcpStream, mut to: &TcpStream, mut frames: Option<Frames>) -> Result<()> {
        socket::sharpen_timers();
        to.set_nodelay(true)?;
        let (mut queue, mut buffer) = (VecDeque::<(Instant, Vec<u8>)>::new(), vec![0; CHUNK_BYTES]);
        let (mut is_open, mut window, mut window_bytes) = (true, Instant::now(), 0);
        while is_open || !queue.is_empty() {
            let timeout = queue.front().map(|(due, _)| due.saturating_duration_since(Instant::now()));
            let mut length = 0;
            if !is_open || queue.len() == CHUNKS_MAX {
                thread::sleep(timeout.unwrap_or_default());
            } else if socket::wait(from, false, timeout)? {
                length = from.read(&mut buffer)?;
                is_open = length > 0;
                let mut state = self.state();
                queue.push_back((Instant::now() + state.round_trip / 2, buffer[..length].to_vec()));
                if let Some(frames) = &mut frames {
                    frames.count(&buffer[..length], &mut state.requests);
                }
            }
            while let Some((_, chunk)) = queue.front().filter(|(due, _)| *due <= Instant::now()) {
                to.write_all(chunk)?;
                queue.pop_front();
            }
            if window.elapsed() > BULK_WINDOW {
                (window, window_bytes) = (Instant::now(), 0);
            }
            window_bytes += length;
            if window_bytes > BULK_BYTES && (1..CHUNK_BYTES / 4).contains(&length) {
                thread::sleep(BULK_PAUSE);
            }
        }
        Ok(())
    }
}

/// The position in a stream of Kafka requests, each of which starts with its length and its API key.
#[derive(Default)]
struct Frames {
    header: Vec<u8>,
    remaining: usize,
}

impl Frames {
    fn count(&mut self, mut bytes: &[u8], requests: &mut BTreeMap<i16, u64>) {
        while let Some([byte, rest @ ..]) = bytes.get(self.remaining..) {
            (bytes, self.remaining) = (rest, 0);
            self.header.push(*byte);
            if let [length @ .., high, low] = &self.header[..]
                && let Ok(length) = length.try_into()
            {
                *requests.entry(i16::from_be_bytes([*high, *low])).or_default() += 1;
                self.remaining = (u32::from_be_bytes(length) as usize).saturating_sub(2);
                self.header.clear();
            }
        }
        self.remaining -= bytes.len();
    }
}

#[cfg(test)]
mod tests;
