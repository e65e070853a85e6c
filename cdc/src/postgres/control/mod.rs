//! An ordinary connection to the database, for everything but the stream: setting up, checking, asking for positions.

mod selection;
mod slots;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use pillion_trace_context::causes;
use thiserror::Error;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{AsyncMessage, NoTls, SimpleQueryMessage, SimpleQueryRow};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

use super::lsn::Lsn;
use super::sql::Client;
use super::transport::{self, ClearPasswordRefused, PasswordGuard, PlainSocket};
use super::url::{PostgresUrl, ServerState};
use super::{refusal, tls};
pub(crate) use slots::SlotControl;

/// The search path of a login that must not call a function of the database's owner in place of a built-in one.
pub(super) const CATALOG_PATH: &str = "pg_catalog,pg_temp";
/// Whether the session's login has rights on the server, or in other databases, that the role `owner` lacks.
pub(crate) const EXCEEDS_OWNER: &str = "(NOT pg_has_role(owner, current_user, 'MEMBER') AND EXISTS (
    SELECT FROM pg_roles me WHERE rolname = current_user AND (rolsuper OR rolreplication OR rolcreaterole
        OR pg_has_role(me.oid, to_regrole('rds_replication'), 'MEMBER')
        OR EXISTS (SELECT FROM pg_database, aclexplode(datacl) WHERE datname <> current_database() AND grantee = me.oid))))";
/// A server older than this lacks pgoutput's `messages` option.
const SERVER_VERSION_MIN: i32 = 140_000;
/// Ends the reason of the refusal for a missing database.
const MISSING_DATABASE: &str = "; check the database name, or create the database";

/// A connection and the task that drives it. Dropping it closes the connection.
pub(crate) struct Control {
    client: Client,
    url: PostgresUrl,
    task: AbortOnDropHandle<()>,
    has_unreplicated_commit: Arc<AtomicBool>,
    is_writable: bool,
    /// Whether the server was a standby when this connection was opened.
    was_standby: bool,
    /// Whether the login has rights that the database's owner lacks.
    exceeds_owner: bool,
}

/// The database cannot be asked.
#[derive(Debug, Error)]
pub enum ControlError {
    /// It cannot be reached, or not for the moment.
    #[error("cannot connect to {url}")]
    Unreachable {
        /// The address, without a password.
        url: String,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// It does not let us in.
    #[error("{url} rejected the connection: {reason}")]
    Refused {
        /// The address, without a password.
        url: String,
        /// The server's words, and what to do.
        reason: String,
    },
    /// The connection cannot be encrypted as asked for.
    #[error("{url}: {reason}")]
    Tls {
        /// The address, without a password.
        url: String,
        /// Why, and what to do.
        reason: String,
    },
    /// It is too old.
    #[error("{url} is PostgreSQL {version}; version 14 or later is required")]
    Version {
        /// The address, without a password.
        url: String,
        /// What it says it is.
        version: String,
    },
    /// A question failed.
    #[error("a query failed")]
    Query(#[from] tokio_postgres::Error),
    /// An answer that cannot be understood.
    #[error("the server returned `{0}` instead of a WAL position")]
    Answer(String),
}

impl ControlError {
    /// The SQLSTATE with which the server rejected a statement.
    pub(crate) fn sql_state(&self) -> Option<&SqlState> {
        self.rejection().map(DbError::code)
    }

    /// The error's text without a statement's DETAIL, which can quote a whole row.
    pub(crate) fn safe_message(&self) -> String {
        self.rejection().map_or_else(|| causes::text(self), |response| response.message().to_owned())
    }

    pub(crate) fn rejection(&self) -> Option<&DbError> {
        if let ControlError::Query(error) = self { error.as_db_error() } else { None }
    }

    /// Whether the role lacks a privilege for the statement, or for the database.
    pub(crate) fn is_denied(&self) -> bool {
        let response = self.rejection().or(self.connection_response());
        response.is_some_and(|response| *response.code() == SqlState::INSUFFICIENT_PRIVILEGE)
    }

    /// The server's response to a connection that it has not accepted for now.
    pub(crate) fn connection_response(&self) -> Option<&DbError> {
        let ControlError::Unreachable { source, .. } = self else { return None };
        source.downcast_ref::<tokio_postgres::Error>()?.as_db_error()
    }

    pub(crate) fn is_missing_database(&self) -> bool {
        matches!(self, ControlError::Refused { reason, .. } if reason.ends_with(MISSING_DATABASE))
    }

    /// Whether another try may help.
    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            ControlError::Refused { .. } | ControlError::Tls { .. } | ControlError::Version { .. } => false,
            // A statement the server understood and refused; a connection that ended with it is another matter.
            ControlError::Query(_) => self.sql_state().is_none_or(is_passing),
            ControlError::Unreachable { .. } | ControlError::Answer(_) => true,
        }
    }
}

impl Control {
    /// Connects to the first host and address of `url` that matches its `target_session_attrs`. Each attempt is limited by
    /// `connect_timeout`.
    ///
    /// Boxed: an `async fn` is compiled anew in every crate that awaits it, here with all of the driver's handshake.
    pub(crate) fn connect(url: &PostgresUrl) -> BoxFuture<'_, Result<Control, ControlError>> {
        Box::pin(selection::connect(url))
    }

    /// Connects to one address. A login with more rights than the database's owner gets a fixed search path.
    ///
    /// Any other login keeps its own, on which the service's triggers may rely. The path is a startup option, because a
    /// pooler would pass the effect of `SET` on to its other clients.
    async fn open(url: &PostgresUrl) -> Result<(Control, ServerState), ControlError> {
        let opened = Self::log_in(url).await?;
        let option = format!("-c search_path={CATALOG_PATH}");
        if !opened.0.exceeds_owner || url.options().ends_with(&option) {
            return Ok(opened);
        }
        opened.0.close().await;
        match Self::log_in(&url.with_option(&option)).await {
            // Most poolers refuse startup options. `pillion doctor` reports every such login.
            Err(ControlError::Refused { .. }) => Self::log_in(url).await,
            fixed => fixed,
        }
    }

    /// Connects to one address and checks the server's version.
    async fn log_in(url: &PostgresUrl) -> Result<(Control, ServerState), ControlError> {
        let unreachable =
            |error: std::io::Error| ControlError::Unreachable { url: url.to_string(), source: error.into() };
        let socket = PasswordGuard::new(transport::connect(url).await.map_err(unreachable)?, url);
        let mut control = if url.may_use_tls() {
            let failed = |reason| ControlError::Tls { url: url.to_string(), reason };
            let mut tls = MakeRustlsConnect::new(url.tls().client_config().map_err(|it| failed(causes::text(&it)))?);
            let Ok(tls) = MakeTlsConnect::<PasswordGuard<PlainSocket>>::make_tls_connect(&mut tls, &url.host());
            open(url, socket, PasswordGuard::new(tls, url)).await?
        } else {
            open(url, socket, NoTls).await?
        };
        let query = format!(
            "SET LOCAL search_path = {CATALOG_PATH};
             SELECT current_setting('server_version_num'), pg_is_in_recovery(), current_setting('transaction_read_only') = 'on',
                (SELECT {EXCEEDS_OWNER} FROM (SELECT datdba AS owner FROM pg_database WHERE datname = current_database()) d)"
        );
        let rows = ask(&control.client, &query).await?;
        let value = |index: usize| rows.first().and_then(|row| row.get(index)).unwrap_or_default();
        let version = value(0).to_owned();
        let state = ServerState { is_standby: value(1) == "t", is_read_only: value(2) == "t" };
        (control.is_writable, control.was_standby) = (!state.is_read_only, state.is_standby);
        control.exceeds_owner = value(3) == "t";
        match version.parse() {
            Ok(number) if number >= SERVER_VERSION_MIN => Ok((control, state)),
            number => {
                let version = number.map_or(version, |number: i32| (number / 10_000).to_string());
                Err(ControlError::Version { url: url.to_string(), version })
            }
        }
    }

    /// Ends the session in an orderly way, so that the server logs nothing.
    async fn close(self) {
        let Control { client, task, .. } = self;
        drop(client);
        let _ = task.await;
    }

    /// The address of the host that this connection reached. A replication connection uses it to reach the same server.
    pub(crate) fn url(&self) -> &PostgresUrl {
        &self.url
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Whether the server accepted writes when this connection was opened.
    pub(crate) fn is_writable(&self) -> bool {
        self.is_writable
    }

    /// Whether a commit's wait for a synchronous standby was cancelled. PostgreSQL then reports success, with a warning.
    pub(crate) fn has_unreplicated_commit(&self) -> bool {
        self.has_unreplicated_commit.load(Ordering::Acquire)
    }

    /// On a primary, removes a query's branches for a standby. PostgreSQL would check the privileges of their functions,
    /// which a provider may have revoked.
    pub(crate) fn for_server(&self, query: &str) -> String {
        if self.was_standby { query.to_owned() } else { query.replace("pg_is_in_recovery()", "false") }
    }

    /// How far the server's log is flushed, or replayed if it is a standby.
    pub(crate) async fn server_lsn(&self) -> Result<Lsn, ControlError> {
        let text = self
            .text(&self.for_server(
                "select case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end::text",
            ))
            .await?;
        text.parse().map_err(|_| ControlError::Answer(text))
    }

    /// A transaction id, with its epoch, such that neither it nor a later one has finished.
    pub(crate) async fn next_transaction(&self) -> Result<i64, ControlError> {
        let query = "select pg_snapshot_xmax(pg_current_snapshot())::text::int8";
        Ok(self.client().query_one(query, &[]).await?.try_get(0)?)
    }

    async fn text(&self, query: &str) -> Result<String, ControlError> {
        Ok(self.client.query_one(query, &[]).await?.try_get(0)?)
    }
}

async fn open<T>(url: &PostgresUrl, socket: PasswordGuard<PlainSocket>, tls: T) -> Result<Control, ControlError>
where
    T: TlsConnect<PasswordGuard<PlainSocket>>,
    T::Stream: Send + 'static,
{
    let connected = url.client_config().connect_raw(socket, tls).await;
    let (client, mut connection) = connected.map_err(|error| refused(url, error))?;
    let has_unreplicated_commit = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_unreplicated_commit);
    let task = tokio::spawn(async move {
        while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
            match message {
                // The warning has no SQLSTATE of its own, and its text is translated.
                Ok(AsyncMessage::Notice(notice)) if notice.routine() == Some("SyncRepWaitForLSN") => {
                    flag.store(true, Ordering::Release);
                }
                Ok(_) => {}
                Err(error) => return tracing::debug!(%error, "the control connection ended"),
            }
        }
    });
    Ok(Control {
        client: Client::new(client),
        url: url.clone(),
        task: AbortOnDropHandle::new(task),
        has_unreplicated_commit,
        is_writable: false,
        was_standby: true,
        exceeds_owner: false,
    })
}

/// SQLSTATE classes that pass by themselves: connection exceptions, too few resources, serialization, shutting down or
/// starting up, input and output; and internal errors, which making several slots at the same moment can bring about
/// (PostgreSQL documentation, appendix A).
fn is_passing(state: &SqlState) -> bool {
    ["08", "40", "53", "57P", "58", "XX000"].iter().any(|class| state.code().starts_with(class))
}

/// Whether the server said no for good, by SQLSTATE class: 28 (authorization) and 3D (no such database).
fn refused(url: &PostgresUrl, source: tokio_postgres::Error) -> ControlError {
    let is_final = |state: &SqlState| state.code().starts_with("28") || *state == SqlState::INVALID_CATALOG_NAME;
    if let Some(reason) = tls_failure(url, &source) {
        return ControlError::Tls { url: url.to_string(), reason };
    }
    let cause = std::error::Error::source(&source).and_then(|cause| cause.downcast_ref::<std::io::Error>()?.get_ref());
    if cause.is_some_and(|cause| cause.is::<ClearPasswordRefused>()) {
        return ControlError::Refused { url: url.to_string(), reason: ClearPasswordRefused.to_string() };
    }
    match source.as_db_error() {
        Some(answer) if rejects_options(answer) => {
            let reason = format!("{}; correct or remove `options` in postgres.url, or PGOPTIONS", answer.message());
            ControlError::Refused { url: url.to_string(), reason }
        }
        // PgBouncer reports a wrong password as a protocol violation.
        Some(answer) if is_final(answer.code()) || answer.message().ends_with("authentication failed") => {
            let hint = match refusal::hint(answer.message()) {
                _ if *answer.code() == SqlState::INVALID_CATALOG_NAME => MISSING_DATABASE,
                "" => "; check the user, the password, the database name and pg_hba.conf",
                hint => hint,
            };
            ControlError::Refused { url: url.to_string(), reason: format!("{}{hint}", answer.message()) }
        }
        // The client's own: a password is wanted and the address has none, or the method is one it cannot do.
        None if matches!(source.to_string().as_str(), "invalid configuration" | "authentication error") => {
            let text = causes::text(&source);
            let hint = match text.contains("channel binding") {
                true => {
                    "channel_binding=require needs TLS, a password, and scram-sha-256 in pg_hba.conf. Configure these, or set channel_binding=prefer"
                }
                false => "check the user and password in postgres.url, PGPASSWORD or the password file",
            };
            let reason = format!("{text}; {hint}");
            ControlError::Refused { url: url.to_string(), reason }
        }
        _ => ControlError::Unreachable { url: url.to_string(), source: source.into() },
    }
}

/// Whether the server, or a pooler in front of it, does not accept the startup parameter `options`.
fn rejects_options(response: &DbError) -> bool {
    let states = [
        SqlState::UNDEFINED_OBJECT,
        SqlState::SYNTAX_ERROR,
        SqlState::INVALID_PARAMETER_VALUE,
        SqlState::CANT_CHANGE_RUNTIME_PARAM,
        SqlState::FEATURE_NOT_SUPPORTED,
    ];
    states.contains(response.code()) || response.message().starts_with("unsupported startup parameter")
}

/// What went wrong with TLS, if it was that.
fn tls_failure(url: &PostgresUrl, error: &tokio_postgres::Error) -> Option<String> {
    let explained = tls::explain(error, url.tls(), &url.host());
    explained
        .or_else(|| causes::text(error).contains("server does not support TLS").then(|| tls::no_tls(url.tls().mode())))
}

/// All rows of a query's answer; for answers known to be small.
///
/// # Errors
/// What the server says, or that it is gone.
pub(crate) async fn ask(client: &Client, query: &str) -> Result<Vec<SimpleQueryRow>, ControlError> {
    let messages = client.simple_query(query).await?;
    let rows = messages.into_iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    Ok(rows.collect())
}
