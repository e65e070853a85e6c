//! The `pillion` binary with one seed's configuration: the connector process and the commands around it.

use anyhow::{Result, ensure};
use pillion_test_kit::{Pillion, Program};

use crate::setup::{Mode, Setup};

/// Reports omit these lines, of which there can be hundreds.
const DEAD_LETTER_WARNING: &str = "row sent to the dead-letter topic";

pub(crate) struct Connector {
    url: String,
    settings: Vec<String>,
    /// The value of `table.include.list` for the next start or command.
    pub(crate) include_list: String,
    process: Option<Program>,
    /// The logs of the processes that have ended.
    logs: Vec<String>,
}

/// The result of a command.
pub(crate) struct Output {
    pub(crate) succeeded: bool,
    pub(crate) text: String,
}

impl Connector {
    pub(crate) fn new(setup: &Setup, url: &str, bootstrap: &str, include_list: String) -> Connector {
        let mut settings = vec![
            format!("bootstrap.servers={bootstrap}"),
            format!("slot.name={}", setup.name()),
            "table.fields.additional.placement=type:header:type,urgent:header:urgent".to_owned(),
            "ui.listen=none".to_owned(),
        ];
        let optional = [
            (setup.mode != Mode::Replication, "snapshot=initial"),
            (setup.mode != Mode::Replication, "polling.column=seq"),
            (setup.mode == Mode::Polling, "source.mode=polling"),
            (setup.mode == Mode::Polling, "poll.interval.ms=30"),
            (setup.transaction_column, "polling.transaction.column=tx"),
            (setup.dead_letters, "on.error=dead-letter"),
        ];
        settings.extend(optional.iter().filter(|(applies, _)| *applies).map(|(_, setting)| (*setting).to_owned()));
        Connector { url: url.to_owned(), settings, include_list, process: None, logs: Vec::new() }
    }

    fn command(&self, arguments: &[&str], url: &str) -> Pillion {
        let command = Pillion::default().args(arguments).args(["--postgres", url]).envs([("RUST_BACKTRACE", "0")]);
        command.halting().set([format!("table.include.list={}", self.include_list)]).set(&self.settings)
    }

    /// Runs a command as the connector's role, or with another URL.
    pub(crate) fn run(&self, arguments: &[&str], url: Option<&str>) -> impl Future<Output = Result<Output>> + use<> {
        let command = self.command(arguments, url.unwrap_or(&self.url));
        async move {
            let (code, stdout, stderr) = command.output().await?;
            ensure!(code >= 0, "a signal ended a command: {stdout}{stderr}");
            Ok(Output { succeeded: code == 0, text: stdout + &stderr })
        }
    }

    /// Whether it was started and has not been seen to end.
    pub(crate) fn is_started(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn start(&mut self, flags: &[&str]) -> Result<()> {
        if self.process.is_none() {
            self.process = Some(self.command(&[&["cdc"], flags].concat(), &self.url).spawn()?);
        }
        Ok(())
    }

    /// Sends SIGKILL.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            if !process.has_ended()? {
                process.kill().await?;
            }
            process.ended().await?;
            self.logs.push(process.log());
        }
        Ok(())
    }

    /// The final error message, if the process has ended by itself.
    pub(crate) async fn stop_reason(&mut self) -> Result<Option<String>> {
        let Some(process) = &mut self.process else { return Ok(None) };
        if !process.has_ended()? {
            return Ok(None);
        }
        let (status, log) = (process.ended().await?, process.log());
        self.kill().await?;
        ensure!(status.code() == Some(1), "the connector ended with {status}");
        // Log lines are JSON objects, and the final error follows them as plain text.
        let message: Vec<&str> = log.lines().filter(|line| !line.starts_with('{')).collect();
        Ok(Some(if message.is_empty() {
            log.lines().last().unwrap_or_default().to_owned()
        } else {
            message.join("\n")
        }))
    }

    pub(crate) fn logs(&self) -> String {
        let logs = self.logs.iter().cloned().chain(self.process.iter().map(Program::log));
        let logs = logs
            .map(|log| log.lines().filter(|line| !line.contains(DEAD_LETTER_WARNING)).collect::<Vec<_>>().join("\n"));
        let logs: Vec<_> =
            logs.enumerate().map(|(index, log)| format!("--- connector, start {}\n{log}", index + 1)).collect();
        format!(
            "--- connector settings\n{} {} {}\n{}",
            self.url,
            self.include_list,
            self.settings.join(" "),
            logs.join("\n")
        )
    }
}
