//! What most clients are: librdkafka, by way of kcat. Only the broker's processor time is of interest; the client's own
//! pace is not ours.

use std::io::{BufWriter, Read, Write};
use std::process::{Child, Command, Stdio};
use std::thread;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use super::Target;
use crate::connection::Connection;
use crate::figures::Figures;
use crate::process::Meter;

/// Different values: more than a compressor's window would hold.
const VALUES: usize = 1_000;
/// What a record's value is made of, so that a line is one record.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// What the client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Direction {
    /// Create the topic and write records to it.
    Produce,
    /// Read all records of the topic.
    Consume,
}

/// Write or read records with kcat and report the cost to the broker
#[derive(Debug, Clone, Args)]
pub(crate) struct LibrdkafkaLoad {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Whether to produce or consume
    #[arg(value_enum)]
    pub(crate) direction: Direction,
    /// The topic, which has one partition
    #[arg(long, default_value = "bench-librdkafka")]
    pub(crate) topic: String,
    /// Size of each record's value in bytes
    #[arg(long, default_value_t = 1024)]
    pub(crate) record_size: usize,
    /// Number of records
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) records: u64,
    /// Path of the kcat binary
    #[arg(long, default_value = "kcat")]
    pub(crate) kcat: String,
}

impl LibrdkafkaLoad {
    /// Runs it. Without figures where there is no kcat.
    pub(crate) fn run(&self) -> Result<Figures> {
        let mut figures = Figures::default();
        if Command::new(&self.kcat).arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status().is_err() {
            eprintln!(
                "pillion-bench: {} was not found, so librdkafka is not measured. On Debian, install the kcat package",
                self.kcat
            );
            return Ok(figures);
        }
        let mut admin = Connection::open(&self.target.bootstrap)?;
        admin.greet()?;
        if self.direction == Direction::Produce {
            admin.create_topic(&self.topic, 1, &[])?;
        }
        let meter = Meter::start(self.target.process())?;
        match self.direction {
            Direction::Produce => self.produce()?,
            Direction::Consume => self.consume()?,
        }
        let used = meter.read()?;
        let written = admin.end_offsets(&self.topic, 1)?[0];
        ensure!(written == i64::try_from(self.records)?, "only {written} of {} records were written", self.records);
        figures.add("records", self.records as f64);
        figures.add("records_per_s", self.records as f64 / used.time.as_secs_f64());
        if let Some(cpu) = used.server_cpu {
            let gigabytes = self.records as f64 * self.record_size as f64 / 1e9;
            figures.add("cpu_s_per_gb", cpu.as_secs_f64() / gigabytes);
        }
        Ok(figures)
    }

    fn produce(&self) -> Result<()> {
        let mut values = vec![0; VALUES * (self.record_size + 1)];
        rand::fill(&mut values[..]);
        values.iter_mut().for_each(|byte| *byte = ALPHABET[usize::from(*byte % 64)]);
        let lines: Vec<&mut [u8]> = values.chunks_exact_mut(self.record_size + 1).collect();
        let mut client = self.client(&["-P"], Stdio::piped(), Stdio::null())?;
        let mut input = BufWriter::new(client.stdin.take().context("kcat has no input")?);
        for (line, _) in lines.iter().cycle().zip(0..self.records) {
            input.write_all(&line[..self.record_size])?;
            input.write_all(b"\n")?;
        }
        drop(input.into_inner().context("kcat stopped reading its input")?);
        let status = client.wait()?;
        ensure!(status.success(), "kcat ended with {status}");
        Ok(())
    }

    /// The client prints one byte for each record.
    fn consume(&self) -> Result<()> {
        let arguments = ["-C", "-o", "beginning", "-e", "-q", "-f", "x"];
        let mut client = self.client(&arguments, Stdio::null(), Stdio::piped())?;
        let mut output = client.stdout.take().context("kcat has no output")?;
        let counting = thread::spawn(move || -> std::io::Result<u64> {
            let (mut count, mut buffer) = (0, vec![0; 1 << 16]);
            loop {
                match output.read(&mut buffer)? {
                    0 => return Ok(count),
                    read => count += read as u64,
                }
            }
        });
        let status = client.wait()?;
        ensure!(status.success(), "kcat ended with {status}");
        let count = counting.join().map_err(|_| anyhow::anyhow!("the counting thread panicked"))??;
        ensure!(count == self.records, "kcat read {count} of {} records", self.records);
        Ok(())
    }

    fn client(&self, arguments: &[&str], input: Stdio, output: Stdio) -> Result<Child> {
        Command::new(&self.kcat)
            .args(arguments)
            .args(["-b", &self.target.bootstrap, "-t", &self.topic, "-p", "0"])
            .stdin(input)
            .stdout(output)
            .spawn()
            .with_context(|| format!("cannot start {}", self.kcat))
    }
}
