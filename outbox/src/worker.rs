//! Handling the events that a subscription delivers, with tokio-postgres.
//!
//! A worker has one connection for its [`heartbeat`], and one for each [`Session`]. After any error of its own, it replaces
//! all of them, and so it follows its database to a new primary.
//!
//! ```no_run
//! use std::time::Duration;
//! use pillion_outbox::outbox::Outbox;
//! use pillion_outbox::worker::{self, Session};
//! use pillion_outbox::{Event, ReceivedEvent, Unhandled, WorkerOptions};
//! # async fn connect() -> anyhow::Result<tokio_postgres::Client> { anyhow::bail!("the service's own function") }
//!
//! async fn handle(transaction: &mut tokio_postgres::Transaction<'_>, events: &[ReceivedEvent]) -> Result<(), Unhandled> {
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

use tokio_postgres::types::Type;
use tokio_postgres::{Client, IsolationLevel, Transaction};

use crate::received::decode;
use crate::{Attempt, Error, Isolation, ReceivedEvent, Unhandled, WorkerError, WorkerOptions, attempt, statement};

/// Records that this worker runs and handles its types, and returns messages for its log, which each call repeats.
///
/// Call it before the first attempt, and then every five seconds on a connection that no handler occupies.
///
/// # Errors
/// As [`WorkerError`] describes. The heartbeat is the first to notice a database that `ALTER DATABASE` has made read-only,
/// so replace the sessions' connections too.
pub async fn heartbeat(client: &mut Client, options: &WorkerOptions) -> Result<Vec<String>, WorkerError> {
    let beat = async {
        let transaction = begin(client, Some(Isolation::ReadCommitted)).await?;
        let query = statement::heartbeat(&options.table);
        let parameters = [(&options.types as _, Type::TEXT_ARRAY), (&options.given_up as _, Type::TEXT_ARRAY)];
        let rows = transaction.query_typed(&query, &parameters).await?;
        transaction.commit().await?;
        rows.iter().map(|row| Ok(row.try_get(0)?)).collect::<Result<_, Error>>()
    };
    Ok(beat.await?)
}

/// A connection on which a worker handles one event or batch at a time.
#[derive(Debug)]
pub struct Session<'a> {
    client: &'a mut Client,
    options: &'a WorkerOptions,
    endings: attempt::Endings,
}

impl<'a> Session<'a> {
    /// Notes the connection's settings and role, to which it returns after each attempt. Apply the service's own first.
    ///
    /// # Errors
    /// As [`WorkerError`] describes.
    pub async fn open(client: &'a mut Client, options: &'a WorkerOptions) -> Result<Self, WorkerError> {
        let read = async {
            let transaction = begin(client, options.isolation).await?;
            let parameters = [
                (&options.types as _, Type::TEXT_ARRAY),
                (&options.batch_sizes as _, Type::INT4_ARRAY),
                (&options.time_limit.as_secs_f64() as _, Type::FLOAT8),
                (&options.concurrency as _, Type::INT4),
            ];
            let row = transaction.query_typed_one(&statement::session(&options.table), &parameters).await?;
            transaction.commit().await?;
            Ok(attempt::Endings { commit_sql: row.try_get(0)?, rollback_sql: row.try_get(1)? })
        };
        let endings = read.await.map_err(WorkerError::of_session)?;
        Ok(Self { client, options, endings })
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
        handler: impl AsyncFnOnce(&mut Transaction<'_>, &[ReceivedEvent]) -> Result<(), Unhandled>,
    ) -> Result<Option<Attempt>, WorkerError> {
        let transaction = begin(self.client, self.options.isolation).await?;
        attempt::handle_next(transaction, self.options, &self.endings, handler).await
    }
}

impl attempt::Transaction for Transaction<'_> {
    async fn run(&mut self, statements: &str) -> Result<(), Error> {
        Ok(self.batch_execute(statements).await?)
    }

    async fn take(&mut self, options: &WorkerOptions) -> Result<Vec<(ReceivedEvent, i64)>, Error> {
        let parameters = [
            (&options.types as _, Type::TEXT_ARRAY),
            (&options.batches() as _, Type::INT4_ARRAY),
            (&options.time_limit.as_secs_f64() as _, Type::FLOAT8),
        ];
        let rows = self.query_typed(&statement::next(&options.table), &parameters).await?;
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
        let parameters = [
            (&seqs as _, Type::INT8_ARRAY),
            (&id as _, Type::INT8),
            (&name as _, Type::TEXT),
            (&reason as _, Type::TEXT),
            (&delay_seconds as _, Type::FLOAT8),
        ];
        self.execute_typed(&statement::report(&options.table), &parameters).await?;
        Ok(())
    }

    async fn finish(self) -> Result<(), Error> {
        Ok(self.commit().await?)
    }
}

async fn begin(client: &mut Client, isolation: Option<Isolation>) -> Result<Transaction<'_>, Error> {
    let builder = client.build_transaction();
    let builder = match isolation {
        None => builder,
        Some(Isolation::ReadCommitted) => builder.isolation_level(IsolationLevel::ReadCommitted),
        Some(Isolation::RepeatableRead) => builder.isolation_level(IsolationLevel::RepeatableRead),
        Some(Isolation::Serializable) => builder.isolation_level(IsolationLevel::Serializable),
    };
    Ok(builder.start().await?)
}
