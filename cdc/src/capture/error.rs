//! The reasons why a table or one of its changes cannot be published. No message contains a column's value.

use thiserror::Error;

use super::avro::{MismatchError, NameError};
use super::mapping::ValueError;
use super::transforms::MaskError;
use crate::postgres::TableName;
use crate::router::SIZE_LIMITS;

/// A table that does not fit the options. Columns are named `schema.table.column`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum LayoutError {
    #[error(
        "the changes of {table} lack the key column {column}. Publish that column, or select columns that the changes have with message.key.columns. If another column of that name has replaced it, reword the entry, for example by putting the name in parentheses"
    )]
    MissingKey { table: TableName, column: String },
    #[error(
        "{option} matches {column}, which is part of the record key, and keys are not masked. Remove the column from the mask, or choose another key with message.key.columns"
    )]
    MaskedKey { option: String, column: String },
    #[error(
        "`{pattern}` in {option} matches no column of a captured table. Entries have the form {form}, and name a partition's columns by its partitioned table. If the column was dropped, keep its name until its changes are published, joined with another as in schema.table.(kept|dropped)"
    )]
    UnusedPattern { option: String, pattern: String, form: &'static str },
    #[error(
        "{column} is neither masked nor excluded, but `{entry}` hid it while its table was a partition. Add the column to that option, or add the table to table.exclude.list"
    )]
    DetachedSecret { column: String, entry: String },
    #[error(
        "{column} is neither masked nor excluded, but may be the same column as {former}, which is. Match both names with one entry of the mask or of column.exclude.list, in the form schema.table.(old|new). To publish the column, remove or reword the entry for {former}"
    )]
    RenamedSecret { column: String, former: String },
    #[error(
        "the records of {table} would have two fields named {field:?}. Exclude or rename a column, or change field.name.adjustment.mode or add.fields"
    )]
    DuplicateField { table: TableName, field: String },
    #[error("{0} and {1} would share the topic {2}. Rename one, or capture it with another connector and topic.prefix")]
    SharedTopic(TableName, TableName, String),
    #[error("the records of {0} cannot be written as Avro: {1}")]
    AvroName(TableName, NameError),
    #[error(
        "the transforms route {0} to {1:?}, but a topic's name has 1 to 249 characters from a-z A-Z 0-9 . _ -. Correct the replacement"
    )]
    IllegalTopic(TableName, String),
    #[error("the records of {0} cannot be masked: {1}")]
    Mask(TableName, MaskError),
    #[error(
        "MaskField or ReplaceField names {0}, but would leave it visible, because the table's records are not flattened. Apply ExtractNewRecordState to the table first, or use column.mask.with.N.chars or column.exclude.list"
    )]
    NestedField(String),
    #[error(
        "the transforms mask, remove or rename after or op in the envelope of {0}, which pillion needs to verify a topic. Keep both, or apply ExtractNewRecordState to the table first"
    )]
    EnvelopeField(TableName),
}

/// A change that cannot become records; `on.error` decides what happens to it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error(transparent)]
    Avro(#[from] MismatchError),
    #[error("a value of {bytes} bytes in column {column:?} makes the change larger than max.row.bytes. {SIZE_LIMITS}")]
    TooLarge { column: String, bytes: usize },
    #[error(
        "with column {column:?}, the encoded record is larger than {limit} bytes. {SIZE_LIMITS}. Otherwise truncate or exclude the column"
    )]
    RecordTooLarge { column: String, limit: usize },
    #[error("column {0:?} is not valid text in the database's encoding; correct the row, or exclude the column")]
    NotText(String),
    #[error("the change has no value for the required column {0:?}; set REPLICA IDENTITY FULL on the table")]
    MissingValue(String),
    #[error(
        "the key column {0:?} was not part of the table's replica identity, so the row's earlier key is unknown; set REPLICA IDENTITY FULL on the table"
    )]
    KeyNotInIdentity(String),
    #[error(
        "the change lacks the key column {0}, and the key that its table had at the time is unknown. If a column of message.key.columns was renamed, match both names there. Otherwise run with on.error=dead-letter until these changes have passed, then run `pillion cdc snapshot TABLE`, and apply the dead-lettered deletes by hand"
    )]
    UnknownKey(String),
    #[error("the row has {found} columns, but its table has {expected}")]
    ColumnCount { expected: usize, found: usize },
}
