//! Finds out whether there is a gap, where it begins, and what speaks against filling it unasked. It changes nothing.

use super::assessment::{AnchorFacts, Assessment, Facts, PointFacts, was_promoted};
use super::bound::shared_history;
use super::comparison::UNIQUE_ID_BYTES;
use super::error::{RecoveryError, Result};
use super::outbox::Outbox;
use super::slot::Cause;
use super::{Attempt, Doubt};
use crate::catalog::Catalog;
use crate::connector::start;
use crate::postgres::{ServerIdentity, server};
use crate::preflight;
use crate::progress::Progress;
use crate::progress::anchor::{Anchor, Point, Witnesses};
use crate::publish::predecessor;
use crate::publish::progress_topic::{Stored, other_system};
use crate::setup::notes::DatabaseNote;
use crate::source::polling::{self, identity};
use crate::source::replication::recovery::obstacle;
use crate::source::replication::slot_position;
use crate::source::stored::widen;

/// The most transaction ids by which a savepoint is assumed to follow its transaction.
const SAVEPOINT_DISTANCE_MAX: u32 = 1000;

pub(super) struct Diagnosis {
    pub(super) server: ServerIdentity,
    pub(super) stored: Option<Stored>,
    pub(super) anchor: Option<Anchor>,
    pub(super) cause: String,
    pub(super) assessment: Assessment,
    /// Whether the server is a promoted standby or a recovered base backup of the one from which the connector has published.
    pub(super) has_forked: bool,
}

impl Diagnosis {
    /// `None` if the slot continues where the progress ends.
    pub(super) async fn of(attempt: &Attempt<'_>) -> Result<Option<Self>> {
        let Attempt { connector, control, .. } = attempt;
        if attempt.is_polled() {
            return Box::pin(Self::of_polled(attempt)).await;
        }
        let has_slot = check_database(attempt).await?;
        let mut server = server::connect(control.url(), &connector.slot).await?.0;
        server.slot = slot_position(control, connector).await?;
        let outbox = Outbox::open(attempt, None).await?;
        let stored = find_progress(attempt, &outbox, &server).await?;
        // A running connector may have published since the server was identified.
        server.flush_lsn = server.flush_lsn.max(control.server_lsn().await?);
        start::same_capture(connector, stored.as_ref().map(|it| &it.progress)).map_err(RecoveryError::refused)?;
        let tables = Vec::from_iter(outbox.tables.iter().flat_map(|it| &it.catalog.members).map(|it| it.oid));
        let Some(cause) = Cause::of(attempt, &server, stored.as_ref(), has_slot, &tables).await? else {
            control.client().batch_execute("COMMIT").await?;
            return Ok(None);
        };
        let was_read = matches!(cause, Cause::Ahead(_)) && !server.slot.is_new;
        let has_lost_commits = stored.as_ref().is_some_and(|Stored { progress, .. }| {
            // No server has a commit that lies beyond the end of its WAL.
            let shared_end = shared_history(&server, progress.timeline).unwrap_or(server.flush_lsn);
            let is_rewound = progress.commit_lsn >= shared_end;
            cause == Cause::Diverged || progress.system_id == server.system_id && is_rewound
        });
        let mut diagnosis = Self::new(attempt, &outbox, server, stored, cause.to_string(), has_lost_commits).await?;
        if let Some(anchor) = diagnosis.anchor.as_ref().filter(|it| !it.is_restored && !it.address.is_empty())
            && (was_read || DatabaseNote::Claim.load(control, connector).await? > anchor.current.horizon.time_ms)
        {
            diagnosis.assessment.doubts.insert(0, Doubt::StaleBroker);
        }
        control.client().batch_execute("COMMIT").await?;
        Ok(Some(diagnosis))
    }

    /// `None` if polling can resume.
    async fn of_polled(attempt @ Attempt { connector, control, .. }: &Attempt<'_>) -> Result<Option<Self>> {
        let name = identity::source_name(control, connector).await?.map_err(RecoveryError::Interrupted)?;
        let server = ServerIdentity { system_id: name.system_id, ..identity::identify(control).await? };
        let outbox = Outbox::open(attempt, None).await?;
        let stored = find_progress(attempt, &outbox, &server).await?;
        let progress = stored.as_ref().map(|it| &it.progress);
        let mut diagnosis = None;
        if connector.recovery.starts_from_dump || !polling::recovery::can_resume(connector, &server, progress).await? {
            let cause = match progress.filter(|it| it.system_id != server.system_id) {
                Some(other) => {
                    Cause::Replaced { was: other.system_id.clone(), is: server.system_id.clone() }.to_string()
                }
                None => "polling cannot tell which rows are published".to_owned(),
            };
            let has_lost_commits = !outbox.lacking(Vec::from_iter(stored.as_ref().and_then(last_id))).await?.is_empty();
            diagnosis = Some(Self::new(attempt, &outbox, server, stored, cause, has_lost_commits).await?);
        }
        control.client().batch_execute("COMMIT").await?;
        Ok(diagnosis)
    }

    /// Reads the remaining facts, and assesses them.
    async fn new(
        attempt @ Attempt { connector, .. }: &Attempt<'_>,
        outbox: &Outbox<'_>,
        server: ServerIdentity,
        stored: Option<Stored>,
        cause: String,
        has_lost_commits: bool,
    ) -> Result<Self> {
        let mut anchored = None;
        if let Some(anchor) = stored.as_ref().and_then(|it| Anchor::of(&it.headers)) {
            let current = read_point(outbox, &anchor.current).await?;
            let earlier =
                if was_promoted(&anchor, &server) { Some(read_point(outbox, &anchor.earlier).await?) } else { None };
            anchored = Some(AnchorFacts { anchor, current, earlier });
        }
        let facts = Facts {
            server,
            address: connector.postgres.location(),
            progress: stored.as_ref().map(|it| it.progress.clone()),
            last_commit_ms: stored.as_ref().and_then(Stored::commit_time_ms),
            has_lost_commits,
            is_polled: attempt.is_polled(),
            retention_ms: connector.outbox_retention.map_or(i64::MAX, |it| it.as_millis() as i64),
            has_times: outbox.has_times(),
            has_default_times: outbox.has_default_times(),
            next_xid: outbox.next_xid,
            now_ms: outbox.now_ms,
        };
        let assessment = facts.assess(anchored.as_ref());
        let is_ancestor = |it: &Progress| it.system_id == facts.server.system_id && it.timeline < facts.server.timeline;
        let has_forked = facts.progress.as_ref().is_some_and(is_ancestor);
        Ok(Self { server: facts.server, stored, anchor: anchored.map(|it| it.anchor), cause, assessment, has_forked })
    }
}

async fn read_point(outbox: &Outbox<'_>, point: &Point) -> Result<PointFacts> {
    let found = outbox.find(&point.witnesses).await?;
    Ok(PointFacts {
        streamed: without_savepoints(outbox, point, &found).await?,
        found,
        former_tables: point.witnesses.keys().filter(|table| outbox.table_of(table).is_none()).cloned().collect(),
        excludes_rewrite: outbox.has_times() || outbox.has_rows_before(point.horizon.xid).await?,
        has_changed_publication: outbox.has_publication_changed_since(point.horizon.xid).await?,
    })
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

/// Checks everything but the slot, and returns whether that can be read.
async fn check_database(Attempt { connector, control, .. }: &Attempt<'_>) -> Result<bool> {
    let catalog = Catalog::of(control.client(), &connector.tables, &connector.publication).await?;
    let mut failures = preflight::server(control).await?;
    failures.extend(preflight::replicated(control.client(), connector, &catalog).await?);
    if let Some(reason) = obstacle(control, &catalog).await? {
        return Err(RecoveryError::Interrupted(reason));
    }
    failures.iter().find(|it| !it.is_lost_slot()).map_or(Ok(failures.is_empty()), |it| Err(RecoveryError::refused(it)))
}

/// The connector's progress, which has another name if the server was replaced.
async fn find_progress(attempt: &Attempt<'_>, outbox: &Outbox<'_>, server: &ServerIdentity) -> Result<Option<Stored>> {
    let (Attempt { connector, cluster, client, .. }, name) = (attempt, attempt.name(&server.system_id));
    if let Some(own) = cluster.read_stored(client, &name).await? {
        return Ok(Some(own));
    }
    let (mut best, mut unproven) = (None, Vec::new());
    for topic in client.admin().list_topics().await? {
        let Some(system) = other_system(&topic.name, &name) else { continue };
        let Some(stored) = cluster.read_stored(client, &attempt.name(system)).await? else { continue };
        let anchor = Anchor::of(&stored.headers).unwrap_or_default();
        let has_address = anchor.address == connector.postgres.location();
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
        if !has_address && ids.len() == outbox.lacking(ids).await?.len() {
            unproven.push(stored);
        } else if best.as_ref().is_none_or(|(other, _)| rank > *other) {
            best = Some((rank, stored));
        }
    }
    let has_others = !unproven.is_empty();
    if has_others
        && best.is_none()
        && !attempt.is_polled()
        && predecessor::find(client, connector, &name).await?.is_some()
    {
        // An earlier dump on a new server has neither the address nor the last rows. Both raise doubts, so a person decides.
        if connector.recovery.skips_undone && unproven.len() == 1 {
            return Ok(unproven.pop());
        }
        let reason = "another database has published under this slot.name, and nothing shows that this one has replaced it. If it has, use the former address or --accept-timeline. Otherwise give this connector its own slot.name";
        return Err(RecoveryError::Refused(reason.to_owned()));
    }
    Ok(best.map(|(_, stored)| stored))
}

fn last_id(stored: &Stored) -> Option<String> {
    stored.progress.last_event_id.as_ref().map(|id| String::from_utf8_lossy(id).into_owned())
}
