//! Reads the values that a replay would write, so that a person can check them first.

use serde::Serialize;

use super::{DeadLetter, RowWriter, Target, WriteBackError};
use crate::config::ConnectorConfig;
use crate::postgres::profile::REPLAY;
use crate::postgres::quoting::{identifier, literal};

/// SQL for the version of the row `stored`. It must run with the settings of [`REPLAY`], which fix the text of each type.
pub(super) const STORED_VERSION: &str = "encode(sha256(convert_to(row(stored.*)::text, getdatabaseencoding())), 'hex')";
/// The version of the values while they come from the letter, which never changes.
pub(super) const WITHOUT_ROW: &str = "letter";
/// The most characters of all columns together.
const ROW_CHARACTERS_MAX: usize = 128 << 10;

/// The values that a replay without corrections would write.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplayValues {
    /// Whether they come from the row in the outbox.
    pub is_stored: bool,
    /// A text that changes whenever a value does.
    pub version: String,
    /// The columns of a row, or the parts of a record.
    pub columns: Vec<ColumnValue>,
}

/// One of the [`ReplayValues`].
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ColumnValue {
    /// The column's name.
    pub name: String,
    /// The text, or its beginning if it is shorter than `bytes`; `None` if the value is null or not text.
    pub text: Option<String>,
    /// The length of the whole value; `None` if it is null.
    pub bytes: Option<usize>,
    /// Whether the whole value is stored nowhere, so that a replay needs a correction for it.
    pub is_lost: bool,
}

impl ColumnValue {
    /// The most characters of one value.
    const CHARACTERS_MAX: usize = 16 << 10;

    pub(in crate::admin) fn new(name: &str, value: Option<&[u8]>, is_lost: bool) -> Self {
        let text = value.and_then(|bytes| str::from_utf8(bytes).ok());
        Self {
            name: name.to_owned(),
            text: text.map(|text| text.chars().take(Self::CHARACTERS_MAX).collect()),
            bytes: value.map(<[u8]>::len),
            is_lost,
        }
    }
}

impl ReplayValues {
    /// Reads the values for a connector's letter: those of its outbox row if that still exists, or else its own.
    ///
    /// # Errors
    /// If the connector cannot replay the letter, or its table cannot be read.
    pub async fn of_row(config: &ConnectorConfig, letter: &DeadLetter) -> Result<Self, WriteBackError> {
        if let Some(message) = &letter.message {
            let content = ColumnValue::new("content", Some(message.content.as_bytes()), !letter.truncated.is_empty());
            return Ok(Self::without_row(vec![content]));
        }
        let writer = RowWriter::connect(config, letter).await?;
        let target = writer.target().await?;
        if let Some(stored) = Self::stored(&writer, &target).await? {
            return Ok(stored);
        }
        let columns = target.row.iter().map(|(name, value)| {
            ColumnValue::new(name, value.as_str().map(str::as_bytes), letter.truncated.contains(name))
        });
        Ok(Self::without_row(columns.collect()))
    }

    pub(in crate::admin) fn without_row(columns: Vec<ColumnValue>) -> Self {
        Self { is_stored: false, version: WITHOUT_ROW.to_owned(), columns }
    }

    /// `None` unless exactly one row has the letter's id, which is also the condition under which a replay uses it.
    async fn stored(writer: &RowWriter<'_>, target: &Target) -> Result<Option<Self>, WriteBackError> {
        let id_column = &writer.config.router.event_id;
        let Some(id) = target.row.get(id_column).and_then(|id| id.as_str()) else { return Ok(None) };
        let mut names = Vec::from_iter(target.types.keys());
        names.sort_unstable();
        let characters_max = ColumnValue::CHARACTERS_MAX.min(ROW_CHARACTERS_MAX / names.len().max(1));
        let array = |element: &dyn Fn(&str) -> String| {
            let elements = names.iter().map(|name| element(&format!("stored.{}::text", identifier(name))));
            format!("array[{}]", Vec::from_iter(elements).join(", "))
        };
        let texts = array(&|text| format!("left({text}, {characters_max})"));
        let lengths = array(&|text| format!("octet_length(convert_to({text}, 'UTF8'))"));
        let query = format!(
            "select {STORED_VERSION}, {texts}, {lengths} from {} as stored where stored.{} = {} limit 2",
            target.table,
            identifier(id_column),
            literal(id)
        );
        let client = writer.control.client();
        client.batch_execute(&format!("begin read only; {REPLAY}")).await?;
        let rows = client.query(&query, &[]).await?;
        client.batch_execute("commit").await?;
        let [row] = rows.as_slice() else { return Ok(None) };
        let texts: Vec<Option<String>> = row.try_get(1)?;
        let lengths: Vec<Option<i32>> = row.try_get(2)?;
        let columns = names.into_iter().zip(texts).zip(lengths).map(|((name, text), length)| ColumnValue {
            name: name.clone(),
            text,
            bytes: length.and_then(|length| length.try_into().ok()),
            is_lost: false,
        });
        Ok(Some(Self { is_stored: true, version: row.try_get(0)?, columns: columns.collect() }))
    }
}
