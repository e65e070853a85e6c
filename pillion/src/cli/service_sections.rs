//! The sections that `pillion init` and `pillion add service` write into a project's file.

use pillion_cdc::setup::schemas::{MANAGED_SCHEMA, service_schema};

/// The variable of a project's only database.
pub(super) const SHARED_VARIABLE: &str = "DATABASE_URL";

/// A service, and the place of its tables.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Service {
    pub(super) name: String,
    /// The value of `postgres.url`.
    pub(super) url: String,
    pub(super) schema: String,
}

impl Service {
    /// A service with a database of its own, whose URL is in `variable`.
    pub(super) fn alone(name: &str, variable: &str) -> Self {
        Self { name: name.to_owned(), url: reference(variable), schema: MANAGED_SCHEMA.to_owned() }
    }

    /// A service with a schema of its own in the database at `url`.
    pub(super) fn sharing(name: &str, url: &str) -> Self {
        Self { name: name.to_owned(), url: url.to_owned(), schema: service_schema(name) }
    }

    pub(super) fn connector(&self) -> String {
        let (Self { name, schema, .. }, url) = (self, self.quoted_url());
        format!(
            r#"
[connector.{name}]
postgres.url = {url}
table.include.list = "{schema}.outbox"
schedule.table = "{schema}.scheduled_events"
"#
        )
    }

    pub(super) fn subscription(&self) -> String {
        let (Self { name, schema, .. }, url) = (self, self.quoted_url());
        format!(
            r#"
[subscription.{name}]
postgres.url = {url}
table = "{schema}.received_events"
topics.pattern = 'outbox\.event\..*'
"#
        )
    }

    fn quoted_url(&self) -> toml::Value {
        toml::Value::from(self.url.as_str())
    }
}

/// The variable of a service's own database.
pub(super) fn own_variable(name: &str) -> String {
    format!("{}_DATABASE_URL", name.to_uppercase())
}

/// The text with which a setting refers to a variable.
pub(super) fn reference(variable: &str) -> String {
    format!("${{env:{variable}}}")
}

/// The name also becomes part of a variable's name, and of a slot's.
pub(super) fn section_name(service: &str) -> Result<String, &'static str> {
    let name = service.to_ascii_lowercase().replace('-', "_");
    let is_valid = name.len() <= 40
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    match name.split('_').next() {
        Some("pillion") => Err("PILLION_* variables are pillion's own settings; choose another name"),
        _ if is_valid => Ok(name),
        _ => Err("expected up to 40 letters, digits, _ and -, starting with a letter"),
    }
}
