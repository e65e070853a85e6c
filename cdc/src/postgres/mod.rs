//! PostgreSQL's side of the connector: connection settings, TLS, the SQL client and the replication protocol.
//!
//! Nothing here knows about outbox tables, the connector's configuration or Kafka.

pub(crate) mod charset;
mod control;
mod leadership;
mod lsn;
pub(crate) mod pace;
pub mod pgoutput;
pub(crate) mod profile;
pub(crate) mod quoting;
mod refusal;
mod replica_sets;
pub(crate) mod server;
mod sql;
mod tls;
mod transport;
mod url;
pub(crate) mod walsender;

pub(crate) use charset::Charset;
pub use control::ControlError;
pub(crate) use control::{Control, EXCEEDS_OWNER, SlotControl, ask};
pub(crate) use leadership::Leadership;
pub use lsn::{Lsn, ParseLsnError};
pub use quoting::{TableName, TableNameError};
pub(crate) use replica_sets::{CREATE as CREATE_REPLICA_SET_TABLE, REPLICA_SET_TABLE};
pub use replica_sets::{ReplicaSetRow, ReplicaSetTable, ReplicaSetTableError, ServerHistory};
pub(crate) use server::{ServerIdentity, SlotPosition};
pub(crate) use sql::{Client, NO_TRANSACTION_TIMEOUT};
pub(crate) use url::Target;
pub use url::{PostgresUrl, PostgresUrlError, log_url_warnings};
