//! How much is traced, and how our programs are told.

use std::process::Command;

use super::sink::Sink;
use crate::runner::table::Column;

/// How much is traced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Nothing is exported; contexts pass through.
    Off,
    /// One trace in a hundred is sampled.
    OneInHundred,
    /// Every trace is.
    All,
}

impl Mode {
    /// In the table's order.
    pub(super) const ALL: [Self; 3] = [Self::Off, Self::OneInHundred, Self::All];

    /// All, in an order that changes from round to round, so that none always comes first.
    pub(super) fn in_turn(round: usize) -> [Self; 3] {
        let mut modes = Self::ALL;
        modes.rotate_left(round % Self::ALL.len());
        modes
    }

    /// Its column in the table.
    pub(super) const fn column(self) -> Column {
        let (heading, load_suffix) = match self {
            Self::Off => ("off", ", tracing off"),
            Self::OneInHundred => ("1 %", ", tracing 1 %"),
            Self::All => ("100 %", ", tracing 100 %"),
        };
        Column { heading, load_suffix, ..Column::PILLION }
    }

    /// The name in the results of a load in this mode.
    pub(super) fn load(self, load: &str) -> String {
        format!("{load}{}", self.column().load_suffix)
    }

    /// One record in so many carries a sampled context. With tracing off it makes no difference.
    pub(super) fn sampled_every(self) -> u64 {
        if self == Self::OneInHundred { 100 } else { 1 }
    }
}

/// What our programs are told of tracing; by default nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Telemetry {
    endpoint: Option<String>,
}

impl Telemetry {
    /// Spans go to this sink, unless the mode is off.
    pub(super) fn to(sink: &Sink, mode: Mode) -> Self {
        Self { endpoint: (mode != Mode::Off).then(|| sink.endpoint()) }
    }

    /// The command with this in its environment. The queue is long enough to keep every span: dropping them would be
    /// cheap. The SDK allocates all of it at start, so it is not much longer than the largest backlog.
    pub(crate) fn told_to(&self, mut command: Command) -> Command {
        if let Some(endpoint) = &self.endpoint {
            command.env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint).env("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
            command.env("OTEL_BSP_MAX_QUEUE_SIZE", "500000");
        }
        command
    }

    /// Settings of our broker.
    pub(crate) fn broker_settings(&self) -> &'static [(&'static str, &'static str)] {
        match &self.endpoint {
            Some(_) => &[("telemetry.broker.spans", "sampled")],
            None => &[],
        }
    }
}
