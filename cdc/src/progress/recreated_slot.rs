//! The gap of an at-least-once connector whose slot `auto.init` has recreated.
//!
//! Such a connector has no progress record, so the gap follows the slot's creation note in the publication's comment. If
//! the role does not own the publication, the gap lasts only as long as the process.

use super::gap::Gap;
use super::headers::ProgressHeaders;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, ControlError};

const SEPARATOR: &str = "; accepted-gap v1 ";
const COMMENTS: &str =
    "select pubname::text, comment from pg_publication, obj_description(oid, 'pg_publication') comment";

/// Loads the stored gap. Returns whether a comment starts with `note` although the slot is gone.
pub(crate) async fn load(
    client: &Client,
    headers: &ProgressHeaders,
    slot: &str,
    note: &str,
) -> Result<bool, ControlError> {
    let rows = client.query(&format!("{COMMENTS} where starts_with(comment, $1)"), &[&note]).await?;
    let mut comments = rows.iter().filter_map(|row| row.try_get::<_, &str>(1).ok());
    headers.resume_from_database(comments.find_map(|it| serde_json::from_str(it.split_once(SEPARATOR)?.1).ok()));
    let Some(row) = rows.first() else { return Ok(false) };
    // Before PostgreSQL 17, a concurrent first start writes the note while only its temporary slot exists.
    let query = "select from pg_replication_slots where slot_name in ($1::text, 'pillion_spare_' || md5($1::text))
        or temporary and $2::text || confirmed_flush_lsn = $3";
    Ok(client.query(query, &[&slot, &note, &row.try_get::<_, &str>(1)?]).await?.is_empty())
}

/// Stores `gap` in the comments that contain `text`, which is the creation note or a gap's id.
pub(crate) async fn store(client: &Client, text: &str, gap: Option<Gap>) -> Result<(), ControlError> {
    let suffix = gap.map(|gap| format!("{SEPARATOR}{}", serde_json::json!(gap))).unwrap_or_default();
    let query = format!("{COMMENTS} where strpos(comment, $1) > 0 and pg_has_role(pubowner, 'USAGE')");
    for row in client.query(&query, &[&text]).await? {
        let (name, old): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
        let new = format!("{}{suffix}", old.split_once(SEPARATOR).map_or(old, |(note, _)| note));
        client.batch_execute(&format!("COMMENT ON PUBLICATION {} IS {}", identifier(name), literal(&new))).await?;
    }
    Ok(())
}
