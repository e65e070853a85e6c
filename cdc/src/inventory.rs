//! Lists pillion's slots and tables in the configured databases, so that those which nothing serves can be reported.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::catalog::{MAY_READ_UNNAMED, Selector};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::literal;
use crate::postgres::{Control, PostgresUrl, TableName, ask};
use crate::setup::scheduled::{DESTINATION, MARKER};
use crate::subscription::TABLE_COMMENT;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A slot that has decoded nothing may never have had a connector, so its time of inactivity does not suggest a restart.
const DATABASE: &str = "SELECT pg_postmaster_start_time() - 'epoch' || current_database() AS identity,
    ARRAY(SELECT name FROM (SELECT 'pillion' UNION SELECT nspname::text FROM pg_namespace WHERE starts_with(nspname, 'pillion_')) s (name)
        LEFT JOIN pg_namespace n ON nspname = name LEFT JOIN pg_class c ON relnamespace = n.oid AND relname = 'notes'
        WHERE NOT coalesce(has_schema_privilege(n.oid, 'USAGE')
            AND coalesce(has_table_privilege(c.oid, 'INSERT'), has_schema_privilege(n.oid, 'CREATE')),
            has_database_privilege(current_database(), 'CREATE')) LIMIT 1000) AS schemas_without_notes,
    pg_is_in_recovery() AS is_standby, ARRAY(SELECT to_json(slot) FROM (
        SELECT slot_name AS name, nullif(database, current_database()) AS other_database, active AS is_active, safe_wal_size AS spare_bytes,
            greatest(CASE WHEN wal_status = 'lost' THEN NULL WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
                ELSE pg_current_wal_lsn() END - restart_lsn, 0)::int8 AS retained_bytes,
            (SELECT extract(epoch FROM now() - (to_jsonb(s)->>'inactive_since')::timestamptz)::int8
                FROM pg_stat_replication_slots t WHERE t.slot_name = s.slot_name AND total_txns > 0) AS idle_seconds
        FROM pg_replication_slots s WHERE plugin = 'pgoutput' AND NOT temporary
        ORDER BY 2 NULLS FIRST, 1 LIMIT 1000) slot) AS slots";

/// The privileges of PUBLIC and of the roles that PostgREST platforms give to web clients, unless row security voids them.
const GRANTS: &str = "SELECT DISTINCT jsonb_build_object('table', format('%I.%I', n.nspname, c.relname),
        'role', CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, 'root_schema', rn.nspname, 'root', r.relname,
        'is_marked', starts_with(obj_description(c.oid, 'pg_class'), 'pillion: ') IS TRUE)
    FROM (SELECT oid, relacl FROM pg_class UNION ALL SELECT attrelid, attacl FROM pg_attribute WHERE attacl IS NOT NULL) a
    JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace
    JOIN pg_class r ON r.oid = coalesce(pg_partition_root(c.oid), c.oid) JOIN pg_namespace rn ON rn.oid = r.relnamespace,
    aclexplode(a.relacl)
    WHERE c.oid >= 16384 AND c.relkind IN ('r', 'p') AND privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
        AND (NOT c.relrowsecurity OR EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid AND (grantee = 0 OR polroles && ARRAY[0, grantee])))
        AND (grantee = 0 OR EXISTS (SELECT FROM pg_roles w WHERE rolname IN ('anon', 'anonymous', 'web_anon', 'authenticated')
            AND pg_has_role(w.oid, grantee, 'USAGE') AND has_schema_privilege(w.oid, n.oid, 'USAGE')))
    LIMIT 10000";

/// One database on one server.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// A text that is equal for all addresses of the database.
    pub identity: String,
    /// The address that was queried, without a password.
    pub address: String,
    /// The configured URLs that lead to it, without passwords.
    pub urls: Vec<String>,
    /// Whether the server is in recovery.
    pub is_standby: bool,
    /// The slots that use `pgoutput`.
    pub slots: Vec<Slot>,
    /// The same slots of the server's other databases.
    pub other_slots: Vec<Slot>,
    /// The tables of received and scheduled events; empty on a standby.
    pub tables: Vec<Table>,
    /// The schemas in which the login can neither write nor create the table of notes.
    pub schemas_without_notes: Vec<String>,
    /// The privileges of anonymous roles on any table.
    pub grants: Vec<Grant>,
}

/// A privilege that anonymous clients or all roles have.
#[derive(Debug, Deserialize)]
pub struct Grant {
    /// The table or partition, as SQL.
    pub table: String,
    /// The grantee, as SQL.
    pub role: String,
    /// Whether the table has one of pillion's comments.
    pub is_marked: bool,
    root_schema: String,
    root: String,
}

impl Grant {
    /// Whether the table is one of the connector's outboxes, or a partition of one.
    pub fn is_on_outbox_of(&self, config: &ConnectorConfig) -> bool {
        let root = TableName { schema: self.root_schema.clone(), name: self.root.clone() };
        !config.capture.is_enabled() && Selector::new(&config.tables).matches(&root)
    }
}

/// A replication slot.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Slot {
    /// Its name.
    pub name: String,
    /// Its database, unless that is the one which was queried.
    pub other_database: Option<String>,
    /// Whether a process streams from it.
    pub is_active: bool,
    /// The WAL that it retains.
    pub retained_bytes: u64,
    /// The WAL that can be written before `max_slot_wal_keep_size` invalidates it.
    pub spare_bytes: Option<i64>,
    /// The time since its last use, if that is known (PostgreSQL 17 and later).
    pub idle_seconds: Option<i64>,
}

/// A table of received or scheduled events.
#[derive(Debug, Default, Deserialize)]
pub struct Table {
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The outbox of scheduled events; `None` for received events.
    pub outbox: Option<String>,
    /// The time since a subscription last ran, or for which an event has been due; `None` if no subscription ever ran.
    pub idle_seconds: Option<i64>,
    /// The subscription that has delivered to it, if that is known.
    pub subscription: Option<String>,
}

impl Table {
    /// Its name as SQL.
    pub fn quoted(&self) -> String {
        self.qualified().quoted()
    }

    /// Its name with its schema.
    pub fn qualified(&self) -> TableName {
        TableName { schema: self.schema.clone(), name: self.name.clone() }
    }

    /// Whether the connector releases its events.
    pub fn is_released_by(&self, config: &ConnectorConfig, all: &[Table]) -> bool {
        let Some(own) = &config.schedule.table else { return false };
        let has_same_outbox = all.iter().any(|it| it.qualified() != self.qualified() && it.outbox == self.outbox);
        *own == self.qualified() || self.is_destined_for(config) && !has_same_outbox
    }

    /// Whether it holds scheduled events for one of the connector's outboxes.
    pub fn is_destined_for(&self, config: &ConnectorConfig) -> bool {
        let outbox = self.outbox.as_ref().and_then(|outbox| outbox.parse().ok());
        !config.capture.is_enabled() && outbox.is_some_and(|outbox| Selector::new(&config.tables).matches(&outbox))
    }
}

/// An outbox that two connectors of one database both publish to the same topics.
pub fn outbox_of_both<'a>(one: &'a ConnectorConfig, other: &'a ConnectorConfig) -> Option<&'a TableName> {
    let route = |config: &'a ConnectorConfig| {
        (
            &config.bootstrap_servers,
            &config.router.route_by,
            &config.router.topic_regex,
            &config.router.topic_replacement,
        )
    };
    if one.capture.is_enabled() || other.capture.is_enabled() || route(one) != route(other) {
        return None;
    }
    let named_by = |config: &'a ConnectorConfig, reader: &ConnectorConfig| {
        let selector = Selector::new(&reader.tables);
        config.tables.iter().find(|table| reader.tables.contains(table) || selector.matches(table))
    };
    named_by(one, other).or_else(|| named_by(other, one))
}

/// Reads each host of these URLs within ten seconds. It skips one that fails, which the URL's user reports.
pub async fn inspect(urls: Vec<&PostgresUrl>) -> Vec<Inventory> {
    let mut readings = Vec::new();
    for (name, url) in urls.into_iter().map(|url| (url.to_string(), url)).collect::<BTreeMap<_, _>>() {
        for host in url.each_host() {
            readings.push(tokio::time::timeout(TIMEOUT, read(name.clone(), host.in_any_role())));
        }
    }
    merged(join_all(readings).await.into_iter().flatten().flatten())
}

/// Keeps one reading of each database, with all of its URLs. The primaries come first.
pub fn merged(readings: impl IntoIterator<Item = Inventory>) -> Vec<Inventory> {
    let mut all: Vec<Inventory> = Vec::new();
    for found in readings {
        match all.iter_mut().find(|known| known.identity == found.identity) {
            Some(known) => known.urls.extend(found.urls),
            None => all.push(found),
        }
    }
    all.sort_by_key(|one| one.is_standby);
    all
}

/// Reads only the host that the URL selects, within ten seconds.
pub async fn inspect_selected(url: &PostgresUrl) -> Option<Inventory> {
    tokio::time::timeout(TIMEOUT, read(url.to_string(), url.clone())).await.ok()?
}

async fn read(url: String, host: PostgresUrl) -> Option<Inventory> {
    let control = Control::connect(&host).await.ok()?;
    let mut database: Inventory =
        rows(&control, &format!("SELECT to_json(d) FROM ({}) d", control.for_server(DATABASE))).await?.pop()?;
    database.other_slots = database.slots.extract_if(.., |slot| slot.other_database.is_some()).collect();
    // The statistics show whether a subscription ever ran, even to a role that may not read its tables.
    let query = format!(
        "SELECT json_build_object('schema', nspname, 'name', c.relname,
            'outbox', CASE WHEN o.oid IS NULL THEN replace(coalesce(col_description(c.oid, attnum), ''), {}, '') END,
            'idle_seconds', CASE WHEN o.oid IS NULL OR pg_stat_get_tuples_updated(o.oid) > 0 THEN 0 END)
        FROM pg_description JOIN pg_class c ON c.oid = objoid JOIN pg_namespace n ON n.oid = c.relnamespace
        LEFT JOIN pg_attribute ON attrelid = c.oid AND attname = 'deliver_at'
        LEFT JOIN pg_class o ON o.relnamespace = n.oid AND o.relname = (c.relname || '_owner')::name AND description = {}
        WHERE objoid >= 16384 AND classoid = 'pg_class'::regclass AND NOT pg_is_in_recovery()
            AND (description = {} OR o.oid <> c.oid) ORDER BY c.oid LIMIT 100",
        literal(DESTINATION),
        literal(TABLE_COMMENT),
        literal(MARKER)
    );
    let mut tables: Vec<Table> = rows(&control, &query).await.unwrap_or_default();
    for table in &mut tables {
        let (suffix, time) = match table.outbox {
            Some(_) => ("", "least(min(deliver_at), now())"),
            None => ("_owner", "max(seen_at)"),
        };
        let name = TableName { name: format!("{}{suffix}", table.name), ..table.qualified() }.quoted();
        let condition = if table.outbox.is_some() { "error IS NULL" } else { "true" };
        // A denied query would be in the server's log every minute.
        let is_readable = format!(
            "SELECT to_json(CASE WHEN has_schema_privilege({}, 'USAGE')
                THEN has_table_privilege({name}, 'SELECT') AND EXISTS (SELECT FROM pg_class c WHERE oid = to_regclass({name}) AND {MAY_READ_UNNAMED}) END)",
            literal(&table.schema),
            name = literal(&name)
        );
        let query = format!("SELECT extract(epoch FROM now() - {time})::int8 FROM {name} WHERE {condition}");
        if rows(&control, &is_readable).await == Some(vec![true]) {
            table.idle_seconds = rows(&control, &query).await.and_then(|mut rows| rows.pop()).or(table.idle_seconds);
            if table.outbox.is_none() {
                let query = format!("SELECT to_json(left(name, 100)) FROM {name} LIMIT 1");
                table.subscription = rows(&control, &query).await.and_then(|mut rows| rows.pop());
            }
        }
    }
    let grants = rows(&control, GRANTS).await.unwrap_or_default();
    Some(Inventory { address: host.to_string(), urls: vec![url], tables, grants, ..database })
}

/// The rows of a query whose only column is JSON; `None` if it fails or one is null.
async fn rows<T: DeserializeOwned>(control: &Control, query: &str) -> Option<Vec<T>> {
    let query = format!("{} {query}", crate::postgres::profile::MONITOR);
    let rows = ask(control.client(), &query).await.inspect_err(|error| tracing::debug!(?error, "an inspection failed"));
    rows.ok()?.iter().map(|row| serde_json::from_str(row.get(0)?).ok()).collect()
}
