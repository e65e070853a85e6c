//! What a publication sends of each outbox relation, by the rules of `pgoutput` (`get_rel_sync_entry`).

use std::collections::BTreeMap;

use super::{Attribute, Member, OutboxTable};
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError};

/// The last transaction that changed a publication's options or schemas. `pg_publication_namespace` needs PostgreSQL 15.
pub(crate) const PUBLICATION_CHANGE: &str =
    "select change::text::int8 from pg_publication p, lateral (select p.xmin as change
        union all select d.xmin from pg_depend d where refclassid = 'pg_publication'::regclass and refobjid = p.oid
            and classid = to_regclass('pg_catalog.pg_publication_namespace')) changes
    where pubname = $1 and age(change) >= 0 order by age(change) limit 1";

/// A publication that exists.
#[derive(Debug, Clone)]
pub(crate) struct Publication {
    pub(crate) publishes_inserts: bool,
    pub(crate) publishes_updates: bool,
    pub(crate) publishes_deletes: bool,
    pub(crate) publishes_truncates: bool,
    /// `publish_via_partition_root`.
    pub(crate) is_via_root: bool,
    /// `publish_generated_columns = stored`.
    pub(crate) sends_generated: bool,
    /// Whether it covers tables that it does not list: all tables, or those of a schema.
    pub(crate) is_implicit: bool,
    /// `FOR ALL TABLES`.
    pub(crate) has_all_tables: bool,
    /// Whether it lists the outbox's tables and covers nothing else.
    pub(super) is_dedicated: bool,
}

/// How the rows of one relation are sent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Published {
    /// The OID under which they are sent: the relation's own, or a partitioned ancestor's.
    pub(crate) sent_as: u32,
    /// The row filter, as SQL.
    pub(crate) filter: Option<String>,
    /// The columns that the row filter refers to.
    pub(crate) filter_columns: Vec<String>,
    /// The OID of the row in `pg_publication_rel` that covers it, or 0.
    pub(crate) entry: u32,
    /// The column list.
    pub(crate) columns: Option<Vec<String>>,
    /// `publish_generated_columns = stored`.
    sends_generated: bool,
    /// The transaction (`xid`) that added the relation to the publication, if it is listed by name.
    pub(crate) added_by: Option<i64>,
}

impl Published {
    pub(super) fn sends(&self, attribute: &Attribute) -> bool {
        match &self.columns {
            Some(columns) => columns.contains(&attribute.column.name),
            None => !attribute.is_generated || (self.sends_generated && !attribute.is_virtual),
        }
    }
}

struct Rules {
    all_tables: bool,
    via_root: bool,
    sends_generated: bool,
    schemas: Vec<u32>,
    listed: BTreeMap<u32, Published>,
}

impl Rules {
    fn of(&self, member: &Member) -> Option<Published> {
        let is_implicit = |schema: &u32| self.all_tables || self.schemas.contains(schema);
        let path = &member.partition_path;
        // From PostgreSQL 19, a publication for all tables lists its exceptions.
        if self.all_tables && path.iter().any(|(oid, _)| self.listed.contains_key(oid)) {
            return None;
        }
        let topmost = path.iter().rfind(|(oid, schema)| is_implicit(schema) || self.listed.contains_key(oid))?;
        let (sent_as, schema) = if self.via_root { topmost } else { path.first()? };
        // FOR ALL TABLES and FOR TABLES IN SCHEMA override a row filter.
        let listed = self.listed.get(sent_as).filter(|_| !is_implicit(schema)).cloned().unwrap_or_default();
        let entry = self.listed.get(&topmost.0).map_or(0, |listed| listed.entry);
        Some(Published { sent_as: *sent_as, entry, sends_generated: self.sends_generated, ..listed })
    }
}

/// Reads the publication and sets [`Member::published`]. Returns `None` if it does not exist.
pub(super) async fn load(
    client: &Client,
    name: &str,
    tables: &mut [OutboxTable],
) -> Result<Option<Publication>, ControlError> {
    // Through JSON, because `pubgencols` exists only from PostgreSQL 18.
    let query = "select oid, pubinsert, puballtables, pubviaroot, coalesce(to_jsonb(p)->>'pubgencols' = 's', false),
            current_setting('server_version_num')::int >= 150000,
            array(select prrelid from pg_publication_rel where prpubid = p.oid limit 100000),
            pubupdate, pubdelete, pubtruncate
        from pg_publication p where pubname = $1";
    let Some(row) = client.query_opt(query, &[&name]).await? else { return Ok(None) };
    let (oid, has_filters) = (row.try_get::<_, u32>(0)?.to_string(), row.try_get::<_, bool>(5)?);
    let mut schemas = Vec::new();
    if has_filters {
        let query = "select array(select pnnspid from pg_publication_namespace where pnpubid = $1::oid)";
        schemas = client.query_one(query, &[&oid]).await?.try_get(0)?;
    }
    let members = || tables.iter().flat_map(|table| &table.members);
    let related = array(members().flat_map(|member| &member.partition_path).map(|(oid, _)| *oid));
    let rules = Rules {
        all_tables: row.try_get(2)?,
        via_root: row.try_get(3)?,
        sends_generated: row.try_get(4)?,
        schemas,
        listed: listed(client, &oid, &related, has_filters).await?,
    };
    let own: std::collections::BTreeSet<u32> = members().map(|member| member.oid).collect();
    let lists_only_own = row.try_get::<_, Vec<u32>>(6)?.iter().all(|oid| own.contains(oid));
    for member in tables.iter_mut().flat_map(|table| &mut table.members) {
        member.published = rules.of(member);
    }
    let is_implicit = rules.all_tables || !rules.schemas.is_empty();
    Ok(Some(Publication {
        publishes_inserts: row.try_get(1)?,
        publishes_updates: row.try_get(7)?,
        publishes_deletes: row.try_get(8)?,
        publishes_truncates: row.try_get(9)?,
        is_via_root: rules.via_root,
        sends_generated: rules.sends_generated,
        is_implicit,
        has_all_tables: rules.all_tables,
        is_dedicated: lists_only_own && !is_implicit,
    }))
}

/// The publication's entries for the relations `oids`. Row filters and column lists exist from PostgreSQL 15.
async fn listed(
    client: &Client,
    publication: &str,
    oids: &str,
    has_filters: bool,
) -> Result<BTreeMap<u32, Published>, ControlError> {
    let restrictions = match has_filters {
        true => {
            "pg_get_expr(prqual, prrelid),
            (select array_agg(attname::text) from pg_attribute where attrelid = prrelid and attnum = any(prattrs)),
            array(select attname::text from pg_attribute
                  where attrelid = prrelid and attnum > 0 and prqual::text like '%:varattno ' || attnum || ' %')"
        }
        false => "null::text, null::text[], '{}'::text[]",
    };
    let query = format!(
        "select prrelid, {restrictions}, case when age(r.xmin) >= 0 then r.xmin::text::int8 end, r.oid
        from pg_publication_rel r where prpubid = $1::oid and prrelid in (select unnest($2::oid[]))"
    );
    let entry = |row: &tokio_postgres::Row| {
        let (filter, columns, filter_columns) = (row.try_get(1)?, row.try_get(2)?, row.try_get(3)?);
        let (added_by, entry) = (row.try_get(4)?, row.try_get(5)?);
        Ok((row.try_get(0)?, Published { filter, filter_columns, entry, columns, added_by, ..Published::default() }))
    };
    client.query(&query, &[&publication, &oids]).await?.iter().map(entry).collect()
}

/// The names of the first few publications other than `own` that cover one of these relations.
pub(crate) async fn other_publications(
    client: &Client,
    own: &str,
    relations: &[u32],
) -> Result<Vec<String>, ControlError> {
    // `pg_depend` has both a publication's tables and its schemas, in every version.
    let query = "select array(select pubname::text from pg_publication p where pubname <> $1 and exists (
        select from pg_class c where c.oid = any($2::oid[]) and (puballtables or exists (
            select from pg_depend entry join pg_depend target using (classid, objid)
            where entry.refclassid = p.tableoid and entry.refobjid = p.oid and target.refobjid in (c.oid, c.relnamespace))))
        order by 1 limit 10)";
    let oids = array(relations.iter().copied());
    Ok(client.query_one(query, &[&own, &oids]).await?.try_get(0)?)
}
