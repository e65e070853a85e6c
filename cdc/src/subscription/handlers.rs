//! Finds handlers that hang or that roll back without recording a failure. Both leave their transaction's id in `xmax`.

use std::collections::HashMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::database::Database;
use super::error::Result;
use crate::postgres::quoting::literal;

/// An event is failing once this many transactions have been seen to take it.
const TAKES_MAX: u32 = 3;
const WATCHED_EVENTS_MAX: u32 = 10_000;
const REASON: &str =
    "its handler keeps rolling back without recording a failure: it may crash, time out or ignore an SQL error";

/// A session whose open transaction has taken an event.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Holder {
    /// The id of its PostgreSQL process.
    pub pid: i32,
    /// The id of its transaction.
    pub transaction: u64,
    /// Its first event; unknown if it has released the savepoint in which it took that.
    pub seq: Option<i64>,
    /// The age of its transaction, if pillion's role may see that.
    pub held_ms: Option<u64>,
}

impl Holder {
    /// The oldest transaction that may hold an event which meets an SQL condition.
    pub(super) async fn find(database: &Database<'_>, condition: &str) -> Result<Option<Self>> {
        let table = database.name("");
        let query = format!(
            "WITH locks AS MATERIALIZED (TABLE pg_locks), taken AS (
                SELECT l.pid, min(seq) FILTER (WHERE {condition}) AS seq FROM {table} e
                LEFT JOIN locks l ON transactionid = e.xmax AND granted WHERE e.xmax <> '0' GROUP BY 1)
             SELECT json_build_object('pid', pid, 'transaction', backend_xid::text::bigint, 'seq', seq,
                'heldMs', abs(extract(epoch FROM clock_timestamp() - xact_start) * 1000)::bigint)
             FROM locks JOIN pg_stat_activity USING (pid) LEFT JOIN taken USING (pid)
             WHERE relation = {}::regclass AND mode = 'RowShareLock' AND datname = current_database() AND backend_xid IS NOT NULL
                AND (seq IS NOT NULL OR taken.pid IS NULL AND (SELECT seq FROM taken WHERE pid IS NULL) IS NOT NULL)
             ORDER BY age(backend_xid) DESC LIMIT 1",
            literal(&table)
        );
        database.value(&query).await
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (pid, event) = (self.pid, self.seq.map_or("an event".to_owned(), |seq| format!("event {seq}")));
        write!(
            formatter,
            "session {pid} in pg_stat_activity holds {event}; if it hangs, run `SELECT pg_terminate_backend({pid})` \
             and restart its worker"
        )
    }
}

/// Counts the transactions that take each event. No handler can, because its rollback would undo the count.
#[derive(Default)]
pub(super) struct Rollbacks(HashMap<i64, Take>);

#[derive(Deserialize)]
struct Take {
    seq: i64,
    attempts: i32,
    transaction: String,
    #[serde(skip)]
    count: u32,
}

impl Rollbacks {
    /// Records a failure of each event that keeps coming back. Of a batch, only the first event counts.
    pub(super) async fn record(&mut self, database: &Database<'_>) -> Result<()> {
        let [table, fail] = ["", "_fail"].map(|suffix| database.name(suffix));
        let query = format!(
            "SELECT min(seq) AS seq, max(attempts) AS attempts, xmax::text AS transaction FROM {table}
             WHERE xmax <> '0' AND xmax <> xmin GROUP BY 3 ORDER BY 1 LIMIT {WATCHED_EVENTS_MAX}"
        );
        let failing = self.observe(database.rows(&query).await?);
        if failing.is_empty() {
            return Ok(());
        }
        database
            .value::<u64>(&format!("SELECT count({fail}(seq, '{REASON}')) FROM unnest(ARRAY{failing:?}::bigint[]) seq"))
            .await
            .map(drop)
    }

    fn observe(&mut self, mut takes: Vec<Take>) -> Vec<i64> {
        for take in &mut takes {
            let earlier = self.0.get(&take.seq).filter(|earlier| earlier.attempts == take.attempts);
            take.count =
                earlier.map_or(1, |earlier| earlier.count + u32::from(earlier.transaction != take.transaction));
        }
        self.0 = takes.into_iter().map(|take| (take.seq, take)).collect();
        self.0.extract_if(|_, take| take.count >= TAKES_MAX).map(|(seq, _)| seq).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_takes_without_a_recorded_failure_count() {
        let mut rollbacks = Rollbacks::default();
        let mut observe = |attempts, id: u32| {
            rollbacks.observe(vec![Take { seq: 7, attempts, transaction: id.to_string(), count: 0 }])
        };
        for (attempts, transaction) in [(0, 1), (0, 1), (0, 1), (0, 2), (1, 3), (1, 4)] {
            assert!(observe(attempts, transaction).is_empty());
        }
        assert_eq!(observe(1, 5), [7]);
        assert!(observe(1, 5).is_empty());
    }
}
