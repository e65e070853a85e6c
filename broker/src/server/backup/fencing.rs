//! Fences the transactional producers and the group members of a restored directory.
//!
//! A producer that outlives the restore could otherwise commit a transaction whose later records are lost, or share its epoch
//! with its successor. Nobody knows which epochs were used after the cut, so every transactional id gets a new producer id.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use pillion_trace_context::clock::now_ms;
use pillion_wire::records::{BatchBuilder, BatchHeader, Compression, Record, read_batch};

use crate::coordinator::groups::eviction::Eviction;
use crate::coordinator::groups::record_codec::{self as group_codec, DecodedRecord, EncodedRecord};
use crate::coordinator::transactions::record_codec::{self, TransactionRecord, TransactionValue};
use crate::coordinator::transactions::state::TransactionState;
use crate::metadata::catalogue::{Catalogue, CatalogueError};
use crate::storage::log::{Log, ReadFrom};

/// Appends a record for each transactional id in a partition of `__transaction_state`. The next start writes the markers. Blocks.
pub(super) fn fence_producers(log: &mut Log, catalogue: &Catalogue, leader_epoch: i32) -> Result<(), CatalogueError> {
    for (transactional_id, value) in read_transactions(log)? {
        let value = Some(fenced(value, catalogue.next_producer_id()?));
        let record = record_codec::encode(&TransactionRecord { transactional_id, value })?;
        append(log, record, leader_epoch)?;
    }
    Ok(())
}

/// Empties the groups in a partition of `__consumer_offsets`, and keeps their offsets. Blocks.
pub(super) fn fence_members(log: &mut Log, leader_epoch: i32) -> Result<(), CatalogueError> {
    let mut eviction = Eviction::default();
    replay(log, |key, value| {
        if let Ok(DecodedRecord::Known(record)) = group_codec::decode(key, value) {
            eviction.replay(record);
        }
    })?;
    for record in eviction.records(now_ms()) {
        let EncodedRecord { key, value } = group_codec::encode(&record)?;
        append(log, Record { key: Some(key), value, ..Record::default() }, leader_epoch)?;
    }
    Ok(())
}

/// An open transaction is aborted, and a decided one keeps its outcome. Both need the old id for their markers.
fn fenced(value: TransactionValue, new_id: i64) -> TransactionValue {
    use TransactionState::{Empty, Ongoing, PrepareAbort, PrepareCommit, PrepareEpochFence};
    // A cut has every batch and marker that was appended before one of its records, so each condition holds.
    let value = TransactionValue { condition: None, unsynced: None, ..value };
    match value.state {
        Ongoing | PrepareEpochFence => {
            let epoch = value.epoch.saturating_add(1);
            TransactionValue { state: PrepareAbort, epoch, next_producer_id: new_id, ..value }
        }
        PrepareCommit | PrepareAbort => TransactionValue { next_producer_id: new_id, ..value },
        _ => TransactionValue { state: Empty, producer_id: new_id, epoch: 0, started_ms: -1, ..value },
    }
}

fn read_transactions(log: &Log) -> Result<BTreeMap<Arc<str>, TransactionValue>, CatalogueError> {
    let mut transactions = BTreeMap::new();
    replay(log, |key, value| {
        let Ok(TransactionRecord { transactional_id, value }) = record_codec::decode(key, value) else { return };
        match value.filter(|value| value.state != TransactionState::Dead) {
            Some(value) => transactions.insert(transactional_id, value),
            None => transactions.remove(&transactional_id),
        };
    })?;
    Ok(transactions)
}

/// Visits each key and value. The callers skip what they cannot decode, as the coordinators do.
fn replay(log: &Log, mut visit: impl FnMut(&Bytes, Option<&Bytes>)) -> Result<(), CatalogueError> {
    let mut offset = log.log_start_offset();
    while let Some(slice) = log.segments().read(offset, log.end(), 1, ReadFrom::Disk)? {
        let mut batch = vec![0; slice.length];
        slice.file.read_at(slice.position, &mut batch).map_err(|source| log.failed(source))?;
        let (header, records) = read_batch(&batch.into())?;
        for record in records.iter().filter(|_| !header.is_control()) {
            if let Some(key) = &record.key {
                visit(key, record.value.as_ref());
            }
        }
        offset = header.next_offset();
    }
    Ok(())
}

fn append(log: &mut Log, record: Record, leader_epoch: i32) -> Result<(), CatalogueError> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record { timestamp: now_ms(), ..record });
    let batch = builder.build(None)?;
    log.append(&batch, BatchHeader::parse(&batch)?, leader_epoch, now_ms())?;
    Ok(())
}
