//! Finds handlers that hang. They leave their transaction's id in `xmax`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::database::Database;
use super::error::Result;
use crate::postgres::quoting::literal;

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
    /// The oldest transaction that may hold any event, or one whose row `e` meets an SQL condition.
    pub(super) async fn find(database: &Database<'_>, condition: Option<&str>) -> Result<Option<Self>> {
        let table = database.name("");
        let touched = database.sql("{table_touched}({table_ready_types}())");
        let (selected, condition) = (condition.unwrap_or("false"), condition.unwrap_or("true"));
        let query = format!(
            "WITH locks AS MATERIALIZED (TABLE pg_locks), taken AS (
                SELECT l.pid, min(seq) FILTER (WHERE {condition}) AS seq FROM {table} e
                LEFT JOIN locks l ON transactionid = e.xmax AND granted
                WHERE seq = ANY (ARRAY(SELECT {touched} UNION SELECT seq FROM {table} e WHERE {selected} AND xmax NOT IN ('0', xmin)))
                GROUP BY 1)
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
