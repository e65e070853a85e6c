//! New orders that wait at the same time share a transaction: a commit costs the database, and all who read its log,
//! more than an order's rows do. An order that comes alone waits for nobody.
//!
//! Invariant: no order is answered as taken before the commit that holds it.

use anyhow::{Context as _, Result, anyhow};
use deadpool_postgres::Transaction;
use futures_util::future::{try_join, try_join_all};
use tokio::sync::{mpsc, oneshot};
use tracing::{Instrument as _, Span};

use super::saga::{Limits, Saga};
use super::{leading, store};
use crate::database::{Database, NoAnswer, begin, commit};
use crate::events::Order;
use crate::trace_context;

/// Orders in one transaction, and as many in the queue; the requests of more wait for a place in it.
const TOGETHER_MAX: usize = 32;

/// The way to the task that writes new orders, which ends with the last clone of this.
#[derive(Clone)]
pub(super) struct GroupCommit {
    queue: mpsc::Sender<Waiting>,
}

/// An order, and the span that its statements belong under.
struct Waiting {
    order: Order,
    span: Span,
    answer: oneshot::Sender<Result<()>>,
}

impl Waiting {
    fn is_wanted(&self) -> bool {
        !self.answer.is_closed()
    }
}

impl GroupCommit {
    pub(super) fn start(database: Database, limits: Limits) -> GroupCommit {
        let (queue, waiting) = mpsc::channel(TOGETHER_MAX);
        tokio::spawn(write_groups(database, limits, waiting));
        GroupCommit { queue }
    }

    /// Ready once the order, its saga and the first event are durable. The order must be one that the tables take:
    /// a refusal fails all of its group.
    pub(super) async fn create(&self, order: Order) -> Result<()> {
        let (answer, answered) = oneshot::channel();
        // Where nobody takes it, `answer` is dropped.
        drop(self.queue.send(Waiting { order, span: Span::current(), answer }).await);
        answered.await.context("the task that writes orders has ended")?
    }
}

async fn write_groups(database: Database, limits: Limits, mut queue: mpsc::Receiver<Waiting>) {
    let mut group = Vec::new();
    while queue.recv_many(&mut group, TOGETHER_MAX).await > 0 {
        let outcome = write_group(&database, &limits, &mut group).await;
        for Waiting { answer, .. } in group.drain(..) {
            let _ = answer.send(outcome.as_ref().copied().map_err(copy_of));
        }
    }
}

/// BEGIN and COMMIT show in the trace of the first order.
async fn write_group(database: &Database, limits: &Limits, group: &mut Vec<Waiting>) -> Result<()> {
    let Some(first) = group.iter().find(|waiting| waiting.is_wanted()) else { return Ok(()) };
    let span = first.span.clone();
    let written = async {
        let mut connection = database.connection().await?;
        let transaction = begin(&mut connection).await?;
        // A database that stood still has kept us until here, and some requests may have run out of time.
        group.retain(Waiting::is_wanted);
        let mut inserts = Vec::new();
        for Waiting { order, span, .. } in group.iter() {
            inserts.push(insert(&transaction, limits, order).instrument(span.clone()));
        }
        try_join_all(inserts).await?;
        commit(transaction).await
    };
    written.instrument(span).await
}

/// The group's error, for one of its requests; a timeout stays one, for its span's `error.type`.
fn copy_of(error: &anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<NoAnswer>() {
        Some(NoAnswer(waited)) => NoAnswer(*waited).into(),
        None => anyhow!("{error:#}"),
    }
}

async fn insert(transaction: &Transaction<'_>, limits: &Limits, order: &Order) -> Result<()> {
    let begun = Saga::begin(order.style, limits, leading::now());
    let trace = trace_context::to_keep();
    // Neither waits for the other's answer.
    try_join(store::insert(transaction, order, &begun, &trace), leading::publish(transaction, order, &begun)).await?;
    Ok(())
}
