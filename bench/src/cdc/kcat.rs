//! A librdkafka `read_committed` consumer with default settings: kcat, whose output is timed as it arrives.

use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::consumer::number;
use crate::children::Child;

/// No output for so long is a failure.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// A running consumer of all partitions of a topic; killed when dropped.
pub(super) struct Kcat {
    child: Child,
    output: BufReader<UnixStream>,
}

impl Kcat {
    /// Starts at the beginning of the topic and prints each payload at once, for [`Kcat::arrivals`].
    pub(super) fn timing(address: &str, topic: &str, log: &Path) -> Result<Self> {
        Self::start(address, topic, &["-o", "beginning", "-u", "-f", "%s"], log)
    }

    /// Starts at `offset` and prints one buffered byte for each of so many records, for [`Kcat::rate`].
    pub(super) fn counting(address: &str, topic: &str, offset: i64, records: u64, log: &Path) -> Result<Self> {
        Self::start(address, topic, &["-o", &offset.to_string(), "-c", &records.to_string(), "-f", "x"], log)
    }

    fn start(address: &str, topic: &str, arguments: &[&str], log: &Path) -> Result<Self> {
        // Unlike a pipe, a socket has a read timeout.
        let (output, input) = UnixStream::pair()?;
        output.set_read_timeout(Some(SILENCE_MAX))?;
        let mut command = Command::new("kcat");
        // `-F` keeps it from reading the user's configuration.
        command.args(["-q", "-F", "/dev/null", "-C", "-b", address, "-t", topic]);
        command.args(["-X", "isolation.level=read_committed"]).args(arguments);
        let child = Child::start_with_output("the consumer", command, OwnedFd::from(input).into(), log)
            .context("kcat is required. On Debian, install the kcat package")?;
        Ok(Self { child, output: BufReader::with_capacity(1 << 16, output) })
    }

    /// The arrival times of the rows with the numbers `0..rows`, each of which must arrive exactly once.
    pub(super) fn arrivals(&mut self, rows: u64) -> Result<Vec<Instant>> {
        let (mut arrivals, mut payload) = (vec![None; rows as usize], Vec::new());
        for count in 0..rows {
            payload.clear();
            // A payload is a flat JSON object.
            let length = self.output.read_until(b'}', &mut payload).unwrap_or(0);
            let now = Instant::now();
            ensure!(length > 0, "only {count} of {rows} rows arrived\n{}", self.child.end_of_log());
            let number = number(&payload)?;
            let arrival = arrivals.get_mut(number as usize).with_context(|| format!("row {number} was not written"))?;
            ensure!(arrival.replace(now).is_none(), "row {number} arrived twice");
        }
        Ok(arrivals.into_iter().flatten().collect())
    }

    /// Waits for all records and returns how many arrived per second since `begun`. The last few thousand are not
    /// timed, because kcat prints them only after it has shut down.
    pub(super) fn rate(&mut self, records: u64, begun: Instant) -> Result<f64> {
        let (mut count, mut rate, mut buffer) = (0, None, vec![0; 1 << 16]);
        while count < records {
            let length = self.output.read(&mut buffer).unwrap_or(0);
            ensure!(length > 0, "only about {count} of {records} rows arrived\n{}", self.child.end_of_log());
            count += length as u64;
            if count < records || rate.is_none() {
                rate = Some(count as f64 / begun.elapsed().as_secs_f64());
            }
        }
        rate.context("the backlog is empty")
    }
}
