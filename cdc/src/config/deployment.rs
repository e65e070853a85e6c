//! A connector's place among the other connectors of its configuration.

use crate::postgres::TableName;

/// The facts about a connector that only the whole configuration shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deployment {
    /// The name of its section, which its spans show.
    pub connector_name: Option<String>,
    /// Whether `slot.name` is set, so that the slot does not follow the section's name.
    pub has_named_slot: bool,
    /// The slots and tables of all connectors, including its own. Without them, a renamed connector is not detected.
    pub configured: Vec<(String, Vec<TableName>)>,
    /// The outbox tables, if an outbox and a table connector both read the publication. A new one must then serve both.
    pub shared_outboxes: Option<Vec<TableName>>,
}
