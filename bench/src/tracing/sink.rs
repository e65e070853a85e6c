//! A collector that only counts: OTLP by HTTP, of which nothing is decoded but the lengths on the way to each span.
//!
//! A thread a connection. By HTTP, because a gRPC server would take more of the machine than what is measured.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, bail, ensure};

/// A request's headers, at most.
const HEAD_LINES_MAX: usize = 100;
/// A request's body, at most.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Where spans are in an `ExportTraceServiceRequest`: resource_spans, scope_spans, spans.
const PATH: [u64; 3] = [1, 2, 2];
/// Wire type of fields with a length (Protocol Buffers encoding).
const LENGTH_DELIMITED: u64 = 2;

/// A running sink; it ends with the process.
#[derive(Debug)]
pub(crate) struct Sink {
    address: SocketAddr,
    spans: Arc<AtomicU64>,
}

impl Sink {
    /// Listens on a port of its own choice.
    pub(crate) fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").context("no port is free")?;
        let sink = Self { address: listener.local_addr()?, spans: Arc::default() };
        let spans = Arc::clone(&sink.spans);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let spans = Arc::clone(&spans);
                thread::spawn(move || {
                    if let Err(error) = serve(stream, &spans) {
                        eprintln!("the sink: {error:#}");
                    }
                });
            }
        });
        Ok(sink)
    }

    /// The environment variables that send a program's spans here, and nothing else.
    pub(crate) fn variables(&self) -> [(&'static str, String); 5] {
        [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", self.endpoint()),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf".to_owned()),
            ("OTEL_TRACES_EXPORTER", "otlp".to_owned()),
            ("OTEL_METRICS_EXPORTER", "none".to_owned()),
            ("OTEL_LOGS_EXPORTER", "none".to_owned()),
        ]
    }

    /// What OTEL_EXPORTER_OTLP_ENDPOINT is to be.
    pub(super) fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Spans since it was last asked.
    pub(crate) fn take(&self) -> u64 {
        self.spans.swap(0, Ordering::Relaxed)
    }
}

/// One request after the other, until the client closes.
fn serve(stream: TcpStream, spans: &AtomicU64) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(&stream);
    let mut body = Vec::new();
    while let Some(length) = head(&mut reader)? {
        body.resize(length, 0);
        reader.read_exact(&mut body)?;
        spans.fetch_add(count(&body, &PATH)?, Ordering::Relaxed);
        (&stream).write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/x-protobuf\r\ncontent-length: 0\r\n\r\n")?;
    }
    Ok(())
}

/// Reads a request's head: the body's length, or `None` at the end of the connection.
fn head(reader: &mut impl BufRead) -> Result<Option<usize>> {
    let mut length = 0;
    for lines in 0..HEAD_LINES_MAX {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            ensure!(lines == 0, "a request broke off");
            return Ok(None);
        }
        let line = line.trim_end();
        if line.is_empty() {
            return Ok(Some(length));
        }
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("content-length")
        {
            length = value.trim().parse()?;
            ensure!(length <= BODY_BYTES_MAX, "a body of {length} bytes");
        }
    }
    bail!("a request with more than {HEAD_LINES_MAX} headers")
}

/// How many messages there are at the end of this path of fields.
fn count(mut message: &[u8], path: &[u64]) -> Result<u64> {
    let [field, rest @ ..] = path else { return Ok(1) };
    let mut found = 0;
    while !message.is_empty() {
        let key = varint(&mut message)?;
        match key & 7 {
            LENGTH_DELIMITED => {
                let length = usize::try_from(varint(&mut message)?)?;
                ensure!(length <= message.len(), "a field longer than its message");
                let (inner, behind) = message.split_at(length);
                message = behind;
                if key >> 3 == *field {
                    found += count(inner, rest)?;
                }
            }
            0 => drop(varint(&mut message)?),
            other => bail!("a field of wire type {other} on the way to spans"),
        }
    }
    Ok(found)
}

fn varint(message: &mut &[u8]) -> Result<u64> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = message.split_first().context("a number that breaks off")?;
        *message = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    bail!("a number of more than ten bytes")
}

#[cfg(test)]
mod tests;
