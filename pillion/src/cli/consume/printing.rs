//! Prints the records that are wanted, until there are enough of them.

use std::io::Write;

use anyhow::Result;
use pillion_client::{ConsumedRecord, ConsumerLimits};

use super::aborted::AbortedNotice;
use super::document::{json, write_pretty};
use super::filter::Filter;
use super::format::Format;
use super::limits::consumer_limits;
use crate::cli::text::write_json;

/// How a record is printed.
#[derive(Debug, Clone)]
pub(super) enum Style {
    /// By a format string.
    Format(Format),
    /// As one line of JSON.
    Json,
    /// Over several lines.
    Pretty,
}

/// Prints to standard output.
pub(super) struct Printer {
    pub(super) style: Style,
    pub(super) filter: Filter,
    /// Records to be printed still.
    pub(super) left: u64,
    /// Present if a person may see aborted records.
    pub(super) aborted: Option<AbortedNotice>,
}

impl Printer {
    /// The limits of a consumer for this printer, which skips headers that are neither printed nor filtered.
    pub(super) fn limits(&self) -> ConsumerLimits {
        let prints_headers = !matches!(&self.style, Style::Format(format) if !format.has_headers());
        consumer_limits(prints_headers || self.filter.has_headers())
    }

    /// Prints a notice if aborted records were printed. Call it after the output is flushed.
    pub(super) async fn check_aborted(&mut self) {
        if let Some(aborted) = &mut self.aborted {
            aborted.check().await;
        }
    }

    /// Prints a record if it is wanted; says whether it was taken, which it is not when there are enough already.
    pub(super) fn print(&mut self, out: &mut impl Write, record: &ConsumedRecord) -> Result<bool> {
        if self.left == 0 {
            return Ok(false);
        }
        if !self.filter.passes(record) {
            return Ok(true);
        }
        self.left -= 1;
        if let Some(aborted) = &mut self.aborted {
            aborted.add(record);
        }
        match &self.style {
            Style::Format(format) => format.write(out, record)?,
            Style::Json => write_json(out, &json(record))?,
            Style::Pretty => write_pretty(out, record)?,
        }
        Ok(true)
    }
}
