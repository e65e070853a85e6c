//! A summary of everything that a table's published values depend on, apart from the changes in the WAL.
//!
//! Every commit carries one for each table, so it consists of hashes. Columns, enum labels and partitions may be added
//! without harm. Their counts are therefore stored too, and a comparison hashes only as many of the oldest.
//!
//! Comparing fingerprints detects the changes that the WAL does not carry. An event trigger could report them, but only
//! a superuser can create one. A difference makes the table stale, and a snapshot followed by deletes brings its topic
//! up to date.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use super::json::JsonEncoder;
use super::layout::Layout;
use super::schema::{Kind, Schema};
use super::snapshot::Cause;
use super::value::Value;
use crate::catalog::{CapturedTable, ColumnDetails, StoredRelation, TypeKind};
use crate::postgres::pgoutput::Cell;

const BPCHAR: u32 = 1042;
/// Texts of `bytea`, of an array of it, and of numbers. A column accepts those that fit its type.
static SAMPLES: [Cell; 3] = [
    Cell::Text(Bytes::from_static(br"\x01ff")),
    Cell::Text(Bytes::from_static(br#"{"\\x01ff"}"#)),
    Cell::Text(Bytes::from_static(b"1.00")),
];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Fingerprint {
    /// A hash of the topic's id; 0 until the topic is known to exist.
    pub(super) topic: u32,
    key: u32,
    /// The published columns' names, forms and masks, and the labels of their enums.
    form: u32,
    publication: u32,
    files: u32,
    columns_version: u32,
    last_column: u32,
    labels: u32,
    partition_count: u32,
    partitions: u32,
    /// The forms of the key's values; 0 if an earlier release took the fingerprint.
    key_form: u32,
}

/// Whether a table's records can still be trusted.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) causes: Vec<Cause>,
    /// Whether keys keep their shape, although their values are written in another form.
    pub(crate) is_rekeyed: bool,
    /// The first that does not hold gives a further cause.
    pub(crate) probes: Vec<Probe>,
}

/// A question that only the rows can answer, about the relation with this OID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probe {
    /// An attached partition is empty.
    IsEmpty(u32),
    /// A relation with a new file has a row that is older than the last check. `VACUUM FULL` keeps such rows, while
    /// `TRUNCATE` removes them and `ALTER TABLE` writes them again.
    HasOldRow(u32, Cause),
}

impl Probe {
    /// The cause if it does not hold.
    pub(crate) fn cause(self) -> Cause {
        match self {
            Probe::IsEmpty(_) => Cause::PartitionAttached,
            Probe::HasOldRow(_, cause) => cause,
        }
    }
}

impl Fingerprint {
    /// `layout` is that of the table's current description.
    pub(crate) fn new(table: &CapturedTable, layout: &Layout) -> Fingerprint {
        let limits = Fingerprint {
            last_column: u32::MAX,
            labels: u32::MAX,
            partition_count: u32::MAX,
            ..Fingerprint::default()
        };
        limits.retake(table, layout)
    }

    pub(crate) fn with_topic(self, topic: u32) -> Fingerprint {
        Fingerprint { topic, ..self }
    }

    /// Compares the table with this earlier fingerprint, which reflected every transaction before `horizon`.
    pub(crate) fn compare(&self, table: &CapturedTable, layout: &Layout, horizon: u32) -> Verdict {
        let (now, storage) = (self.retake(table, layout), &table.storage);
        let added: Vec<_> = published(table, layout)
            .filter(|(number, ..)| u32::from(number.unsigned_abs()) > self.last_column)
            .collect();
        let has_new_files = now.files != self.files;
        // A rewrite stores a new column's default in the rows, and the catalog then no longer shows that it had one.
        let is_filled = added.iter().any(|(number, _, column)| {
            let masks_null = column.value(&Cell::Null, false).is_ok_and(|value| value != Value::Null);
            has_new_files || storage.filled_columns.contains(number) || masks_null
        });
        // A new column may have the name of one that was added, written and dropped.
        let is_new = |column: &&ColumnDetails| u32::from(column.number.unsigned_abs()) > self.last_column;
        let new_columns = table.details.columns.iter().filter(is_new).count() as u32;
        let has_gap = !added.is_empty() && self.last_column + new_columns < now.last_column;
        let is_recent = |transaction: u32| transaction.wrapping_sub(horizon).cast_signed() >= 0;
        let is_key_altered = now.key_form != self.key_form || key_versions(table, layout).any(is_recent);
        let (has_new_form, has_lost_partition) = (now.form != self.form || has_gap, now.partitions != self.partitions);
        // Once a partition is gone, the count no longer tells which of them are new.
        let (known, new): (Vec<_>, Vec<_>) = (0..).zip(&storage.relations).partition(|(index, relation)| {
            if has_lost_partition {
                *index == 0 || !is_recent(relation.attached_by)
            } else {
                *index <= now.partition_count
            }
        });
        let [known, new] = [known, new].map(|relations| relations.into_iter().map(|(_, relation)| relation));
        let has_new_file = |relation: &&StoredRelation| relation.file != 0 && relation.file != relation.oid;
        // A table that the publication lists by name cannot become unlogged, and its truncates are in the stream.
        let is_guarded = !table.is_partitioned && table.publication_entry != 0 && storage.streams_truncates;
        let rewrite = if is_guarded && !is_key_altered {
            Cause::Columns
        } else if now.columns_version != self.columns_version {
            Cause::Retyped
        } else {
            Cause::Rewritten
        };
        let may_be_rewritten = has_new_files && !(is_guarded && now.columns_version == self.columns_version);
        let rewritten = known.filter(|it| may_be_rewritten && has_new_file(it) && is_recent(it.altered_by));
        let mut probes = Vec::from_iter(rewritten.map(|relation| Probe::HasOldRow(relation.oid, rewrite)));
        let causes = [
            (now.publication != self.publication, Cause::Publication),
            (may_be_rewritten && probes.is_empty() && !has_lost_partition, rewrite),
            (has_lost_partition, Cause::PartitionRemoved),
            (is_filled, Cause::Default),
            (has_new_form, Cause::Columns),
            (now.key != self.key || has_new_form && is_key_altered, Cause::Key),
        ];
        probes.extend(new.clone().filter(has_new_file).map(|relation| Probe::HasOldRow(relation.oid, rewrite)));
        if !new.clone().all(|relation| relation.was_created_attached) {
            probes.extend(new.filter(|relation| relation.file != 0).map(|relation| Probe::IsEmpty(relation.oid)));
        }
        let is_rekeyed = now.key == self.key
            && now.key_form != self.key_form
            && (self.key_form != 0 || has_new_form && key_versions(table, layout).any(is_recent));
        Verdict {
            causes: causes.into_iter().filter_map(|(applies, cause)| applies.then_some(cause)).collect(),
            is_rekeyed,
            probes,
        }
    }

    /// A new field goes last, where earlier releases ignore it.
    fn stored_fields(&mut self) -> [&mut u32; 11] {
        let Fingerprint { topic, key, form, publication, files, columns_version, last_column, labels, .. } = self;
        let (count, partitions, key_form) = (&mut self.partition_count, &mut self.partitions, &mut self.key_form);
        [topic, key, form, publication, files, columns_version, last_column, labels, count, partitions, key_form]
    }

    /// The current fingerprint of as many columns, labels and partitions as this one has.
    fn retake(&self, table: &CapturedTable, layout: &Layout) -> Fingerprint {
        let storage = &table.storage;
        let (mut form, mut labels) = (layout.options.transforms_signature(&table.name), Vec::<(u32, u32)>::new());
        for (number, type_id, column) in
            published(table, layout).filter(|(number, ..)| u32::from(number.unsigned_abs()) <= self.last_column)
        {
            form += &format!("\0{number}\0{}\0{}", column.name, column_form(layout, column));
            labels.extend(storage.labels.get(&innermost_type(table, type_id)).into_iter().flatten());
        }
        labels.sort_unstable();
        labels.dedup();
        labels.truncate(self.labels as usize);
        let relations =
            &storage.relations[..storage.relations.len().min((self.partition_count as usize).saturating_add(1))];
        let partitions = relations.get(1..).unwrap_or_default();
        let last_column = table.details.columns.last().map_or(0, |column| column.number.unsigned_abs().into());
        let last_column = last_column.max(storage.last_dropped.into());
        let key_form = layout.key.iter().map(|index| {
            let column = &layout.relation.relation.columns[*index];
            let padding = if column.type_id == BPCHAR { column.type_modifier } else { 0 };
            format!("{}{padding}", column_form(layout, &layout.columns[*index]))
        });
        Fingerprint {
            key_form: hash(String::from_iter(key_form).as_bytes()),
            topic: self.topic,
            key: hash(&layout.key_signature()),
            form: hash(form.as_bytes()).wrapping_add(sum(labels.iter().copied())),
            publication: storage.publication_version,
            files: sum(relations.iter().map(|relation| (relation.oid, relation.file))),
            columns_version: storage.columns_version,
            last_column,
            labels: labels.len() as u32,
            partition_count: partitions.len() as u32,
            partitions: sum(partitions.iter().map(|partition| (partition.oid, partition.attached_by))),
        }
    }
}

/// The number, the declared type and the mapping of each column that records contain.
fn published<'a>(
    table: &'a CapturedTable,
    layout: &'a Layout,
) -> impl Iterator<Item = (i16, u32, &'a super::column::Column)> {
    let columns =
        layout.columns.iter().enumerate().filter(|(index, column)| column.is_published || layout.key.contains(index));
    columns.filter_map(|(_, column)| {
        table.details.column(&column.name).map(|details| (details.number, details.type_id, column))
    })
}

/// The transactions that last altered the key's columns and their enum labels.
fn key_versions(table: &CapturedTable, layout: &Layout) -> impl Iterator<Item = u32> {
    layout.key.iter().filter_map(|index| table.details.column(&layout.columns[*index].name)).flat_map(|column| {
        let own = table.storage.columns_altered_by.get(usize::from(column.number.unsigned_abs()).wrapping_sub(1));
        let labels = table.storage.labels.get(&innermost_type(table, column.type_id)).into_iter().flatten();
        labels.map(|(_, version)| version).chain(own).copied()
    })
}

/// Masks, their salts and some modes show only in values.
fn column_form(layout: &Layout, column: &super::column::Column) -> String {
    let (encoder, mut written) =
        (JsonEncoder::new(&column.schema, false, layout.options.types.decimal_format), Vec::new());
    for sample in &SAMPLES {
        column.value(sample, false).iter().for_each(|value| encoder.encode(value, &mut written));
    }
    format!("{}\0{}", value_form(&column.schema), String::from_utf8_lossy(&written))
}

/// The part of a schema that decides how a value is written. A wider `varchar` or `numeric` has the same.
fn value_form(schema: &Schema) -> String {
    let kind = match &schema.kind {
        Kind::Array(element) | Kind::Map(element) => format!("[{}]", value_form(element)),
        Kind::Struct(_) => "struct".to_owned(),
        Kind::Boolean => "boolean".to_owned(),
        Kind::Int16 | Kind::Int32 | Kind::Int64 => "integer".to_owned(),
        Kind::Float32 | Kind::Float64 => "float".to_owned(),
        Kind::String => "string".to_owned(),
        Kind::Bytes => "bytes".to_owned(),
    };
    let parameters = ["scale", "truncateLength"].map(|name| schema.parameter(name).unwrap_or_default());
    [kind.as_str(), schema.name.as_deref().unwrap_or_default(), &parameters.join(" ")].join(" ")
}

/// The type inside any domains and arrays.
fn innermost_type(table: &CapturedTable, mut id: u32) -> u32 {
    while let Some(TypeKind::Domain { base: inner, .. } | TypeKind::Array { element: inner, .. }) =
        table.details.types.get(id).map(|known| &known.kind)
    {
        id = *inner;
    }
    id
}

/// The hash that the stored state uses.
pub(crate) fn hash(bytes: &[u8]) -> u32 {
    let hash = Md5::digest(bytes);
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}

/// A hash that does not depend on the order, and is 0 for no pairs.
fn sum(pairs: impl Iterator<Item = (u32, u32)>) -> u32 {
    pairs.map(|(one, other)| hash(&(u64::from(one) << 32 | u64::from(other)).to_be_bytes())).fold(0, u32::wrapping_add)
}

/// The fields as little-endian numbers in base64, without trailing zeroes.
impl From<Fingerprint> for String {
    fn from(mut fingerprint: Fingerprint) -> String {
        let bytes = fingerprint.stored_fields().map(|field| field.to_le_bytes()).concat();
        STANDARD_NO_PAD.encode(&bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)])
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Fingerprint, Self::Error> {
        let bytes = STANDARD_NO_PAD.decode(text)?;
        let mut fingerprint = Fingerprint::default();
        for (field, bytes) in fingerprint.stored_fields().into_iter().zip(bytes.chunks(4)) {
            *field = u32::from_le_bytes(std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0)));
        }
        Ok(fingerprint)
    }
}
