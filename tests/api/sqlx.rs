//! The names that pillion-outbox imports from sqlx, so that its optional API can be listed without building sqlx.

pub struct AssertSqlSafe;
pub struct Error(Box<dyn std::error::Error + Send + Sync>);
pub struct Postgres;
pub struct Transaction<'c, DB>(&'c DB);

pub mod types {
    pub struct Json;
}
