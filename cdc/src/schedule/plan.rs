//! Checks the two tables and decides which columns a release copies. The connector and doctor share it.

use crate::catalog::{Catalog, OutboxTable};
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::quoting::{array, identifier, literal};
use crate::postgres::{Client, TableName};
use crate::preflight;
use crate::setup::scheduled::{self, DUE_INDEX, FAILED_INDEX, OWN_COLUMNS, ScheduleError};

/// The way from a table of scheduled events into an outbox that is published. It holds while the catalogs are unchanged.
pub(super) struct Plan {
    pub(super) table: TableName,
    pub(super) outbox: OutboxTable,
    /// The columns that are copied.
    pub(super) columns: Vec<String>,
    /// The expression for each of them.
    pub(super) values: Vec<String>,
    /// Whether one of them selects the outbox's partition.
    pub(super) selects_partition: bool,
    /// An SQL condition: whether the catalog rows that the plan rests on are unchanged.
    pub(super) is_current: String,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    pub(super) async fn load(
        client: &Client,
        config: &ConnectorConfig,
        table: &TableName,
    ) -> Result<Plan, ScheduleError> {
        // One snapshot, so that the checksum describes exactly what was checked.
        client
            .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL lock_timeout = '1s'; SET LOCAL jit = off")
            .await?;
        let plan = Plan::read(client, config, table).await;
        client.batch_execute("ROLLBACK").await?;
        plan
    }

    async fn read(client: &Client, config: &ConnectorConfig, table: &TableName) -> Result<Plan, ScheduleError> {
        let outbox = published_outbox(client, config, table).await?;
        let (columns, values, selects_partition, is_current, warnings) = Default::default();
        let mut plan = Plan { table: table.clone(), outbox, columns, values, selects_partition, is_current, warnings };
        plan.check_access(client).await?;
        plan.match_columns(client, config).await?;
        plan.check_indexes(client).await?;
        let query = plan.checksum_query(&config.publication);
        let checksum: String = client.query_one(&query, &[]).await?.try_get(0)?;
        plan.is_current = format!("({query}) = {}", literal(&checksum));
        Ok(plan)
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
        // A column of a partition key depends on its table internally, also when the key is an expression.
        let query = format!(
            "select attname::text, format_type(atttypid, atttypmod), {}, atthasdef,
                exists (select from pg_depend join pg_attribute k on k.attrelid = objid and k.attnum = objsubid
                    where classid = 'pg_class'::regclass and objid = any($2::oid[]) and deptype = 'i' and k.attname = a.attname)
            from pg_attribute a where attrelid = $1::regclass and attnum > 0 and not attisdropped order by attnum",
            scheduled::is_assigned(config)
        );
        let partitioned = array(self.outbox.members.iter().filter(|one| one.is_partitioned).map(|one| one.oid));
        let mut unfilled = Vec::new();
        for row in client.query(&query, &[&outbox.quoted(), &partitioned]).await? {
            let (column, type_name): (String, &str) = (row.try_get(0)?, row.try_get(1)?);
            if row.try_get(2)? {
                offered.retain(|other| *other != column);
                continue;
            }
            if OWN_COLUMNS.contains(&column.as_str()) {
                self.warnings
                    .push(format!("column {column} of {outbox} gets its default, because {table} uses that name"));
                continue;
            }
            let missing = format!(
                "table {table} lacks column {column} of {outbox}. Rename its counterpart, or run `ALTER TABLE {} ADD COLUMN {} {type_name}`",
                table.quoted(),
                identifier(&column)
            );
            if offered.contains(&column) {
                self.selects_partition |= row.try_get::<_, bool>(4)?;
                let is_record_time = router.event_timestamp.as_ref() == Some(&column);
                self.values.push(
                    release_time(type_name)
                        .filter(|_| is_record_time)
                        .map_or_else(|| identifier(&column), str::to_owned),
                );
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
        if let Some(missing) = unfilled.pop().filter(|_| offered.len() > self.columns.len()) {
            return Err(not_ready(missing));
        }
        self.warnings.extend(
            offered
                .iter()
                .filter(|column| !self.columns.contains(column))
                .map(|column| format!("column {column} of table {table} is not copied, because {outbox} lacks it")),
        );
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
    fn checksum_query(&self, publication: &str) -> String {
        let [table, outbox] =
            [&self.table, self.outbox.name()].map(|name| format!("{}::regclass", literal(&name.quoted())));
        let (related, publication) = (array(self.outbox.related()), literal(publication));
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

/// The outbox of `table`, if it passes the connector's own checks.
async fn published_outbox(
    client: &Client,
    config: &ConnectorConfig,
    table: &TableName,
) -> Result<OutboxTable, ScheduleError> {
    let mut catalog = Catalog::of(client, &config.tables, &config.publication).await?;
    let (outbox, exists) = scheduled::destination(client, config, table, &catalog).await?;
    if !exists {
        return Err(not_ready(format!(
            "table {table} does not exist. Run `pillion outbox init --scheduled={table} --apply` with the connector's other flags and settings, or correct schedule.table"
        )));
    }
    catalog.tables.retain(|one| *one.name() == outbox);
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

/// The value of the column with the record's timestamp. With the time of scheduling, retention could delete a long timer
/// as soon as it is published.
fn release_time(type_name: &str) -> Option<&'static str> {
    match type_name {
        "bigint" => Some("(extract(epoch FROM now()) * 1000)::bigint"),
        _ if !type_name.starts_with("timestamp") => None,
        _ if type_name.ends_with("without time zone") => Some("now() AT TIME ZONE 'UTC'"),
        _ => Some("now()"),
    }
}

fn lacks(privileges: &str, object: &str, role: &str) -> ScheduleError {
    not_ready(format!("role {role} lacks a privilege on {object}. Run `GRANT {privileges} ON {object} TO {role}`"))
}

fn not_ready(problem: impl std::fmt::Display) -> ScheduleError {
    ScheduleError::NotReady(problem.to_string())
}
