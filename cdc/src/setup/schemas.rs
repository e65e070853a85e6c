//! The names of the schemas that belong to pillion.

/// The schema whose tables pillion creates and owns. A table outside it belongs to the service's migrations.
pub const MANAGED_SCHEMA: &str = "pillion";

/// The schema that takes the place of [`MANAGED_SCHEMA`] for a service that shares its database with others.
pub fn service_schema(service: &str) -> String {
    format!("{MANAGED_SCHEMA}_{service}")
}

/// Whether [`service_schema`] can return this name. Such a name needs no quotes in SQL.
pub fn is_service_schema(schema: &str) -> bool {
    let is_plain = schema.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    is_plain && schema.starts_with(&service_schema(""))
}

/// Whether pillion creates and owns the schema's tables.
pub fn is_managed_schema(schema: &str) -> bool {
    schema == MANAGED_SCHEMA || is_service_schema(schema)
}
