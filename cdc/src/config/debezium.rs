//! The options with which an outbox connector replaces Debezium: converters, and the facts of a connector's file.

use pillion_settings::{Kind, Parser, Setting, Table, exact_boolean, field};

use super::{ConfigError, ConnectorConfig};
use crate::capture::CaptureOptions;
use crate::router::{Converter, RecordFormat, Router, RouterOptions, TopicRouteError};

/// The contents of a Debezium file that are not settings of pillion's. With such a file, the service owns the outbox.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DebeziumOutbox {
    /// The connector's `name`.
    pub name: Option<String>,
    /// `topic.prefix`.
    pub topic_prefix: Option<String>,
    /// `publication.autocreate.mode`.
    pub autocreate: Autocreate,
    /// Type modes and column lists. Those that the router does not apply must not affect a column that it reads.
    pub column_options: Vec<(&'static str, String)>,
}

/// The publication that the connector may create.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Autocreate {
    /// For all tables, or as `Filtered` if the role is not a superuser.
    #[default]
    AllTables,
    /// For the outbox tables.
    Filtered,
    /// An empty one.
    NoTables,
    /// None.
    Disabled,
}

impl Autocreate {
    pub(crate) fn adds_tables(self) -> bool {
        matches!(self, Self::AllTables | Self::Filtered)
    }
}

/// The forms of an outbox's keys and values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converters {
    pub(crate) key: Converter,
    pub(crate) value: Converter,
}

impl Default for Converters {
    fn default() -> Self {
        CONVERTERS.with_defaults(Self { key: Converter::default(), value: Converter::default() })
    }
}

type Row = Setting<Converters, ConfigError>;

#[rustfmt::skip]
pub(super) static CONVERTERS: Table<Converters, ConfigError> = Table::new(|| vec![
    Row::new("key.converter", converter(), "plain", field!(key.is_json),
        "the form of an outbox's keys, unless a Debezium file names it; a change moves keys to other partitions"),
    Row::new("key.converter.schemas.enable", exact_boolean(), "true", field!(key.enables_schemas),
        "whether key.converter=json wraps each key in its schema"),
    Row::new("value.converter", converter(), "plain", field!(value.is_json),
        "the form of an outbox's values, unless a Debezium file names it"),
    Row::new("value.converter.schemas.enable", exact_boolean(), "true", field!(value.enables_schemas),
        "whether value.converter=json wraps each value in its schema"),
]);

fn converter() -> Parser<bool> {
    let expected = "plain, json, or the class of Kafka Connect's StringConverter, ByteArrayConverter or JsonConverter";
    Parser::new(Kind::Text, expected, |name| {
        match name.rsplit('.').next()?.to_lowercase().trim_end_matches("converter") {
            "plain" | "string" | "bytearray" => Some(false),
            "json" => Some(true),
            _ => None,
        }
    })
}

impl ConnectorConfig {
    pub(crate) fn new_router(&self) -> Result<Router, TopicRouteError> {
        let mut router = Router::new(self.router.clone())?.with_row_bytes_max(self.row_bytes_max);
        let (options, defaults) = (&self.router, RouterOptions::default());
        let prefix = self.debezium.as_ref().and_then(|file| file.topic_prefix.as_deref());
        router.format = RecordFormat {
            key: self.converters.key,
            value: self.converters.value,
            types: self.combined_column_options().types.for_router(),
            schema_prefix: prefix.unwrap_or("pillion").to_owned(),
            is_key_optional: options.event_key == defaults.event_key && !self.is_given("table.field.event.key"),
            is_type_optional: options.event_type == defaults.event_type && !self.is_given("table.field.event.type"),
        };
        Ok(router)
    }

    pub(crate) fn writes_schemas(&self) -> bool {
        self.converters.key.has_schema() || self.converters.value.has_schema()
    }

    /// `Some` if the service's migrations create the outbox. `pillion dev` sets its database up by itself.
    pub(crate) fn autocreate(&self) -> Option<Autocreate> {
        if self.tolerates_missing_columns { None } else { Some(self.debezium.as_ref()?.autocreate) }
    }

    /// Whether this start continues from a slot that another program has read.
    pub(crate) fn takes_slot_over(&self) -> bool {
        self.adopt_slot || self.recovery.defers_adoption || self.slot_start_lsn.is_some()
    }

    /// Each of [`DebeziumOutbox::column_options`], applied alone to the defaults.
    pub(crate) fn column_options(&self) -> impl Iterator<Item = (&'static str, CaptureOptions)> {
        self.debezium.iter().flat_map(|file| &file.column_options).filter_map(|(key, value)| {
            let mut options = CaptureOptions::default();
            options.set(key, value)?.ok()?;
            Some((*key, options))
        })
    }

    /// All of [`DebeziumOutbox::column_options`] together.
    pub(crate) fn combined_column_options(&self) -> CaptureOptions {
        let mut options = CaptureOptions::default();
        for (key, value) in self.debezium.iter().flat_map(|file| &file.column_options) {
            // The values were checked when the file was read.
            let _ = options.set(key, value);
        }
        options
    }

    pub(crate) fn is_given(&self, key: &str) -> bool {
        self.given.0.contains(key)
    }

    /// The converters that neither the connector's Debezium file nor a setting names, as a sentence.
    pub(crate) fn unknown_converters(&self) -> Option<String> {
        self.debezium.as_ref()?;
        let keys = Vec::from_iter(["key.converter", "value.converter"].into_iter().filter(|key| !self.is_given(key)));
        let effect = "Pillion writes plain text, but Debezium's usual default is JSON with schemas";
        (!keys.is_empty()).then(|| format!("not set: {}. {effect} (docs/debezium.md#converters)", keys.join(", ")))
    }
}
