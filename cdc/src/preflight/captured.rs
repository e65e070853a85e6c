//! What must be true of a database before its tables can be captured. The connector, `cdc init` and doctor share it.

use std::collections::BTreeSet;

use super::{Check, CheckFailure, creation_note, identity, slot};
use crate::capture::default_key;
use crate::catalog::{CapturedTable, CapturedTables, OutboxTable, TableSet, TableTracker, is_named};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{array, identifier, literal};
use crate::postgres::{Client, ControlError, TableName};

/// Each table is in the progress record, which must stay below 1 MiB.
const TABLES_MAX: usize = 5000;

/// A failed check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) check: Check,
    pub(crate) scope: Scope,
    /// Whether it is about an entry of `table.include.list`, or about a table that an entry names.
    is_explicit: bool,
    /// The cause and the fix.
    pub(crate) message: String,
}

/// What a [`Problem`] is about, which decides whether setup fixes it and what it means for the connector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The connector as a whole.
    Connector,
    /// A publication or slot that setup creates.
    Missing,
    /// The table with this OID is left out, and must not be published as it is.
    Table(u32),
    /// The table with this OID is left out only because it is not in the publication.
    Unpublished(u32),
    /// A list entry that selects nothing, or a table that snapshots cannot read. The stream is not affected.
    Start,
    /// A column that the records lack.
    Warning,
    /// An entry of a column option that matches nothing, although the slot exists. The column may have been dropped, so
    /// the connector decides once it has read its progress.
    UnusedEntry,
}

impl Problem {
    fn of_connector(check: Check, scope: Scope, message: String) -> Problem {
        Problem { check, scope, is_explicit: false, message }
    }

    /// Whether it stops the whole connector. After the first start, no problem of a single table does.
    pub(crate) fn is_fatal(&self, is_first_start: bool) -> bool {
        match self.scope {
            Scope::Connector | Scope::Missing => true,
            Scope::Table(_) | Scope::Unpublished(_) | Scope::Start => is_first_start && self.is_explicit,
            Scope::Warning | Scope::UnusedEntry => false,
        }
    }

    /// The OID of the table that it leaves out.
    pub(crate) fn left_out(&self) -> Option<u32> {
        match self.scope {
            Scope::Table(oid) | Scope::Unpublished(oid) => Some(oid),
            _ => None,
        }
    }

    pub(crate) fn is_fixed_by_setup(&self) -> bool {
        matches!(self.scope, Scope::Missing | Scope::Unpublished(_))
    }
}

/// Whether the database shows that no connector has run: the slot is missing, or is where setup created it. Only the
/// progress can tell that about a slot which another program has read.
pub(crate) async fn is_first_start(client: &Client, config: &ConnectorConfig) -> Result<bool, ControlError> {
    let query = "select from pg_replication_slots s where slot_name = $1 and (active or not exists (
        select from pg_publication p where pubname = $2
            and starts_with(obj_description(p.oid, 'pg_publication'), $3::text)
            and substring(obj_description(p.oid, 'pg_publication'), ' ([0-9A-F]{1,8}/[0-9A-F]{1,8})$')::pg_lsn = s.confirmed_flush_lsn))";
    Ok(client.query_opt(query, &[&config.slot, &config.publication, &creation_note(&config.slot)]).await?.is_none())
}

/// A tracker of the tables that `config` selects. It has read nothing yet.
pub(crate) fn tracker(config: &ConnectorConfig) -> TableTracker {
    let (lists, masks) = (config.capture.clone(), config.capture.clone());
    let is_excluded = Box::new(move |table: &_| lists.excludes(table));
    TableTracker::new(
        config.source(),
        is_excluded,
        (Box::new(move |table, column| masks.hides(table, column)), config.capture.secret_words()),
    )
    .with_bytes_max(config.description_bytes_max())
}

/// The tables that `config` selects now.
pub(crate) async fn load(client: &Client, config: &ConnectorConfig) -> Result<TableSet, ControlError> {
    Ok(tracker(config).reload(client).await?.clone())
}

/// The tables that the stream sends completely, with their secret columns.
pub(crate) fn list(config: &ConnectorConfig, tables: &TableSet) -> CapturedTables {
    tables.captured().into_iter().map(|table| with_secrets(config, &table)).collect()
}

fn with_secrets(config: &ConnectorConfig, table: &CapturedTable) -> CapturedTable {
    let (options, name) = (&config.capture, &table.name);
    let columns: Vec<&str> = table.details.columns.iter().map(|column| column.name.as_str()).collect();
    let key = options.key_columns(name, &columns, default_key(&table.details));
    let hidden = columns.into_iter().filter(|column| options.hides(name, column)).map(str::to_owned);
    let secret_columns: Vec<String> = hidden.filter(|column| !key.contains(column)).collect();
    let excluded_columns = secret_columns.iter().filter(|column| options.omits(name, column)).cloned().collect();
    CapturedTable { secret_columns, excluded_columns, ..table.clone() }
}

/// The columns of a table's record key.
pub(crate) fn key(config: &ConnectorConfig, tables: &TableSet, table: &OutboxTable) -> Vec<String> {
    let details = tables.details(table.root());
    let columns: Vec<&str> = details.columns.iter().map(|column| column.name.as_str()).collect();
    config.capture.key_columns(tables.name(table), &columns, default_key(details))
}

/// Checks the publication, the tables and their columns.
pub(crate) async fn check(
    client: &Client,
    config: &ConnectorConfig,
    tables: &TableSet,
) -> Result<Vec<Problem>, ControlError> {
    if let Some(message) = tables.excess.clone() {
        return Ok(vec![Problem::of_connector(Check::Tables, Scope::Connector, message)]);
    }
    let version =
        client.query_one("select current_setting('server_version_num')::int / 10000", &[]).await?.try_get(0)?;
    let mut problems = Vec::from_iter(publication(config, tables));
    if tables.catalog.tables.len() > TABLES_MAX {
        let message = format!("the lists select more than {TABLES_MAX} tables. Divide them among several connectors");
        problems.push(Problem::of_connector(Check::Tables, Scope::Connector, message));
    }
    for entry in &tables.catalog.unmatched {
        let message = unmatched(entry);
        problems.push(Problem { check: Check::Tables, scope: Scope::Start, is_explicit: true, message });
    }
    let (column_problems, mut unread) = (columns(config, tables), Vec::new());
    if config.capture.snapshot.reads_tables() || config.capture.reselects() {
        unread = unreadable(client, config, tables).await?;
    }
    if !config.capture.snapshot.reads_tables() && !unread.is_empty() {
        let query = "select oid::int8 from pg_class where oid = any($1::oid[])
            and (relkind = 'p' or reltoastrelid <> 0 and relreplident <> 'f')";
        let rows = client.query(query, &[&array(unread.iter().map(|(oid, _)| *oid))]).await?;
        let reselected = BTreeSet::<i64>::from_iter(rows.iter().map(|row| row.get(0)));
        unread.retain(|(oid, _)| reselected.contains(&i64::from(*oid)));
    }
    for table in &tables.catalog.tables {
        let oid = table.root().oid;
        let mut add = |check, scope, message| {
            problems.push(Problem { check, scope, is_explicit: is_named(&config.tables, tables.name(table)), message });
        };
        let identity = identity::problems(tables, table, &key(config, tables, table), version);
        let own = [missing_from_stream(config, table), identity].concat().into_iter();
        let own = own.chain(identity::publishing_refusal(tables, table, &config.publication));
        let of_columns =
            column_problems.iter().filter(|(of, _)| *of == oid).map(|(_, message)| (Check::Columns, message.clone()));
        let refusals: Vec<_> = of_columns.chain(own.map(|message| (Check::Tables, message))).collect();
        let is_suitable = refusals.is_empty();
        refusals.into_iter().for_each(|(check, message)| add(check, Scope::Table(oid), message));
        // Publishing an unsuitable table is no fix.
        if is_suitable && tables.catalog.publication.is_some() && !table.is_published() {
            let (name, publication) = (table.name(), &config.publication);
            let message = format!(
                "table {name} is not in publication {publication}, so its changes are missing from the stream. Run `pillion setup --apply` (without a project, `pillion cdc init --apply`), or `ALTER PUBLICATION {} ADD TABLE ONLY {}`",
                identifier(publication),
                name.quoted()
            );
            add(Check::Tables, Scope::Unpublished(oid), message);
        }
        if let Some(message) = unsent_generated(config, tables, table, version).filter(|_| is_suitable) {
            add(Check::Columns, Scope::Warning, message);
        }
        for (_, failure) in unread.iter().filter(|(of, _)| *of == oid) {
            let message = format!("{failure}. Only snapshots and unavailable.value.mode=reselect read tables");
            add(Check::Tables, Scope::Start, message);
        }
    }
    for error in config.capture.unused_entries() {
        let query = "select from pg_replication_slots where slot_name = $1";
        let has_slot = client.query_opt(query, &[&config.slot]).await?.is_some();
        let scope = if has_slot { Scope::UnusedEntry } else { Scope::Connector };
        problems.push(Problem::of_connector(Check::Columns, scope, error.to_string()));
    }
    Ok(problems)
}

/// The cause and the fix for an entry of `table.include.list` that selects nothing.
pub(crate) fn unmatched(entry: &TableName) -> String {
    format!(
        "{entry} in table.include.list selects no table: it does not exist, is not an ordinary or partitioned table, or is excluded. If it was renamed or moved, use its new name. If it was dropped, remove the entry once its last changes are published"
    )
}

/// The warning about generated columns that the records lack although the options select them.
fn unsent_generated(config: &ConnectorConfig, tables: &TableSet, table: &OutboxTable, version: i32) -> Option<String> {
    let (name, sent) = (tables.name(table), identity::sent_columns(tables, table, version));
    let unsent = tables.details(table.root()).columns.iter().filter(|column| {
        column.is_generated && !sent.contains(&column.name) && !config.capture.omits(name, &column.name)
    });
    let unsent: Vec<&str> = unsent.map(|column| column.name.as_str()).collect();
    (!unsent.is_empty()).then(|| {
        format!(
            "the records of table {name} lack its generated columns ({}). PostgreSQL sends only stored ones, from version 18, if they are in the publication's column list or after `ALTER PUBLICATION {} SET (publish_generated_columns = stored)`. To accept that, add them to column.exclude.list",
            unsent.join(", "),
            identifier(&config.publication)
        )
    })
}

/// The tables of which the role cannot read all rows, or all the columns that a snapshot needs.
async fn unreadable(
    client: &Client,
    config: &ConnectorConfig,
    tables: &TableSet,
) -> Result<Vec<(u32, CheckFailure)>, ControlError> {
    let doubtful = || tables.catalog.tables.iter().filter(|table| !table.root().is_readable || table.root().hides_rows);
    let query = "select c.oid, current_user::text, array(select attname::text from pg_attribute where attrelid = c.oid
            and has_schema_privilege(c.relnamespace, 'USAGE') and has_column_privilege(c.oid, attnum, 'SELECT'))
        from pg_class c where c.oid in (select unnest($1::oid[]))";
    let mut failures = Vec::new();
    for row in client.query(query, &[&array(doubtful().map(|table| table.root().oid))]).await? {
        let (oid, role, granted): (u32, String, Vec<String>) = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
        let Some(table) = tables.table(oid) else { continue };
        let CapturedTable { columns, excluded_columns, .. } = with_secrets(config, &tables.describe(table));
        let needed = columns.iter().map(|column| &column.name).filter(|name| !excluded_columns.contains(name));
        let filtered = table.members.iter().flat_map(|member| &member.published).flat_map(|sent| &sent.filter_columns);
        if !needed.chain(filtered).all(|name| granted.contains(name)) {
            failures.push((oid, CheckFailure::NoSelect { table: table.name().clone(), role }));
        } else if table.root().hides_rows {
            failures.push((oid, CheckFailure::RowSecurity { table: table.name().clone(), role }));
        }
    }
    Ok(failures)
}

fn publication(config: &ConnectorConfig, tables: &TableSet) -> Option<Problem> {
    let (name, options) = (&config.publication, &config.capture);
    let Some(publication) = &tables.catalog.publication else {
        let message = format!(
            "publication {name} does not exist. Run `pillion setup --apply` (without a project, `pillion cdc init --apply`), unless the slot has been read with another publication; in that case set publication.name to that one. If it was dropped, the changes since then are missing from the stream: drop the slot and its backup copies, which `pillion doctor` lists. Then {RECOVERY}"
        );
        return Some(Problem::of_connector(Check::Publication, Scope::Missing, message));
    };
    let operations = [
        ("inserts", publication.publishes_inserts || options.skips("c")),
        ("updates", publication.publishes_updates || options.skips("u")),
        ("deletes", publication.publishes_deletes || options.skips("d")),
        ("truncates", publication.publishes_truncates || !options.publishes_truncates()),
    ];
    let missing: Vec<&str> = operations.iter().filter(|(_, is_covered)| !is_covered).map(|(name, _)| *name).collect();
    let message = format!(
        "publication {name} does not publish {}. If it is an outbox's and this connector has no slot yet, set publication.name to another name. Otherwise list them in skipped.operations, or give each of its tables a replica identity and run `ALTER PUBLICATION {} SET (publish = 'insert, update, delete, truncate')`. Then run `pillion cdc resync`",
        missing.join(", "),
        identifier(name)
    );
    (!missing.is_empty()).then(|| Problem::of_connector(Check::Publication, Scope::Connector, message))
}

/// Why changes of a table would be missing from the stream even if it is published.
fn missing_from_stream(config: &ConnectorConfig, table: &OutboxTable) -> Vec<String> {
    let unlogged = table.leaves().filter(|leaf| !leaf.is_logged).map(|leaf| {
        format!(
            "table {} is unlogged or foreign, so its changes are not in the WAL. Run `ALTER TABLE {} SET LOGGED`, or stop capturing it with table.exclude.list, or detach it if it is a partition",
            leaf.name,
            leaf.name.quoted()
        )
    });
    let sent_as = table.root().published.as_ref().map(|published| published.sent_as);
    let as_parent = sent_as.filter(|oid| *oid != table.root().oid).map(|_| {
        CheckFailure::PublishedAsParent { table: table.name().clone(), publication: config.publication.clone() }
            .to_string()
    });
    unlogged.chain(as_parent).collect()
}

/// The tables that the column options do not fit, or that would expose what the options hide.
fn columns(config: &ConnectorConfig, tables: &TableSet) -> Vec<(u32, String)> {
    // The table that was published first keeps a topic that two would share.
    let mut ordered: Vec<&OutboxTable> = tables.catalog.tables.iter().collect();
    ordered
        .sort_by_key(|table| (table.root().published.as_ref().map_or(u32::MAX, |sent| sent.entry), table.root().oid));
    let described: Vec<_> = ordered.into_iter().map(|table| tables.describe(table)).collect();
    let errors = config.capture.table_errors(&described).into_iter();
    let mut problems: Vec<_> = errors.map(|(oid, error)| (oid, error.to_string())).collect();
    // Nobody has listed such a child, so nobody may have thought of its columns.
    for (parent, child) in tables.children.iter().filter_map(|pair| tables.table(pair.0).zip(tables.table(pair.1))) {
        let oid = child.root().oid;
        let (columns, parent, child) = (&tables.details(parent.root()).columns, tables.name(parent), child.name());
        let hides = |table, column| config.capture.hides(table, column);
        if let Some(column) = columns.iter().find(|column| hides(parent, &column.name) && !hides(child, &column.name)) {
            problems.push((oid, format!(
                "table {child} inherits column {} from {parent}, where it is masked or excluded. Extend that option to {child}, or add the table to table.exclude.list",
                column.name
            )));
        }
    }
    for (oid, reason) in &tables.exposures {
        if problems.iter().all(|(other, _)| other != oid) {
            problems.push((*oid, reason.clone()));
        }
    }
    problems
}

const RECOVERY: &str = "run `pillion recover`, which resynchronizes the tables or reports them as stale (with delivery=at-least-once, run `pillion cdc init --apply` and start once with --adopt-slot)";

/// Checks the slot. An outbox recovers by republishing, and captured tables by a snapshot.
pub(crate) async fn slot(client: &Client, name: &str) -> Result<Option<(CheckFailure, Problem)>, ControlError> {
    let mut failures = Vec::new();
    slot::check(client, name, &mut failures).await?;
    Ok(failures.pop().map(|failure| {
        let (scope, message) = match &failure {
            CheckFailure::NoSlot { .. } => (Scope::Missing, format!(
                "replication slot {name} does not exist. Run `pillion setup --apply` (without a project, `pillion cdc init --apply`). If the connector has run before, {RECOVERY}"
            )),
            CheckFailure::SlotInvalidated { cause, confirmed, .. } => (Scope::Connector, format!(
                "replication slot {name} is invalidated ({cause}). Changes committed since {confirmed} are no longer in the stream. Drop the slot with `SELECT pg_drop_replication_slot({})`, and its backup copies, which `pillion doctor` lists. Then {RECOVERY}",
                literal(name)
            )),
            other => (Scope::Connector, other.to_string()),
        };
        (failure, Problem::of_connector(Check::Slot, scope, message))
    }))
}

/// Warnings about rows that the topics may lack although the connector runs.
pub(crate) fn warnings(config: &ConnectorConfig, tables: &TableSet) -> Vec<String> {
    let mut warnings = Vec::new();
    for table in &tables.catalog.tables {
        let (name, details) = (tables.name(table), tables.details(table.root()));
        if let Some(filter) = table.members.iter().find_map(|member| member.published.as_ref()?.filter.as_ref()) {
            warnings.push(format!("the publication excludes the rows of table {name} that do not match {filter}"));
        }
        warnings.extend(identity::new_partition_risk(tables, table).filter(|_| table.root().published.is_some()));
        let key = key(config, tables, table);
        if key.is_empty() {
            warnings.push(format!(
                "table {name} has no primary key or unique index, so its records have no key and it gets no snapshot. Add a primary key"
            ));
        } else if details.unique_indexes.iter().any(|index| index.is_deferrable && index.columns == key) {
            warnings.push(format!(
                "the key of table {name} is deferrable. When two rows swap keys in one transaction, consumers that keep the last record of each key lose one of them"
            ));
        }
    }
    warnings
}
