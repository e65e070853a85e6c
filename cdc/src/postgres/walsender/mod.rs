//! A replication connection: the conversation with Postgres' walsender, which `tokio-postgres` cannot have.
//!
//! ```text
//! connect ─▶ authentication ─▶ commands (IDENTIFY_SYSTEM, …) ─▶ START_REPLICATION ─▶ stream
//! ```
//!
//! PostgreSQL documentation, "Streaming Replication Protocol" and "Message Formats". Requests are encoded, and passwords
//! proved, by `postgres-protocol`. Invariant: a length from outside is held against a bound before memory is taken for it.
//!
//! We implement the protocol because read-ahead must be bounded in bytes. `pgwire-replication` bounds it in messages,
//! ends the stream at a large one, and sends no final status.

mod authentication;
mod error;
mod frames;
mod oversized;
mod rows;
mod socket;
mod stream;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncWriteExt, WriteHalf};

use super::charset::Charset;
use super::control::CATALOG_PATH;
use super::lsn::Lsn;
use super::quoting::identifier;
use super::transport;
use super::url::PostgresUrl;
use authentication::Credentials;
pub(crate) use error::WalsenderError;
use frames::{Frame, FrameReader, malformed};
pub(crate) use rows::RowReader;
use socket::Socket;
pub(crate) use stream::{Decoding, OversizedChange, ReplicationEvent, StreamControl, WalStream};

/// Text of values as the router expects it, whatever the server's or the role's settings are.
/// `lc_monetary` is not set, because that would change the amounts of currencies that do not have two decimals.
const SESSION_OPTIONS: &str =
    "-c datestyle=ISO -c intervalstyle=postgres -c timezone=UTC -c bytea_output=hex -c extra_float_digits=1";

/// Lifts the role's time limits: decoding a large transaction, or holding an exported snapshot, can take any time. Not
/// startup options, because a server rejects settings that its version lacks.
const NO_TIMEOUTS: &str = "SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('transaction_timeout',
    'statement_timeout', 'lock_timeout', 'idle_session_timeout', 'idle_in_transaction_session_timeout')";

/// A connection that takes commands. Dropping it closes it.
pub(crate) struct Walsender {
    frames: FrameReader,
    writer: WriteHalf<Socket>,
    charset: Arc<Charset>,
    guard: Option<Box<TimelineGuard>>,
}

/// A second connection to a standby that is being streamed from.
///
/// A standby's walsender follows a promotion without telling its client, which would then store positions of the new
/// timeline under the old one. So the timeline is checked after each read, before any of the events is used.
struct TimelineGuard {
    connection: Walsender,
    timeline: String,
}

impl TimelineGuard {
    async fn check(&mut self) -> Result<(), WalsenderError> {
        match self.connection.command("IDENTIFY_SYSTEM").await?.get(1) {
            Some(timeline) if *timeline == self.timeline => Ok(()),
            _ => Err(WalsenderError::Lost("the standby was promoted or follows a new timeline".into())),
        }
    }
}

impl Walsender {
    /// Connects with the replication login, for however long that takes. The server lists it as `pillion <slot>`.
    ///
    /// # Errors
    /// [`WalsenderError`] says whether another try may help.
    pub(crate) async fn connect(url: &PostgresUrl, slot: &str) -> Result<Walsender, WalsenderError> {
        let url = &url.for_replication();
        // Later options take precedence, also over the settings of the database, which its owner chooses.
        let options = format!("{} {SESSION_OPTIONS} -c search_path={CATALOG_PATH} -c row_security=off", url.options());
        let mut walsender = Walsender::open(url, slot, &[("replication", "database"), ("options", &options)]).await?;
        walsender.command(NO_TIMEOUTS).await?;
        Ok(walsender)
    }

    /// Connects and authenticates, with the `further` startup parameters.
    async fn open(url: &PostgresUrl, name: &str, further: &[(&str, &str)]) -> Result<Walsender, WalsenderError> {
        let (socket, end_point) = socket::connect(url).await?;
        let mut walsender = Walsender::over(socket);
        let parameters = [
            ("user", url.user()),
            ("database", url.database()),
            ("client_encoding", "UTF8"),
            ("application_name", &format!("pillion {name}")),
        ];
        let parameters = parameters.into_iter().chain(further.iter().copied());
        walsender.send(|bytes| frontend::startup_message(parameters, bytes)).await?;
        let binding = url.tls().channel_binding();
        let (user, password, allows_clear_text) = (url.user(), url.password(), transport::allows_clear_password(url));
        walsender.authenticate(Credentials { user, password, allows_clear_text, binding, end_point }).await?;
        walsender.until_ready().await?;
        Ok(walsender)
    }

    /// Turns the server's conversion to UTF-8 off if the database has another encoding; the stream converts instead.
    ///
    /// # Errors
    /// As [`command`](Self::command).
    pub(crate) async fn use_charset(&mut self, charset: Arc<Charset>) -> Result<(), WalsenderError> {
        if !charset.is_utf8() {
            self.command("SELECT set_config('client_encoding', current_setting('server_encoding'), false)").await?;
        }
        self.charset = charset;
        Ok(())
    }

    /// Ends the stream with a refusal when the slot cannot deliver some changes, so that they can be recovered in order.
    /// Otherwise a missing WAL file is retried.
    pub(crate) async fn refuse_lost_changes(&mut self) -> Result<(), WalsenderError> {
        self.frames.refuses_missing_wal = true;
        self.refuse_skipped_changes().await
    }

    /// Ends the stream with a refusal at a change that precedes the publication. PostgreSQL 18 skips it with only a warning.
    pub(crate) async fn refuse_skipped_changes(&mut self) -> Result<(), WalsenderError> {
        self.command("SET client_min_messages = warning").await?;
        self.frames.refuses_skipped_changes = true;
        Ok(())
    }

    /// Makes the stream end when the server, a standby, leaves `timeline`. `connection` is to the same server.
    pub(crate) fn guard_timeline(&mut self, connection: Walsender, timeline: u32) {
        self.guard = Some(Box::new(TimelineGuard { connection, timeline: timeline.to_string() }));
    }

    /// Runs a replication command or a statement; answers its last row as text, NULL as nothing.
    ///
    /// # Errors
    /// The connection goes on after [`WalsenderError::Refused`] unless the server has closed it.
    pub(crate) async fn command(&mut self, command: &str) -> Result<Vec<String>, WalsenderError> {
        self.send_query(command).await?;
        self.until_ready().await
    }

    /// Takes the slot and streams from `start`, or from where the slot is if that is later.
    ///
    /// # Errors
    /// [`WalsenderError::SlotBusy`] while another has the slot.
    pub(crate) async fn stream(
        mut self,
        (slot, publication): (&str, &str),
        start: Lsn,
        decoding: Decoding,
    ) -> Result<WalStream, WalsenderError> {
        // Unquoted names in the list are folded to lower case; these commands know no strings with escapes.
        let (slot, publication) = (identifier(slot), identifier(publication).replace('\'', "''"));
        let options = format!("proto_version '1', publication_names '{publication}', messages 'true'");
        let command = format!("START_REPLICATION SLOT {slot} LOGICAL {start} ({options})");
        self.send_query(&command).await?;
        match self.frames.next().await? {
            Frame { tag: frames::COPY_BOTH, .. } => Ok(WalStream::start(self, decoding)),
            other => Err(other.into_error()),
        }
    }

    fn over(socket: Socket) -> Walsender {
        let (reader, writer) = tokio::io::split(socket);
        Walsender { frames: FrameReader::new(reader), writer, charset: Arc::default(), guard: None }
    }

    /// Sends a Query message in the session's encoding.
    async fn send_query(&mut self, query: &str) -> io::Result<()> {
        let query = self.charset.encode(query);
        let length = i32::try_from(query.len() + 5).map_err(io::Error::other)?;
        self.send(|bytes| {
            bytes.put_u8(b'Q');
            bytes.put_i32(length);
            bytes.put_slice(&query);
            bytes.put_u8(0);
            Ok(())
        })
        .await
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        encode(&mut bytes)?;
        self.writer.write_all(&bytes).await?;
        self.writer.flush().await
    }

    async fn until_ready(&mut self) -> Result<Vec<String>, WalsenderError> {
        let mut answer = Ok(Vec::new());
        loop {
            match self.frames.next().await {
                Ok(Frame { tag: frames::READY, .. }) => return answer,
                Ok(Frame { tag: frames::DATA_ROW, body }) => answer = values(body).ok_or_else(|| malformed("a row")),
                Ok(frame @ Frame { tag: frames::ERROR, .. }) => answer = Err(frame.into_error()),
                Ok(_) => {}
                // The server's last word says why it has closed.
                Err(error) => return answer.and(Err(error)),
            }
        }
    }
}

/// DataRow: `count:i16 × { length:i32 bytes }`, −1 for NULL.
fn values(mut row: Bytes) -> Option<Vec<String>> {
    let count = row.try_get_u16().ok()?;
    let value = |_| {
        let length = usize::try_from(row.try_get_i32().ok()?).unwrap_or(0);
        (length <= row.len()).then(|| String::from_utf8_lossy(&row.split_to(length)).into_owned())
    };
    (0..count).map(value).collect()
}
