//! The names that pillion-outbox imports from sqlx, so that its optional API can be listed without building sqlx.

pub struct AssertSqlSafe;
pub struct Error(Box<dyn std::error::Error + Send + Sync>);
pub struct PgConnection;
pub struct Postgres;
pub struct Transaction<'c, DB>(&'c DB);

pub trait Row {}

pub mod postgres {
    pub struct PgArguments;
    pub struct PgRow;
}

pub mod query {
    pub struct Query<'q, DB, A>(&'q DB, A);
}

pub mod types {
    pub struct Json;
}
