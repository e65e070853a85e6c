//! Finds the rows of events that an earlier recovery has listed as undone, and that a later copy of the database has again.
//!
//! Subscriptions skip those records, so the rows count as unpublished, although they may lie far before the gap.

use std::collections::HashSet;

use super::Attempt;
use super::comparison::event_hash;
use super::error::Result;
use super::outbox::Outbox;
use super::tails::{self, header};
use crate::readback::{Extent, TopicReader};
use crate::undone::Records;

/// The most ids that one query looks for, and that the selection of the candidates names.
const IDS_MAX: usize = 10_000;
const TOO_MANY: &str = "the outbox has more ids of events that were listed as undone than a recovery can compare. If a second \
    restore has brought their rows back, redeliver those events with --undone";

#[derive(Debug, Default)]
pub(super) struct ReturnedRows {
    pub(super) ids: Vec<String>,
    /// The hashes of their undone records. A sequence may have given such an id to another event.
    events: HashSet<u128>,
    is_truncated: bool,
}

impl ReturnedRows {
    /// `listed` are the undone records of the connector's topics.
    pub(super) async fn find(attempt: &Attempt<'_>, outbox: &Outbox<'_>, listed: &[&Records]) -> Result<Self> {
        let Attempt { client, connector, .. } = attempt;
        let (mut returned, mut events) = (Self::default(), Vec::new());
        for records in listed {
            let mut extent = Extent::of(client, &records.topic).await?;
            extent.0.retain(|(partition, _)| *partition == records.partition);
            for (_, offsets) in &mut extent.0 {
                *offsets = offsets.start.max(records.span().start)..offsets.end.min(records.span().end);
            }

            let mut reader = TopicReader::new(client, &records.topic, &extent).within(connector.record_bytes_max());
            while let Some(polled) = reader.next().await? {
                for record in polled.iter().filter(|record| records.contains(record)) {
                    let id = header(record, "id");
                    let hash = event_hash(&records.topic, id, &record.key, &record.value);
                    events.extend(id.map(|id| (tails::id_text(id), hash)));
                }
                if events.len() >= IDS_MAX {
                    returned.add_present(outbox, std::mem::take(&mut events)).await?;
                }
            }
        }
        if !events.is_empty() {
            returned.add_present(outbox, events).await?;
        }
        Ok(returned)
    }

    /// Whether a row with this [`event_hash`] is that of an undone record.
    pub(super) fn contains(&self, event: u128) -> bool {
        self.events.contains(&event)
    }

    /// The risk to report if some of the rows are left out.
    pub(super) fn risk(&self) -> Option<String> {
        self.is_truncated.then(|| TOO_MANY.to_owned())
    }

    async fn add_present(&mut self, outbox: &Outbox<'_>, events: Vec<(String, u128)>) -> Result<()> {
        let ids = events.iter().map(|(id, _)| id.clone()).collect();
        let absent = HashSet::<String>::from_iter(outbox.lacking(ids).await?);
        for (id, event) in events.into_iter().filter(|(id, _)| !absent.contains(id)) {
            if self.ids.len() == IDS_MAX {
                self.is_truncated = true;
                break;
            }
            self.ids.push(id);
            self.events.insert(event);
        }
        Ok(())
    }
}
