//! The catalog's traces of events that change a table's rows without a change in the WAL.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{HIDES_ROWS, OutboxTable, Source};
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError};

/// A captured table's files, partitions and catalog row versions. Only differences between two of these mean something.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Storage {
    /// The table, and then its partitions at every level in the order in which they were attached.
    pub(crate) relations: Vec<StoredRelation>,
    /// Changes with any `ALTER` of a column.
    pub(crate) columns_version: u32,
    /// The transaction that last altered each column, from column number 1.
    pub(crate) columns_altered_by: Vec<u32>,
    /// The highest number of a column that was dropped.
    pub(crate) last_dropped: u16,
    /// The numbers of the columns that were added with a default which older rows do not store.
    pub(crate) filled_columns: Vec<i16>,
    /// Changes with the publication's options, and when the table leaves a published schema.
    pub(crate) publication_version: u32,
    /// Whether the publication sends truncates.
    pub(crate) streams_truncates: bool,
    /// Whether the server and the role's privileges allow a snapshot.
    pub(crate) allows_snapshot: bool,
    /// Whether it may have been altered in the part of the WAL that the slot still holds.
    pub(crate) is_recently_altered: bool,
    /// For each enum type, the OID and the row version of each label.
    pub(crate) labels: Arc<BTreeMap<u32, Vec<(u32, u32)>>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoredRelation {
    pub(crate) oid: u32,
    /// `relfilenode`: the OID until the relation is truncated or rewritten, and 0 if it is partitioned.
    pub(crate) file: u32,
    /// The transactions that last altered it, and that made it a partition.
    pub(crate) altered_by: u32,
    pub(crate) attached_by: u32,
    /// Whether `CREATE TABLE … PARTITION OF` made it a partition, so that it brought no rows.
    pub(crate) was_created_attached: bool,
}

/// Reads the storage of each table, by OID. Call it after reading the columns, so that it covers all of them.
///
/// Files and column versions come from one statement, because a rewrite changes both. `ATTACH PARTITION` updates every
/// column's row in `pg_attribute`, while the row of a system column keeps the creating command.
pub(super) async fn load(
    client: &Client,
    tables: &[OutboxTable],
    source: &Source,
) -> Result<BTreeMap<u32, Arc<Storage>>, ControlError> {
    let query = format!(
        "with schemas as materialized (
            select own.refobjid as publication, other.refobjid as schema, objid
            from pg_depend own join pg_depend other using (classid, objid)
            where own.refclassid = 'pg_publication'::regclass and other.refclassid = 'pg_namespace'::regclass
        ), slot as materialized (select age(catalog_xmin) from pg_replication_slots where slot_name = $4)
        select m.root, c.oid, c.relfilenode, c.xmin::text::oid, coalesce(i.xmin::text, '0')::oid,
            exists (select from pg_attribute a join pg_attribute created using (attrelid)
                where attrelid = c.oid and a.attnum > 0 and created.attnum = -1
                    and a.xmin = created.xmin and a.cmin = created.cmin),
            array(select root.attnum from pg_attribute a join pg_attribute root using (attname)
                where a.attrelid = c.oid and a.atthasmissing and root.attrelid = m.root),
            case when c.oid = m.root then (select hashtext(string_agg(attnum || ':' || xmin, ',' order by attnum))
                from pg_attribute where attrelid = c.oid and attnum > 0) end,
            hashtext(concat_ws(':', p.oid, p.xmin, (select objid || ':' || t.xmin from schemas s, pg_type t
                where s.publication = p.oid and s.schema = c.relnamespace and t.oid = c.reltype))),
            coalesce(p.pubtruncate, false),
            c.oid = m.root and not pg_is_in_recovery() and not {HIDES_ROWS}
                and coalesce(has_any_column_privilege(c.oid, 'SELECT'), false)
                and (select bool_and(has_function_privilege(oid, 'EXECUTE')) from pg_proc
                    where proname = 'pg_logical_emit_message' and proargtypes[2] = 'text'::regtype),
            exists (select from pg_attribute created, slot, (
                    select c.xmin union all select i.xmin union all select p.xmin
                    union all select xmin from pg_attribute where attrelid = c.oid and c.oid = m.root
                    union all select xmin from pg_publication_rel where prrelid = c.oid and prpubid = p.oid
                ) altered (xid)
                where created.attrelid = c.oid and created.attnum = -1 and age(altered.xid) between 0 and slot.age
                    and (not altered.xid = created.xmin or c.relfilenode not in (0, c.oid)))
                or exists (select from pg_enum where age(xmin) between 0 and (table slot)),
            case when c.oid = m.root then (select max(attnum) from pg_attribute where attrelid = c.oid and attisdropped) end,
            array(select xmin::text::oid from pg_attribute where attrelid = c.oid and c.oid = m.root and attnum > 0 order by attnum)
        from unnest($1::oid[], $2::oid[]) m (root, oid) join pg_class c on c.oid = m.oid
        left join pg_inherits i on i.inhrelid = c.oid and c.oid <> m.root left join pg_publication p on p.pubname = $3
        order by c.oid <> m.root, age(i.xmin) >= 0, age(i.xmin) desc, c.oid"
    );
    let members = || tables.iter().flat_map(|table| table.members.iter().map(|member| (table.root().oid, member.oid)));
    let (roots, oids) = (array(members().map(|pair| pair.0)), array(members().map(|pair| pair.1)));
    let (labels, mut loaded) = (labels(client).await?, BTreeMap::<u32, Storage>::new());
    for row in client.query(&query, &[&roots, &oids, &source.publication, &source.slot]).await? {
        let (root, oid) = (row.try_get(0)?, row.try_get(1)?);
        let storage = loaded.entry(root).or_default();
        storage.relations.push(StoredRelation {
            oid,
            file: row.try_get(2)?,
            altered_by: row.try_get(3)?,
            attached_by: row.try_get(4)?,
            was_created_attached: row.try_get(5)?,
        });
        storage.filled_columns.extend(row.try_get::<_, Vec<i16>>(6)?);
        storage.filled_columns.sort_unstable();
        storage.filled_columns.dedup();
        storage.is_recently_altered |= row.try_get::<_, bool>(11)?;
        if oid == root {
            storage.columns_version = row.try_get::<_, Option<i32>>(7)?.unwrap_or(0).cast_unsigned();
            storage.publication_version = row.try_get::<_, i32>(8)?.cast_unsigned();
            (storage.streams_truncates, storage.allows_snapshot) = (row.try_get(9)?, row.try_get(10)?);
            storage.last_dropped = row.try_get::<_, Option<i16>>(12)?.map_or(0, i16::unsigned_abs);
            storage.columns_altered_by = row.try_get(13)?;
            storage.labels = Arc::clone(&labels);
        }
    }
    Ok(loaded.into_iter().map(|(oid, storage)| (oid, Arc::new(storage))).collect())
}

async fn labels(client: &Client) -> Result<Arc<BTreeMap<u32, Vec<(u32, u32)>>>, ControlError> {
    let mut labels = BTreeMap::<u32, Vec<(u32, u32)>>::new();
    for row in client.query("select enumtypid, oid, xmin::text::oid from pg_enum order by oid", &[]).await? {
        labels.entry(row.try_get(0)?).or_default().push((row.try_get(1)?, row.try_get(2)?));
    }
    Ok(Arc::new(labels))
}
