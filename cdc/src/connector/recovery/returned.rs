//! Finds the rows of events that an earlier recovery has listed as undone, and that a later copy of the database has again.
//!
//! Subscriptions skip those records, so the rows count as unpublished, although they may lie far before the gap.

use std::collections::HashSet;

use super::Attempt;
use super::error::Result;
use super::outbox::Outbox;
use super::tails::{self, header};
use crate::readback::{Extent, TopicReader};
use crate::undone::Records;

/// The most ids that one query looks for, and that the selection of the candidates names.
const IDS_MAX: usize = 10_000;
const TOO_MANY: &str = "the database again has more rows of events that were listed as undone than a recovery can compare, so \
    subscriptions may lack some; redeliver their events with --undone";

#[derive(Debug, Default)]
pub(super) struct ReturnedRows {
    pub(super) ids: Vec<String>,
    is_truncated: bool,
}

impl ReturnedRows {
    /// `listed` are the undone records of the connector's topics.
    pub(super) async fn find(attempt: &Attempt<'_>, outbox: &Outbox<'_>, listed: &[&Records]) -> Result<Self> {
        let Attempt { client, config, .. } = attempt;
        let (mut returned, mut ids) = (Self::default(), Vec::new());
        for records in listed {
            let mut extent = Extent::of(client, &records.topic).await?;
            extent.0.retain(|(partition, _)| *partition == records.partition);
            for (_, offsets) in &mut extent.0 {
                *offsets = offsets.start.max(records.span().start)..offsets.end.min(records.span().end);
            }

            let mut reader = TopicReader::new(client, &records.topic, &extent).within(config.record_bytes_max());
            while let Some(polled) = reader.next().await? {
                let undone = polled.iter().filter(|record| records.contains(record));
                ids.extend(undone.filter_map(|record| header(record, "id")).map(tails::id_text));
                if ids.len() >= IDS_MAX {
                    returned.add_present(outbox, std::mem::take(&mut ids)).await?;
                }
            }
        }
        if !ids.is_empty() {
            returned.add_present(outbox, ids).await?;
        }
        Ok(returned)
    }

    /// The risk to report if some of the rows are left out.
    pub(super) fn risk(&self) -> Option<String> {
        self.is_truncated.then(|| TOO_MANY.to_owned())
    }

    async fn add_present(&mut self, outbox: &Outbox<'_>, ids: Vec<String>) -> Result<()> {
        let absent = HashSet::<String>::from_iter(outbox.lacking(ids.clone()).await?);
        self.ids.extend(ids.into_iter().filter(|id| !absent.contains(id)));
        self.is_truncated |= self.ids.len() > IDS_MAX;
        self.ids.truncate(IDS_MAX);
        Ok(())
    }
}
