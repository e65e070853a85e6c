//! The steps of a handler's attempt, the same for every driver.
//!
//! The SQL function `_next` takes the events, and makes every commit fail until the statements from `_session` have run.
//! The handler gets the driver's own transaction by reference, so it cannot consume that, and its inner transactions are
//! savepoints.

use crate::{Attempt, Error, Isolation, ReceivedEvent, Unhandled, WorkerError, WorkerOptions, statement};

/// The most takes in one call. Above READ COMMITTED, a take fails if another worker has committed since its snapshot.
const TAKES_MAX: u32 = 20;
/// The SQLSTATEs `serialization_failure` and `deadlock_detected`.
const CONFLICTS: [&str; 2] = ["40001", "40P01"];

/// The statements that end an attempt on one connection, and restore its settings.
#[derive(Debug)]
pub(crate) struct Endings {
    pub(crate) commit_sql: String,
    pub(crate) rollback_sql: String,
}

/// A driver's open transaction. Dropping it rolls it back.
pub(crate) trait Transaction {
    /// Runs statements without parameters, in one round trip.
    async fn run(&mut self, statements: &str) -> Result<(), Error>;
    /// Calls `_next`, and returns each event with the attempt's id.
    async fn take(&mut self, options: &WorkerOptions) -> Result<Vec<(ReceivedEvent, i64)>, Error>;
    /// Calls `_report`.
    async fn report(
        &mut self,
        options: &WorkerOptions,
        seqs: &[i64],
        id: i64,
        outcome: &Unhandled,
    ) -> Result<(), Error>;
    /// Commits as the driver does.
    async fn finish(self) -> Result<(), Error>;
}

/// Takes the next event or batch, calls the handler, and commits or records the outcome.
pub(crate) async fn handle_next<T: Transaction>(
    mut transaction: T,
    options: &WorkerOptions,
    endings: &Endings,
    handler: impl AsyncFnOnce(&mut T, &[ReceivedEvent]) -> Result<(), Unhandled>,
) -> Result<Option<Attempt>, WorkerError> {
    let taken = take(&mut transaction, options).await?;
    let Some(&(_, id)) = taken.first() else {
        // A take that finds nothing may have recorded the failures of workers that have died.
        transaction.finish().await?;
        return Ok(None);
    };
    let events = Vec::from_iter(taken.into_iter().map(|(event, _)| event));

    let mut outcome = handler(&mut transaction, &events).await;
    if outcome.is_ok() {
        // The driver still has to end a transaction, so an empty one follows.
        outcome = transaction.run(&format!("{}; BEGIN", endings.commit_sql)).await.map_err(Unhandled::from);
    }
    if let Err(unhandled) = &outcome {
        transaction.run(&endings.rollback_sql).await?;
        transaction.run(statement::begin(Some(Isolation::ReadCommitted))).await?;
        let seqs = Vec::from_iter(events.iter().map(|event| event.seq));
        transaction.report(options, &seqs, id, unhandled).await?;
    }
    transaction.finish().await?;
    Ok(Some(Attempt { events, outcome }))
}

/// Returns no events if every take has met a conflict.
async fn take(transaction: &mut impl Transaction, options: &WorkerOptions) -> Result<Vec<(ReceivedEvent, i64)>, Error> {
    for _ in 0..TAKES_MAX {
        match transaction.take(options).await {
            Err(error) if error.sql_state().is_some_and(|state| CONFLICTS.contains(&&*state)) => {}
            taken => return taken,
        }
        // After an error, ROLLBACK AND CHAIN would lose the isolation level.
        transaction.run(&format!("ROLLBACK; {}", statement::begin(options.isolation))).await?;
    }
    Ok(Vec::new())
}
