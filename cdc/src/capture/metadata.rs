//! The envelope's fields other than the rows: their schemas, and their names in `add.fields` and `add.headers`.

use super::patterns::invalid;
use super::schema::{Kind, Schema};
use crate::router::OptionError;

/// A field that has the same value in all records of a table, or that comes from the change and its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Metadata {
    Operation,
    /// The time of processing, in the given number of nanoseconds.
    Now(i64),
    Version,
    Connector,
    Prefix,
    /// The time of the commit, in the given number of nanoseconds.
    CommitTime(i64),
    Snapshot,
    Database,
    Sequence,
    Schema,
    Table,
    Xid,
    Lsn,
    Xmin,
    Origin,
    OriginLsn,
    TransactionId,
    TotalOrder,
    TableOrder,
}

pub(super) const MILLISECONDS: i64 = 1_000_000;

/// The envelope's last fields.
pub(super) const ENVELOPE: [(&str, Metadata); 4] = [
    ("op", Metadata::Operation),
    ("ts_ms", Metadata::Now(MILLISECONDS)),
    ("ts_us", Metadata::Now(1000)),
    ("ts_ns", Metadata::Now(1)),
];

/// The fields of `source`, in Debezium's order.
pub(super) const SOURCE: [(&str, Metadata); 16] = [
    ("version", Metadata::Version),
    ("connector", Metadata::Connector),
    ("name", Metadata::Prefix),
    ("ts_ms", Metadata::CommitTime(MILLISECONDS)),
    ("snapshot", Metadata::Snapshot),
    ("db", Metadata::Database),
    ("sequence", Metadata::Sequence),
    ("ts_us", Metadata::CommitTime(1000)),
    ("ts_ns", Metadata::CommitTime(1)),
    ("schema", Metadata::Schema),
    ("table", Metadata::Table),
    ("txId", Metadata::Xid),
    ("lsn", Metadata::Lsn),
    ("xmin", Metadata::Xmin),
    ("origin", Metadata::Origin),
    ("origin_lsn", Metadata::OriginLsn),
];

/// The fields of `transaction`.
pub(super) const TRANSACTION: [(&str, Metadata); 3] = [
    ("id", Metadata::TransactionId),
    ("total_order", Metadata::TotalOrder),
    ("data_collection_order", Metadata::TableOrder),
];

impl Metadata {
    pub(super) fn schema(self) -> Schema {
        match self {
            Self::Operation | Self::Version | Self::Connector | Self::Prefix | Self::Database => {
                Schema::new(Kind::String)
            }
            Self::Schema | Self::Table | Self::TransactionId => Schema::new(Kind::String),
            Self::Sequence | Self::Origin => Schema::new(Kind::String).optional(),
            Self::CommitTime(MILLISECONDS) | Self::TotalOrder | Self::TableOrder => Schema::new(Kind::Int64),
            Self::Now(_) | Self::CommitTime(_) | Self::Xid | Self::Lsn | Self::Xmin | Self::OriginLsn => {
                Schema::new(Kind::Int64).optional()
            }
            Self::Snapshot => Schema::logical(Kind::String, "io.debezium.data.Enum")
                .with_parameter(
                    "allowed",
                    "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental",
                )
                .with_default("false".into())
                .optional(),
        }
    }

    /// Parses `add.fields` or `add.headers`: entries of the form `[struct.]field[:new_name]`. The names lack their prefix.
    pub(super) fn parse_list(option: &str, value: &str) -> Result<Vec<(String, Metadata)>, OptionError> {
        let parse = |entry: &str| {
            let (path, alias) = entry.split_once(':').map_or((entry, None), |(path, alias)| (path, Some(alias)));
            let (fields, name) = match path.split_once('.') {
                None => ([&ENVELOPE[..], &TRANSACTION, &SOURCE].concat(), path),
                Some(("source", name)) => (SOURCE.to_vec(), name),
                Some(("transaction", name)) => (TRANSACTION.to_vec(), name),
                Some(_) => return None,
            };
            let (_, field) = fields.into_iter().find(|(known, _)| *known == name && alias != Some(""))?;
            Some((alias.map_or_else(|| path.replace('.', "_"), str::to_owned), field))
        };
        let expected =
            "op, ts_ms, ts_us, ts_ns, or a field of source or transaction, such as table or source.ts_ms:time";
        let entries = value.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(|entry| parse(entry).ok_or_else(|| invalid(option, entry, expected))).collect()
    }
}
