//! Checks the two tables and decides which columns a release copies. The connector and doctor share it.

use crate::catalog::{Catalog, OutboxTable, Selector};
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::profile::TIMER_PLAN;
use crate::postgres::quoting::{array, identifier, literal};
use crate::postgres::{Client, TableName};
use crate::preflight;
use crate::setup::scheduled::{self, DUE_INDEX, FAILED_INDEX, OWN_COLUMNS, RENAMED_PREFIX, ScheduleError};

/// The way from a table of scheduled events into an outbox that is published. It holds while the catalogs are unchanged.
pub(super) struct Plan {
    pub(super) table: TableName,
    pub(super) outbox: OutboxTable,
    /// The outbox's columns that the release fills.
    pub(super) columns: Vec<String>,
    /// The expression for each of them.
    pub(super) values: Vec<String>,
    /// An SQL condition: whether the catalog rows that the plan rests on are unchanged.
    pub(super) is_current: String,
    pub(super) warnings: Vec<String>,
}

/// Finds the outbox, and follows its renames as a running connector does.
pub(super) struct Destination {
    selector: Selector,
    /// The outbox's OID, and the name by which the settings and the table's comment know it.
    known: Option<(u32, TableName)>,
}

impl Plan {
    pub(super) async fn load(
        client: &Client,
        config: &ConnectorConfig,
        table: &TableName,
        destination: &mut Destination,
    ) -> Result<Plan, ScheduleError> {
        // One snapshot, so that the checksum describes exactly what was checked.
        client.batch_execute(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {TIMER_PLAN}")).await?;
        let plan =
            async { Plan::read(client, config, table, destination.find(client, config, table).await?).await }.await;
        client.batch_execute("ROLLBACK").await?;
        plan
    }

    async fn read(
        client: &Client,
        config: &ConnectorConfig,
        table: &TableName,
        outbox: OutboxTable,
    ) -> Result<Plan, ScheduleError> {
        let (columns, values, is_current, warnings) = Default::default();
        let mut plan = Plan { table: table.clone(), outbox, columns, values, is_current, warnings };
        plan.check_access(client).await?;
        plan.match_columns(client, config).await?;
        plan.check_indexes(client).await?;
        let query = format!("select array({})::oid[]", scheduled::sequences(plan.outbox.name()));
        let query = plan.checksum_query(&config.publication, client.query_one(&query, &[]).await?.try_get(0)?);
        let checksum: String = client.query_one(&query, &[]).await?.try_get(0)?;
        plan.is_current = format!("({query}) = {}", literal(&checksum));
        Ok(plan)
    }

    /// Whether the table has this column of the outbox, so that a release copies it.
    pub(super) fn copies(&self, column: &str) -> bool {
        self.values.contains(&identifier(column))
    }

    async fn check_access(&self, client: &Client) -> Result<(), ScheduleError> {
        let (table, outbox) = (&self.table, self.outbox.name());
        let on_outbox = if self.outbox.row_filter() == "true" { "INSERT" } else { "INSERT, SELECT" };
        let query = "select current_user::text, has_schema_privilege(n.oid, 'USAGE'),
                (select bool_and(has_table_privilege(c.oid, p)) from unnest(string_to_array($3, ', ')) p),
                row_security_active(c.oid), exists (select from pg_rewrite where ev_class = c.oid and ev_type = '3'),
                exists (select from pg_inherits where inhparent = c.oid), pg_is_in_recovery()
            from pg_class c join pg_namespace n on n.oid = c.relnamespace where n.nspname = $1 and c.relname = $2";
        for (name, privileges) in [(table, "SELECT, UPDATE, DELETE"), (outbox, on_outbox)] {
            let row = client.query_one(query, &[&name.schema, &name.name, &privileges]).await?;
            let (role, holds) = (identifier(row.try_get(0)?), |index: usize| row.try_get::<_, bool>(index));
            return Err(if holds(6)? {
                not_ready("the server is a standby. Connect to the primary, or remove schedule.table")
            } else if !holds(1)? {
                lacks("USAGE", &format!("SCHEMA {}", identifier(&name.schema)), &role)
            } else if !holds(2)? {
                lacks(privileges, &name.quoted(), &role)
            } else if holds(3)? {
                not_ready(format!(
                    "row-level security on table {name} applies to role {role}. Run `ALTER ROLE {role} BYPASSRLS`"
                ))
            } else if name == outbox && holds(4)? {
                not_ready(format!(
                    "table {name} has a rule ON INSERT, which could divert the events. Drop it, or replace it with a trigger"
                ))
            } else if name == table && holds(5)? {
                not_ready(format!(
                    "table {name} has partitions or children. Keep scheduled events in one ordinary table"
                ))
            } else {
                continue;
            });
        }
        let query = format!(
            "select seqrelid::text, current_user::text from ({} offset 0) used
            where not has_sequence_privilege(seqrelid, 'USAGE, UPDATE') limit 1",
            scheduled::sequences(outbox)
        );
        let Some(row) = client.query_opt(&query, &[]).await? else { return Ok(()) };
        Err(lacks("USAGE", &format!("SEQUENCE {}", row.try_get::<_, &str>(0)?), &identifier(row.try_get(1)?)))
    }

    async fn match_columns(&mut self, client: &Client, config: &ConnectorConfig) -> Result<(), ScheduleError> {
        let (table, outbox, router) = (&self.table, self.outbox.name(), &config.router);
        let query = "select array(select attname::text from pg_attribute
            where attrelid = $1::regclass and attnum > 0 and not attisdropped order by attnum)";
        let mut offered: Vec<String> = client.query_one(query, &[&table.quoted()]).await?.try_get(0)?;
        offered.retain(|column| !OWN_COLUMNS.contains(&column.as_str()));
        let essential =
            [&router.event_id, &router.route_by, &router.event_key, &router.event_type, &router.event_payload];
        let query = format!(
            "select attname::text, format_type(atttypid, atttypmod), {}, atthasdef, {}
            from pg_attribute a where attrelid = $1::regclass and attnum > 0 and not attisdropped order by attnum",
            scheduled::is_assigned(config),
            scheduled::release_value(config)
        );
        let mut unfilled = Vec::new();
        for row in client.query(&query, &[&outbox.quoted()]).await? {
            let (column, type_name): (String, &str) = (row.try_get(0)?, row.try_get(1)?);
            let prefix = if OWN_COLUMNS.contains(&column.as_str()) { RENAMED_PREFIX } else { "" };
            let source = format!("{prefix}{column}");
            let copied = offered.extract_if(.., |other| *other == source).next().map(|source| identifier(&source));
            if row.try_get(2)? {
                continue;
            }
            let missing = format!(
                "table {table} lacks column {source} for {outbox}. Rename its counterpart, or run `ALTER TABLE {} ADD COLUMN {} {type_name}`",
                table.quoted(),
                identifier(&source)
            );
            if let Some(value) = row.try_get::<_, Option<String>>(4)?.or(copied) {
                self.values.push(value);
                self.columns.push(column);
            } else if essential.contains(&&column) {
                return Err(not_ready(missing));
            } else if !row.try_get::<_, bool>(3)? {
                self.warnings.push(missing.clone());
                unfilled.push(missing);
            } else if !type_name.starts_with("timestamp") && !["date", "xid8"].contains(&type_name) {
                unfilled.push(missing);
            }
        }
        // A column that was renamed in only one table would lose its values.
        if let Some(missing) = unfilled.pop().filter(|_| !offered.is_empty()) {
            return Err(not_ready(missing));
        }
        let warning = |column| format!("column {column} of table {table} is not copied, because {outbox} lacks it");
        self.warnings.extend(offered.iter().map(warning));
        Ok(())
    }

    async fn check_indexes(&mut self, client: &Client) -> Result<(), ScheduleError> {
        let query = "select from pg_index where indrelid = $1::regclass and indisvalid
            and strpos(pg_get_indexdef(indexrelid), $2) > 0";
        let (table, quoted) = (&self.table, self.table.quoted());
        for index in [DUE_INDEX, FAILED_INDEX] {
            if client.query(query, &[&quoted, &index]).await?.is_empty() {
                self.warnings.push(format!(
                    "table {table} lacks an index, so all of it is read again and again. Run `CREATE INDEX CONCURRENTLY ON {quoted} {index}`"
                ));
            }
        }
        Ok(())
    }

    /// Every change gives a catalog row a new `xmin`. A publication's tables and schemas are found through `pg_depend`,
    /// because PostgreSQL 14 has no catalog of the latter.
    fn checksum_query(&self, publication: &str, sequences: Vec<u32>) -> String {
        let [table, outbox] =
            [&self.table, self.outbox.name()].map(|name| format!("{}::regclass", literal(&name.quoted())));
        let (related, publication) = (array(self.outbox.related().into_iter().chain(sequences)), literal(publication));
        format!(
            "SELECT sum(hashtextextended(concat(id, ' ', version), 0))::text FROM (
    SELECT oid, xmin FROM pg_class WHERE oid = ANY ('{related}')
    UNION ALL SELECT inhrelid, xmin FROM pg_inherits WHERE inhparent = ANY ('{related}'::oid[] || {table}::oid)
    UNION ALL SELECT attrelid, xmin FROM pg_attribute WHERE attrelid IN ({table}, {outbox}) AND attnum > 0
    UNION ALL SELECT objoid, xmin FROM pg_description WHERE objoid = {table}
    UNION ALL SELECT oid, xmin FROM pg_rewrite WHERE ev_class = {outbox}
    UNION ALL SELECT oid, xmin FROM pg_publication WHERE pubname = {publication}
    UNION ALL SELECT objid, xmin FROM pg_depend WHERE refclassid = 'pg_publication'::regclass
      AND refobjid = (SELECT oid FROM pg_publication WHERE pubname = {publication})) rows (id, version)"
        )
    }
}

impl Destination {
    pub(super) fn new(config: &ConnectorConfig) -> Destination {
        Destination { selector: Selector::new(&config.tables), known: None }
    }

    /// The outbox of `table`, if it passes the connector's own checks.
    async fn find(
        &mut self,
        client: &Client,
        config: &ConnectorConfig,
        table: &TableName,
    ) -> Result<OutboxTable, ScheduleError> {
        let mut catalog = Catalog::load(client, &mut self.selector, &config.publication).await?;
        let mut names = scheduled::outboxes(&catalog);
        if let Some((oid, name)) = self.known.as_ref().filter(|(_, name)| !names.contains(name))
            && let Some(renamed) = catalog.tables.iter().position(|one| one.root().oid == *oid)
        {
            names[renamed] = name.clone();
        }
        let (outbox, exists) = scheduled::destination_among(client, config, table, &names).await?;
        if !exists {
            return Err(not_ready(format!(
                "table {table} does not exist. Check schedule.table, and run `pillion setup --apply`. Without a project, run `pillion outbox init --scheduled={table} --apply` with the connector's other flags and settings"
            )));
        }
        catalog.tables =
            catalog.tables.into_iter().zip(names).filter_map(|(one, name)| (name == outbox).then_some(one)).collect();
        self.known = catalog.tables.first().map(|one| (one.root().oid, outbox.clone()));
        catalog.unmatched.clear();
        let mut failures = match config.source_options.mode {
            SourceMode::Replication => preflight::published(&catalog, &config.source()),
            SourceMode::Polling => preflight::unreadable(client, &catalog).await?,
        };
        failures.extend(preflight::columns::check(&catalog, config));
        match failures.first() {
            Some(failure) => Err(not_ready(failure)),
            None => catalog.tables.pop().ok_or_else(|| not_ready(preflight::CheckFailure::NoTable { table: outbox })),
        }
    }
}

fn lacks(privileges: &str, object: &str, role: &str) -> ScheduleError {
    not_ready(format!("role {role} lacks a privilege on {object}. Run `GRANT {privileges} ON {object} TO {role}`"))
}

fn not_ready(problem: impl std::fmt::Display) -> ScheduleError {
    ScheduleError::NotReady(problem.to_string())
}
