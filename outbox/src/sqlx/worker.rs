//! Handling the events that a subscription delivers, with sqlx.
//!
//! A worker has one connection for its [`heartbeat`], and one for each [`Session`]. After any error of its own, it replaces
//! all of them, and so it follows its database to a new primary.
//!
//! ```no_run
//! use std::time::Duration;
//! use pillion_outbox::sqlx::outbox::Outbox;
//! use pillion_outbox::sqlx::worker::{self, Session};
//! use pillion_outbox::{Event, ReceivedEvent, Unhandled, WorkerOptions};
//! # async fn connect() -> anyhow::Result<sqlx::PgConnection> { anyhow::bail!("the service's own function") }
//!
//! async fn handle(transaction: &mut sqlx::PgTransaction<'_>, events: &[ReceivedEvent]) -> Result<(), Unhandled> {
//!     for event in events {
//!         let Some(order_id) = event.key_text() else { return Err(Unhandled::Discarded("it has no key".into())) };
//!         let paid = Event::new("payment", order_id, "PaymentCompleted").traced_by(&event.context());
//!         Outbox::new("pillion.outbox".parse()?).insert(transaction, paid).await?;
//!     }
//!     Ok(())
//! }
//!
//! async fn work(options: &WorkerOptions) -> anyhow::Result<()> {
//!     let (mut for_heartbeat, mut for_events) = (connect().await?, connect().await?);
//!     for message in worker::heartbeat(&mut for_heartbeat, options).await? {
//!         eprintln!("{message}");
//!     }
//!     let mut session = Session::open(&mut for_events, options).await?;
//!     let beating = async {
//!         loop {
//!             tokio::time::sleep(Duration::from_secs(5)).await;
//!             // The timeout notices a dead connection.
//!             tokio::time::timeout(Duration::from_secs(30), worker::heartbeat(&mut for_heartbeat, options)).await??;
//!         }
//!     };
//!     let handling = async {
//!         loop {
//!             match session.handle_next(handle).await? {
//!                 Some(attempt) => attempt.outcome.unwrap_or_else(|outcome| eprintln!("{outcome:?}")),
//!                 None => tokio::time::sleep(Duration::from_millis(200)).await,
//!             }
//!         }
//!     };
//!     tokio::select! { failed = beating => failed, failed = handling => failed }
//! }
//!
//! # async fn serve() -> anyhow::Result<()> {
//! let options = WorkerOptions::new("pillion.received_events".parse()?).handles("OrderPlaced");
//! while let Err(error) = work(&options).await {
//!     eprintln!("reconnecting: {error:#}");
//!     tokio::time::sleep(Duration::from_secs(1)).await;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Instead of polling so often, an idle worker can `LISTEN` on the table's unqualified name. It must still check every
//! second, because the end of a delay sends no notification.

use ::sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, PgTransaction, Row as _};

use super::received::decode;
use crate::{Attempt, Error, Isolation, ReceivedEvent, Unhandled, WorkerError, WorkerOptions, attempt, statement};

/// Records that this worker runs and handles its types, and returns messages for its log, which each call repeats.
///
/// Call it before the first attempt, and then every five seconds on a connection that no handler occupies.
///
/// # Errors
/// As [`WorkerError`] describes. The heartbeat is the first to notice a database that `ALTER DATABASE` has made read-only,
/// so replace the sessions' connections too.
pub async fn heartbeat(connection: &mut PgConnection, options: &WorkerOptions) -> Result<Vec<String>, WorkerError> {
    let beat = async {
        let mut transaction = begin(connection, Some(Isolation::ReadCommitted)).await?;
        let query = ::sqlx::query_scalar(AssertSqlSafe(statement::heartbeat(&options.table)));
        let messages = query.bind(&options.types).bind(&options.given_up).fetch_all(&mut *transaction).await?;
        transaction.commit().await?;
        Ok::<_, Error>(messages)
    };
    Ok(beat.await?)
}

/// A connection on which a worker handles one event or batch at a time.
#[derive(Debug)]
pub struct Session<'a> {
    connection: &'a mut PgConnection,
    options: &'a WorkerOptions,
    endings: attempt::Endings,
}

impl<'a> Session<'a> {
    /// Notes the connection's settings and role, to which it returns after each attempt. Apply the service's own first.
    ///
    /// # Errors
    /// As [`WorkerError`] describes.
    pub async fn open(connection: &'a mut PgConnection, options: &'a WorkerOptions) -> Result<Self, WorkerError> {
        let read = async {
            let mut transaction = begin(connection, options.isolation).await?;
            let query = ::sqlx::query_as(AssertSqlSafe(statement::session(&options.table)))
                .bind(&options.types)
                .bind(&options.batch_sizes)
                .bind(options.time_limit.as_secs_f64())
                .bind(options.concurrency);
            let (commit_sql, rollback_sql) = query.fetch_one(&mut *transaction).await?;
            transaction.commit().await?;
            Ok(attempt::Endings { commit_sql, rollback_sql })
        };
        let endings = read.await.map_err(WorkerError::of_session)?;
        Ok(Self { connection, options, endings })
    }

    /// Takes the next event or batch, and calls the handler in its transaction. If the handler returns `Ok`, that
    /// transaction commits. Otherwise, it is rolled back and the outcome is recorded. The result is `None` if no event is due.
    ///
    /// A transaction that the handler begins on its argument is a savepoint. If the handler sends the statement `COMMIT`,
    /// that fails and rolls the attempt back. The statement `ROLLBACK` fails the attempt too. A handler must return after
    /// either, because the driver would commit each further statement by itself.
    ///
    /// Dropping the future rolls the attempt back, which counts as a failure.
    ///
    /// # Errors
    /// As [`WorkerError`] describes. A failure of the handler or of its commit is in the result's `outcome` instead.
    pub async fn handle_next(
        &mut self,
        handler: impl AsyncFnOnce(&mut PgTransaction<'_>, &[ReceivedEvent]) -> Result<(), Unhandled>,
    ) -> Result<Option<Attempt>, WorkerError> {
        let transaction = begin(self.connection, self.options.isolation).await?;
        attempt::handle_next(transaction, self.options, &self.endings, handler).await
    }
}

impl attempt::Transaction for PgTransaction<'_> {
    async fn run(&mut self, statements: &str) -> Result<(), Error> {
        self.execute(::sqlx::raw_sql(AssertSqlSafe(statements))).await?;
        Ok(())
    }

    async fn take(&mut self, options: &WorkerOptions) -> Result<Vec<(ReceivedEvent, i64)>, Error> {
        let query = ::sqlx::query(AssertSqlSafe(statement::next(&options.table)))
            .bind(&options.types)
            .bind(options.batches())
            .bind(options.time_limit.as_secs_f64());
        let rows = query.fetch_all(&mut **self).await?;
        rows.iter().map(|row| Ok((decode(row)?, row.try_get("attempt")?))).collect()
    }

    async fn report(
        &mut self,
        options: &WorkerOptions,
        seqs: &[i64],
        id: i64,
        outcome: &Unhandled,
    ) -> Result<(), Error> {
        let (name, reason, delay_seconds) = outcome.arguments();
        let query = ::sqlx::query(AssertSqlSafe(statement::report(&options.table)));
        query.bind(seqs).bind(id).bind(name).bind(reason).bind(delay_seconds).execute(&mut **self).await?;
        Ok(())
    }

    async fn finish(self) -> Result<(), Error> {
        Ok(self.commit().await?)
    }
}

async fn begin(connection: &mut PgConnection, isolation: Option<Isolation>) -> Result<PgTransaction<'_>, Error> {
    Ok(connection.begin_with(statement::begin(isolation)).await?)
}
