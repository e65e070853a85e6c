//! Watches the captured tables' topics: whether a new table's topic already has records, and whether one was deleted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pillion_client::{AdminError, Client};
use tokio::time::Instant;

use crate::catalog::CapturedTable;
use crate::config::ConnectorConfig;
use crate::connector::error::Ended;
use crate::connector::stream::writer::Writer;
use crate::postgres::TableName;
use crate::publish::{PublishError, Publisher};
use crate::readback::Extent;
use crate::source::chunks::Snapshots;

/// The time between two checks of the ids, for each 1,000 topics.
const INTERVAL: Duration = Duration::from_secs(5);
/// Beyond this many written tables, those that are no longer captured are forgotten.
const WRITTEN_MAX: usize = 10_000;

pub(super) struct Topics<'a> {
    config: &'a ConnectorConfig,
    /// `None` if the publisher is not a Kafka cluster.
    client: Option<Client>,
    /// The tables that this session has sent records of, which the cluster may not show yet.
    written: BTreeSet<TableName>,
    next_check: Instant,
    /// False for the first list of a connector that wants neither the existing rows nor a report about them.
    may_have_gaps: bool,
}

impl<'a> Topics<'a> {
    pub(super) fn new(config: &'a ConnectorConfig, client: Option<Client>, may_have_gaps: bool) -> Topics<'a> {
        Topics { config, client, written: BTreeSet::new(), next_check: Instant::now(), may_have_gaps }
    }

    /// Passes a list of tables to the snapshots, with what their topics hold.
    pub(super) async fn set_tables(
        &mut self,
        tables: &[CapturedTable],
        snapshots: &mut Snapshots,
    ) -> Result<(), Ended> {
        let (snapshotter, may_have_gaps) = (snapshots.snapshotter(), std::mem::replace(&mut self.may_have_gaps, true));
        let is_unknown = |table: &&CapturedTable| {
            snapshotter.is_new(table)
                || !snapshotter.tables().contains_key(&table.details.oid)
                    && snapshotter.state().topic(table.details.oid) == 0
        };
        let (unknown, mut used, mut ids) =
            (Vec::from_iter(tables.iter().filter(is_unknown)), BTreeSet::new(), Vec::new());
        if let Some(client) = self.client.as_ref().filter(|_| !unknown.is_empty()) {
            let topics: Vec<String> = unknown.iter().map(|table| self.config.capture.topic(&table.name)).collect();
            let found = client.admin().topic_ids(&topics).await.map_err(unavailable)?;
            for (table, topic, id) in
                unknown.iter().zip(&topics).zip(found).filter_map(|((table, topic), id)| Some((table, topic, id?)))
            {
                ids.extend((!id.is_nil()).then_some((table.details.oid, id.as_u128())));
                if may_have_gaps
                    && snapshotter.is_new(table)
                    && (self.written.contains(&table.name) || has_records(client, topic).await?)
                {
                    used.insert(table.details.oid);
                }
            }
        }
        if self.written.len() > WRITTEN_MAX {
            self.written.retain(|name| tables.iter().any(|table| table.name == *name));
        }
        snapshots.set_tables(tables, &used);
        snapshots.update(|snapshotter| ids.into_iter().for_each(|(oid, id)| snapshotter.set_topic(oid, id)));
        Ok(())
    }

    /// Precedes each record of a table, so that no commit has a record without its topic's id.
    pub(super) async fn open<P: Publisher>(
        &mut self,
        name: &TableName,
        snapshots: &mut Snapshots,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        if self.written.contains(name) {
            return Ok(());
        }
        self.written.insert(name.clone());
        let owner = snapshots.snapshotter().tables().values().find(|table| table.name == *name);
        let oids = Vec::from_iter(owner.map(|table| table.details.oid));
        Box::pin(self.read_ids(&oids, snapshots, writer)).await
    }

    /// Reads the ids of the topics that have existed, if that is due.
    pub(super) async fn check<P: Publisher>(
        &mut self,
        snapshots: &mut Snapshots,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        if Instant::now() < self.next_check {
            return Ok(());
        }
        let snapshotter = snapshots.snapshotter();
        let oids: Vec<u32> =
            snapshotter.tables().keys().copied().filter(|oid| snapshotter.state().topic(*oid) != 0).collect();
        self.next_check = Instant::now() + INTERVAL * (1 + oids.len() as u32 / 1000);
        self.read_ids(&oids, snapshots, writer).await
    }

    async fn read_ids<P: Publisher>(
        &self,
        oids: &[u32],
        snapshots: &mut Snapshots,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        let tables = snapshots.snapshotter().tables();
        let topics: Vec<Arc<str>> =
            oids.iter().map(|oid| self.config.capture.topic(&tables[oid].name).into()).collect();
        for (oid, id) in oids.iter().zip(writer.topic_ids(&topics).await?) {
            id.into_iter().for_each(|id| snapshots.update(|snapshotter| snapshotter.set_topic(*oid, id)));
        }
        Ok(())
    }
}

async fn has_records(client: &Client, topic: &str) -> Result<bool, Ended> {
    match Extent::of(client, topic).await {
        Ok(extent) => Ok(extent.0.iter().any(|(_, range)| range.end > 0)),
        // It was deleted just now, or the connector may not use it, which its first record reports.
        Err(error)
            if crate::readback::is_unknown(&error) || error.error_code().is_some_and(|code| !code.is_retriable()) =>
        {
            Ok(false)
        }
        Err(error) => Err(unavailable(error)),
    }
}

fn unavailable(error: AdminError) -> Ended {
    Ended::Publisher(PublishError::Unavailable(error.into()))
}
