//! Judges whether an identity column still numbers a table's rows in the order of their insertion.
//!
//! It does not after a move by logical replication, which copies no sequences. Times that contradict the numbers are no
//! proof of that, because a service may set its own times.

use super::{Chronology, Column};
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, ControlError};

/// The difference by which times from several clocks, or from the starts of transactions, may contradict the numbers.
const INEXACT_MARGIN: &str = "interval '1 minute'";
/// The same for times that the server reads at each insert, which follows the numbering by a moment.
const EXACT_MARGIN: &str = "interval '1 second'";

/// The reliability of a table's identity column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Nothing contradicts the numbers. This is also the result for a table without numbers or without times.
    Exact,
    /// The times contradict the numbers. Either the sequence has started again, or the service has set those times.
    Doubtful,
    /// The sequence has started again, so only the times order the rows.
    Restarted,
}

/// The row after which the order matters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start<'a> {
    pub(crate) id_column: &'a str,
    pub(crate) id: &'a str,
    /// The time of its commit, if that is known.
    pub(crate) committed_ms: Option<i64>,
}

impl Chronology {
    /// Judges the order of the rows that were written after `start`, or else that of all rows.
    pub(crate) async fn order(&self, client: &Client, start: Option<Start<'_>>) -> Result<Order, ControlError> {
        let (Some(identity), Ok(time)) = (self.identity(), self.write_time()) else { return Ok(Order::Exact) };
        let has_rows = async |query: String| Ok::<_, ControlError>(client.query_opt(&query, &[]).await?.is_some());

        let contradiction = match start {
            Some(start) => self.later_row_with_lower_number(identity, &time, start),
            None => self.earlier_row_with_higher_number(identity, &time),
        };
        let is_contradicted = has_rows(contradiction).await?;
        // A restart before the start does not affect the later rows.
        if start.is_some() && !is_contradicted {
            return Ok(Order::Exact);
        }

        Ok(match has_rows(self.proof_of_restart(identity, &time)).await? {
            true => Order::Restarted,
            false if is_contradicted => Order::Doubtful,
            false => Order::Exact,
        })
    }

    /// Either a number occurs twice, or the lowest one has both a later time and a later transaction than the highest.
    /// A dump removes the second proof, and so does advancing the sequence afterwards.
    fn proof_of_restart(&self, identity: &Column, time: &str) -> String {
        let (table, number) = (self.table.quoted(), identity.quoted());
        let rows = format!("select {time}, age(xmin) from {table} t order by t.{number}");
        format!(
            "select where exists (select from {table} group by {number} having count(*) > 1)
                or exists (select from ({rows} limit 1) lowest (written, age), ({rows} desc limit 1) highest (written, age)
                    where lowest.written > highest.written and lowest.age < highest.age)"
        )
    }

    fn earlier_row_with_higher_number(&self, identity: &Column, time: &str) -> String {
        format!(
            "select from (select {time}, lag({time}) over (order by {}, {time}) from {} t) times (own, previous)
             where own < previous - {INEXACT_MARGIN} and previous <= clock_timestamp() limit 1",
            self.row_number(identity),
            self.table.quoted(),
        )
    }

    /// A row of an earlier transaction does not count, because the service must have set its time. After a dump, all
    /// rows have the same transaction.
    fn later_row_with_lower_number(&self, identity: &Column, time: &str, start: Start<'_>) -> String {
        let committed = start.committed_ms.map(|time_ms| format!("to_timestamp({} / 1000.0)", time_ms + 1));
        let threshold = match (committed, self.has_exact_times()) {
            (Some(committed), true) => committed,
            (Some(committed), false) => format!("{committed} + {INEXACT_MARGIN}"),
            (None, true) => format!("pillion_time + {EXACT_MARGIN}"),
            (None, false) => format!("pillion_time + {INEXACT_MARGIN}"),
        };
        format!(
            "with start (pillion_number, pillion_time, pillion_age) as
                (select {number}, {time}, age(xmin) from {table} where {id_column} = {id} limit 1)
             select from {table} t where exists (select from start
                where nullif({number}, 0) <= pillion_number and age(t.xmin) <= pillion_age and {time} > pillion_time
                    and {time} between {threshold} and clock_timestamp()) limit 1",
            number = self.row_number(identity),
            table = self.table.quoted(),
            id_column = identifier(start.id_column),
            id = literal(start.id),
        )
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Result;
    use pillion_test_postgres::Server;

    use super::Order::{Doubtful, Exact, Restarted};
    use super::*;
    use crate::router::RouterOptions;

    /// Each case has its transactions, and the results for all rows and for those after the row `start`. A row is its id,
    /// its number and its age.
    #[tokio::test]
    async fn only_repeated_numbers_or_later_transactions_prove_a_restart() -> Result<()> {
        let server = Server::start().await?;
        let client = Client::new(server.connect().await?);
        let start = "('start', 10, '1 hour')";
        let cases: &[(&str, &[&str], [Order; 2])] = &[
            ("next number", &[start, "('a', 11, '0')"], [Exact, Exact]),
            ("concurrent writers", &["('a', 1, '2 hours')", start, "('b', 9, '59:59.9')"], [Exact, Exact]),
            ("late commit", &[start, "('a', 9, '2 hours')"], [Exact, Exact]),
            ("backdated row", &[start, "('a', 11, '1 year')"], [Doubtful, Exact]),
            ("backdated start", &["('a', 9, '0')", start], [Doubtful, Exact]),
            ("time in the future", &[start, "('a', 11, '-1 day')", "('b', 12, '0')"], [Exact, Exact]),
            ("repeated number", &[start, "('a', 10, '0')"], [Restarted, Restarted]),
            ("restart after pruning", &[start, "('a', 1, '0')"], [Restarted, Restarted]),
            ("restart before the start", &["('a', 500, '2 hours')", start, "('b', 11, '0')"], [Restarted, Exact]),
            ("restart before a dump", &["('start', 10, '1 hour'), ('a', 1, '0')"], [Doubtful, Doubtful]),
            ("restart before an advance", &[start, "('a', 1, '1 minute')", "('b', 99, '0')"], [Doubtful, Doubtful]),
        ];
        for (name, transactions, expected) in cases {
            let columns =
                "id text, seq int generated by default as identity, created_at timestamptz default clock_timestamp()";
            client.batch_execute(&format!("drop table if exists outbox; create table outbox ({columns})")).await?;
            for rows in *transactions {
                let values = format!("select id, seq, now() - age::interval from (values {rows}) v (id, seq, age)");
                client.batch_execute(&format!("insert into outbox {values}")).await?;
            }
            let table = Chronology::read(&client, &"public.outbox".parse()?, &RouterOptions::default()).await?;
            let start = Start { id_column: "id", id: "start", committed_ms: None };
            let found = [table.order(&client, None).await?, table.order(&client, Some(start)).await?];
            assert_eq!(found, *expected, "{name}");
        }
        Ok(())
    }
}
