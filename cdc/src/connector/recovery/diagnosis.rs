//! Finds out whether there is a gap, where it begins, and what speaks against filling it unasked. It changes nothing.

use super::bound::{Bound, CLOCK_MARGIN_MS, keeps_transactions, may_be_pruned_unseen, shared_history, was_pruned};
use super::comparison::UNIQUE_ID_BYTES;
use super::error::{RecoveryError, Result};
use super::outbox::Outbox;
use super::slot::Cause;
use super::{Attempt, Doubt};
use crate::catalog::Catalog;
use crate::connector::start;
use crate::postgres::quoting::array;
use crate::postgres::{ServerIdentity, server};
use crate::preflight;
use crate::progress::anchor::{Anchor, Point, Witnesses};
use crate::progress::claim;
use crate::publish::predecessor;
use crate::publish::progress_topic::{Stored, other_system};
use crate::source::polling::{self, identity};
use crate::source::replication::slot_position;
use crate::source::stored::widen;

const RECOVERIES_MAX: u32 = 5;
/// The most transaction ids by which a savepoint is assumed to follow its transaction.
const SAVEPOINT_DISTANCE_MAX: u32 = 1000;

pub(super) struct Diagnosis {
    pub(super) server: ServerIdentity,
    pub(super) stored: Option<Stored>,
    pub(super) anchor: Option<Anchor>,
    pub(super) cause: String,
    pub(super) doubts: Vec<Doubt>,
    pub(super) bound: Bound,
    /// Whether the database may lack rows that were published.
    pub(super) has_lost_commits: bool,
    /// Whether the stream may have lacked some rows after the bound.
    pub(super) has_changed_publication: bool,
    /// The witnesses that the tables still have.
    pub(super) witnesses: Witnesses,
}

impl Diagnosis {
    /// `None` if the slot continues where the progress ends.
    pub(super) async fn of(attempt: &Attempt<'_>) -> Result<Option<Self>> {
        let Attempt { config, control, .. } = attempt;
        if attempt.is_polled() {
            return Box::pin(Self::of_polled(attempt)).await;
        }
        let has_slot = check_database(attempt).await?;
        let mut server = server::connect(control.url(), &config.slot).await?.0;
        server.slot = slot_position(control, config).await?;
        let outbox = Outbox::open(attempt, None).await?;
        let stored = find_progress(attempt, &outbox, &server).await?;
        // A running connector may have published since the server was identified.
        server.flush_lsn = server.flush_lsn.max(control.server_lsn().await?);
        start::same_capture(config, stored.as_ref().map(|it| &it.progress)).map_err(RecoveryError::refused)?;
        let tables = Vec::from_iter(outbox.tables.iter().flat_map(|it| &it.catalog.members).map(|it| it.oid));
        let Some(cause) = Cause::of(attempt, &server, stored.as_ref(), has_slot, &tables).await? else {
            control.client().batch_execute("COMMIT").await?;
            return Ok(None);
        };
        let was_read = matches!(cause, Cause::Ahead(_)) && !server.slot.is_new;
        let mut diagnosis = Self::new(server, stored, cause.to_string());
        if let Some(anchor) = diagnosis.anchor.as_ref().filter(|it| !it.is_restored && !it.address.is_empty())
            && (was_read || claim::load(control, &config.slot).await? > anchor.current.horizon.time_ms)
        {
            diagnosis.doubts.push(Doubt::StaleBroker);
        }
        if let Some(Stored { progress, .. }) = &diagnosis.stored {
            let is_rewound = progress.commit_lsn >= shared_history(&diagnosis.server, progress.timeline);
            diagnosis.has_lost_commits =
                cause == Cause::Diverged || progress.system_id == diagnosis.server.system_id && is_rewound;
        }
        diagnosis.find_bound(attempt, &outbox).await?;
        control.client().batch_execute("COMMIT").await?;
        Ok(Some(diagnosis))
    }

    /// `None` if polling can resume.
    async fn of_polled(attempt @ Attempt { config, control, .. }: &Attempt<'_>) -> Result<Option<Self>> {
        let name = identity::source_name(control, config).await?.map_err(RecoveryError::Interrupted)?;
        let server = ServerIdentity { system_id: name.system_id, ..identity::identify(control).await? };
        let outbox = Outbox::open(attempt, None).await?;
        let stored = find_progress(attempt, &outbox, &server).await?;
        let progress = stored.as_ref().map(|it| &it.progress);
        let mut diagnosis = None;
        if !polling::recovery::can_resume(config, &server, progress).await? {
            let cause = match progress.filter(|it| it.system_id != server.system_id) {
                Some(other) => {
                    Cause::Replaced { was: other.system_id.clone(), is: server.system_id.clone() }.to_string()
                }
                None => "polling cannot tell which rows are published".to_owned(),
            };
            let has_lost_commits = !outbox.lacking(Vec::from_iter(stored.as_ref().and_then(last_id))).await?.is_empty();
            diagnosis
                .insert(Self { has_lost_commits, ..Self::new(server, stored, cause) })
                .find_bound(attempt, &outbox)
                .await?;
        }
        control.client().batch_execute("COMMIT").await?;
        Ok(diagnosis)
    }

    fn new(server: ServerIdentity, stored: Option<Stored>, cause: String) -> Self {
        let anchor = stored.as_ref().and_then(|it| Anchor::of(&it.headers));
        let (doubts, bound, has_lost_commits, has_changed_publication, witnesses) = Default::default();
        Self { server, stored, anchor, cause, doubts, bound, has_lost_commits, has_changed_publication, witnesses }
    }

    async fn find_bound(&mut self, attempt @ Attempt { config, .. }: &Attempt<'_>, outbox: &Outbox<'_>) -> Result<()> {
        let Some(stored @ Stored { progress, .. }) = &self.stored else {
            self.doubts.push(Doubt::NoProgress);
            self.bound.published_ms = outbox.now_ms;
            return Ok(());
        };
        let Some(anchor) = &self.anchor else {
            self.doubts.push(Doubt::NoAnchor);
            let is_complete = if attempt.is_polled() { !progress.is_partial() } else { !progress.is_read_from_table() };
            let last_ms = if is_complete { stored.commit_time_ms() } else { None };
            let time_ms = last_ms.map_or(0, |time_ms| time_ms - CLOCK_MARGIN_MS);
            self.bound = Bound { xid: None, time_ms, since_ms: 0, published_ms: last_ms.unwrap_or(outbox.now_ms) };
            return Ok(());
        };
        let retention_ms = config.kafka.outbox_retention.map_or(i64::MAX, |it| it.as_millis() as i64);
        let missing = |point: &Point, found: &Witnesses| {
            // A table that was renamed or replaced has no witness, which matters unless another table has one.
            let mut lacking = point.witnesses.iter().filter(|(table, _)| {
                !found.contains_key(*table) && (found.is_empty() || outbox.table_of(table).is_some())
            });
            let (table, witness) = lacking.find(|(_, it)| !was_pruned(it, anchor, retention_ms, outbox.now_ms))?;
            Some(Doubt::MissingWitness(table.clone(), witness.id.clone()))
        };
        let (mut point, mut found) = (&anchor.current, outbox.find(&anchor.current.witnesses).await?);
        let mut doubt = missing(point, &found);
        let horizon = &point.horizon;
        let was_promoted = horizon.system == self.server.system_id && horizon.timeline < self.server.timeline;
        let has_point =
            |point: &Point| point.horizon.lsn <= shared_history(&self.server, point.horizon.timeline).as_u64();
        let may_lack_witness = self.has_lost_commits || progress.is_recovering() && doubt.is_some();
        if was_promoted && has_point(&anchor.earlier) && (may_lack_witness || doubt.is_none() && !has_point(point)) {
            (point, found) = (&anchor.earlier, outbox.find(&anchor.earlier.witnesses).await?);
            doubt = missing(point, &found);
        } else if self.has_lost_commits {
            doubt = Some(Doubt::Rewound);
        }
        let horizon = &point.horizon;
        let excludes_rewrite = outbox.has_times() || outbox.has_rows_before(horizon.xid).await?;
        let streamed = without_savepoints(outbox, point, &found).await?;
        let has_ids = doubt.is_none()
            && horizon.xid <= outbox.next_xid
            && keeps_transactions(point, &streamed, &self.server, excludes_rewrite);
        let published = anchor.current.witnesses.values().map(|it| it.time_ms).chain(stored.commit_time_ms());
        let (xid, published_ms) = (has_ids.then_some(horizon.xid), published.max().unwrap_or(0));
        self.bound = Bound { xid, time_ms: horizon.time_ms, since_ms: anchor.since_ms, published_ms };
        (self.has_lost_commits, self.witnesses) = (self.has_lost_commits || doubt.is_some(), found);
        // An upgrade recreates the publication, which hides the time of its last change.
        self.has_changed_publication =
            horizon.system == self.server.system_id && outbox.has_publication_changed_since(horizon.xid).await?;
        self.doubts.extend(doubt);
        if may_be_pruned_unseen(anchor, retention_ms, outbox.now_ms) {
            self.doubts.push(Doubt::OldBackup);
        }
        if !has_ids && !outbox.has_times() {
            self.doubts.push(Doubt::NoTimes);
        }
        if !has_ids && outbox.has_times() && !outbox.has_default_times() {
            self.doubts.push(Doubt::ServiceTimes);
        }
        if anchor.current.witnesses.is_empty() && progress.last_event_id.is_some() {
            self.doubts.push(Doubt::NoWitness);
        }
        self.doubts.extend(doubts_of(anchor, &config.postgres.location()));
        Ok(())
    }
}

/// The witnesses with the transaction ids that the stream reported. A row that was written in a savepoint, as timers are,
/// has a slightly later one. A dump may give it such an id too, but then gives it to every row.
async fn without_savepoints(outbox: &Outbox<'_>, point: &Point, found: &Witnesses) -> Result<Witnesses> {
    let mut streamed = found.clone();
    for (table, witness) in &mut streamed {
        let Some(xid) = point.witnesses.get(table).map(|it| it.xid) else { continue };
        let full_xid = widen(xid, outbox.next_xid);
        if (1..=SAVEPOINT_DISTANCE_MAX).contains(&witness.xid.wrapping_sub(xid))
            && outbox.has_default_times()
            && outbox.has_rows_before(full_xid).await?
        {
            witness.xid = xid;
        }
    }
    Ok(streamed)
}

fn doubts_of(anchor: &Anchor, address: &str) -> Vec<Doubt> {
    let mut doubts = Vec::new();
    if anchor.address.is_empty() {
        doubts.push(Doubt::BegunByPerson);
    } else if anchor.address != address {
        doubts.push(Doubt::Moved(anchor.address.clone(), address.to_owned()));
    }
    if anchor.has_messages {
        doubts.push(Doubt::Messages);
    }
    if anchor.recoveries >= RECOVERIES_MAX {
        doubts.push(Doubt::RepeatedLoss);
    }
    doubts
}

/// Checks everything but the slot, and returns whether that can be read.
async fn check_database(Attempt { config, control, .. }: &Attempt<'_>) -> Result<bool> {
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    let mut failures = preflight::server(control).await?;
    failures.extend(preflight::replicated(control.client(), config, &catalog).await?);
    let query = "select pg_is_in_recovery(), (select min(subname::text) from pg_subscription s
        join pg_subscription_rel on srsubid = s.oid where subenabled and srrelid = any($1::oid[]))";
    let row = control.client().query_one(query, &[&array(catalog.members().map(|it| it.oid))]).await?;
    if row.try_get(0)? {
        return Err(RecoveryError::Interrupted("the server is a standby; connect to the primary".to_owned()));
    }
    if let Some(name) = row.try_get::<_, Option<String>>(1)? {
        return Err(RecoveryError::Interrupted(format!(
            "logical subscription {name} still fills the outbox; finish the switch"
        )));
    }
    failures.iter().find(|it| !it.is_lost_slot()).map_or(Ok(failures.is_empty()), |it| Err(RecoveryError::refused(it)))
}

/// The connector's progress, which has another name if the server was replaced.
async fn find_progress(attempt: &Attempt<'_>, outbox: &Outbox<'_>, server: &ServerIdentity) -> Result<Option<Stored>> {
    let (Attempt { config, cluster, client, .. }, name) = (attempt, attempt.name(&server.system_id));
    if let Some(own) = cluster.read_stored(client, &name).await? {
        return Ok(Some(own));
    }
    let (mut best, mut has_others) = (None, false);
    for topic in client.admin().list_topics().await? {
        let Some(system) = other_system(&topic.name, &name) else { continue };
        let Some(stored) = cluster.read_stored(client, &attempt.name(system)).await? else { continue };
        let anchor = Anchor::of(&stored.headers).unwrap_or_default();
        let has_address = anchor.address == config.postgres.location();
        // Otherwise it may be another service's, which has the same slot name.
        let ids = Vec::from_iter(
            anchor
                .earlier
                .witnesses
                .into_values()
                .chain(anchor.current.witnesses.into_values())
                .map(|it| it.id)
                .chain(last_id(&stored))
                .filter(|id| id.len() >= UNIQUE_ID_BYTES)
                .collect::<std::collections::BTreeSet<_>>(),
        );
        let rank = (has_address, anchor.current.horizon.time_ms, stored.commit_time_ms());
        has_others = true;
        if (has_address || ids.len() > outbox.lacking(ids).await?.len())
            && best.as_ref().is_none_or(|(other, _)| rank > *other)
        {
            best = Some((rank, stored));
        }
    }
    if has_others && best.is_none() && !attempt.is_polled() && predecessor::find(client, config, &name).await?.is_some()
    {
        let reason = "another database has published under this slot.name, and nothing shows that this one has replaced it. If it has, use the former address or --accept-timeline. Otherwise give this connector its own slot.name";
        return Err(RecoveryError::Refused(reason.to_owned()));
    }
    Ok(best.map(|(_, stored)| stored))
}

fn last_id(stored: &Stored) -> Option<String> {
    stored.progress.last_event_id.as_ref().map(|id| String::from_utf8_lossy(id).into_owned())
}
