//! The oracle: it compares the sender's commits with their effects in the receiver.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::SystemTime;

use anyhow::{Result, ensure};
use pillion_test_postgres::Server;
use tokio_postgres::{Client, Row};
use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Anomaly {
    Lost,
    Repeated,
    Reordered,
    NeverSent,
    Altered,
    CancelledButReleased,
    Early,
    WrongBalance,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) id: Uuid,
    pub(crate) key: String,
    pub(crate) amount: i64,
}

#[derive(Debug, Clone)]
pub(crate) struct Sent {
    pub(crate) event: Event,
    /// A timer's due time after its last move. A deposit has none.
    pub(crate) due: Option<SystemTime>,
    /// When the event entered the outbox.
    pub(crate) released: Option<SystemTime>,
    pub(crate) is_cancelled: bool,
}

/// Both lists have each key's deposits in commit order, because they are numbered under the account's row lock.
#[derive(Debug, Clone)]
pub(crate) struct History {
    pub(crate) sent: Vec<Sent>,
    pub(crate) effects: Vec<Event>,
    /// The sender's and the receiver's.
    pub(crate) balances: [BTreeMap<String, i64>; 2],
}

impl History {
    /// `outbox` is a table with the id and the time of every row that entered the sender's outbox.
    pub(crate) async fn read(sender: &Server, receiver: &Server, outbox: &str) -> Result<Self> {
        let (sender, receiver) = (sender.connect().await?, receiver.connect().await?);
        let event = |row: &Row| Event { id: row.get("id"), key: row.get("key"), amount: row.get("amount") };
        let sent =
            sender.query(&format!("SELECT * FROM sent LEFT JOIN {outbox} USING (id) ORDER BY position"), &[]).await?;
        let sent = sent.iter().map(|row| Sent {
            event: event(row),
            due: row.get("due"),
            released: row.get("created_at"),
            is_cancelled: row.get("cancelled"),
        });
        Ok(Self {
            sent: sent.collect(),
            effects: receiver.query("SELECT * FROM effects ORDER BY position", &[]).await?.iter().map(event).collect(),
            balances: [balances(&sender, "accounts").await?, balances(&receiver, "balances").await?],
        })
    }

    /// Fails on any anomaly.
    pub(crate) fn check(&self) -> Result<()> {
        let describe = |(anomaly, cases): (_, Vec<String>)| format!("{} {anomaly:?}, first {}", cases.len(), cases[0]);
        let anomalies: Vec<_> = self.anomalies().into_iter().map(describe).collect();
        ensure!(anomalies.is_empty(), "anomalies:\n{}", anomalies.join("\n"));
        Ok(())
    }

    /// Returns the cases of each anomaly that occurs.
    pub(crate) fn anomalies(&self) -> BTreeMap<Anomaly, Vec<String>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        let mut report = |anomaly, occurs: bool, case: &dyn std::fmt::Debug| {
            if occurs {
                found.entry(anomaly).or_default().push(format!("{case:?}"));
            }
        };
        let positions: HashMap<_, _> = self.sent.iter().enumerate().map(|(at, sent)| (sent.event.id, at)).collect();
        let (mut handled, mut latest) = (HashSet::new(), HashMap::new());
        for effect in &self.effects {
            report(Anomaly::Repeated, !handled.insert(effect.id), effect);
            report(Anomaly::NeverSent, !positions.contains_key(&effect.id), effect);
            let Some(&position) = positions.get(&effect.id) else { continue };
            let sent = &self.sent[position];
            report(Anomaly::Altered, sent.event != *effect, &(sent, effect));
            if sent.due.is_none() {
                report(Anomaly::Reordered, latest.insert(&effect.key, position) > Some(position), effect);
            }
        }
        for sent in &self.sent {
            let is_handled = handled.contains(&sent.event.id);
            report(Anomaly::Lost, !sent.is_cancelled && !is_handled, sent);
            report(Anomaly::CancelledButReleased, sent.is_cancelled && (is_handled || sent.released.is_some()), sent);
            report(Anomaly::Early, is_handled && sent.released < sent.due, sent);
        }
        report(Anomaly::WrongBalance, self.balances[0] != self.balances[1], &self.balances);
        found
    }
}

async fn balances(client: &Client, table: &str) -> Result<BTreeMap<String, i64>> {
    Ok(client.query(&format!("TABLE {table}"), &[]).await?.iter().map(|row| (row.get(0), row.get(1))).collect())
}
