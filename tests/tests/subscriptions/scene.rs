//! A broker, a database, and the subscription `billing` to the topic `orders`.

use std::collections::BTreeMap;

use anyhow::Result;
use pillion_client::{Client, ClientConfig, Compression, Header, ProducerConfig, ProducerRecord};
use pillion_test_kit::{Pillion, Program, Running, http, wait_for};
use pillion_test_postgres::{HeldPort, Server};
use serde_json::Value;

pub(crate) struct Scene {
    pub(crate) broker: Running,
    pub(crate) postgres: Server,
    pub(crate) database: tokio_postgres::Client,
    _port: HeldPort,
}

impl Scene {
    pub(crate) async fn start() -> Result<Self> {
        let (postgres, port) = (Server::start().await?, HeldPort::any()?);
        let settings = ["log.cleaner.backoff.ms=50", "message.max.bytes=8000000"];
        let broker = Pillion::server("broker").listen(port.address()).set(settings).start().await?;
        let scene = Self { broker, database: postgres.connect().await?, postgres, _port: port };
        scene.command("init billing --apply").succeed().await?;
        Ok(scene)
    }

    /// `pillion cdc` or `doctor`, with only the subscription.
    pub(crate) fn configured(&self, command: &str, settings: &[&str]) -> Pillion {
        let url = format!("postgres.url={}", self.postgres.url());
        let all = ["topics=orders", &url].into_iter().chain(settings.iter().copied());
        let own = all.map(|setting| format!("subscription.billing.{setting}"));
        Pillion::new(command).args(["-b", self.broker.address()]).set(["ui.listen=127.0.0.1:0"]).set(own)
    }

    pub(crate) fn subscribe(&self, settings: &[&str]) -> Result<Program> {
        self.configured("cdc", settings).spawn()
    }

    pub(crate) fn subscribe_with_console(&self, port: &HeldPort) -> Result<Program> {
        let settings = [
            format!("ui.listen={}", port.address()),
            "ui.allow.event.actions=true".to_owned(),
            "ui.stuck.time.ms=900000".to_owned(),
        ];
        self.configured("cdc", &[]).set(settings).spawn()
    }

    pub(crate) fn url_of(&self, role: &str) -> String {
        format!("postgresql://{role}@{}", self.postgres.url().split_once('@').unwrap().1)
    }

    /// Requests the types in a comma-separated list, and returns the messages.
    pub(crate) async fn request(&self, types: &str) -> Result<String> {
        words(&self.database, &format!("SELECT received_events_request('{{{types}}}')")).await
    }

    /// Takes the next event or batch of one type, rolls it back, and reports an outcome with a delay of an hour. Returns the payloads.
    pub(crate) async fn report(
        &self,
        event_type: &str,
        batch_size: u32,
        outcome: &str,
        reason: &str,
    ) -> Result<String> {
        self.database.batch_execute("BEGIN").await?;
        let take = "SELECT seq, attempt, payload FROM received_events_next($1, $2, 60)";
        let rows =
            self.database.query(take, &[&[event_type].as_slice(), &[batch_size.cast_signed()].as_slice()]).await?;
        self.database.batch_execute("ROLLBACK").await?;
        if let Some(first) = rows.first() {
            let seqs = Vec::from_iter(rows.iter().map(|row| row.get::<_, i64>(0)));
            let report = "SELECT received_events_report($1, $2, $3, $4, 3600)";
            let row = self.database.query_one(report, &[&seqs, &first.get::<_, i64>(1), &outcome, &reason]).await?;
            anyhow::ensure!(row.get::<_, bool>(0), "the events {seqs:?} are gone");
        }
        Ok(Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>(2))).join(" "))
    }

    /// Lets time pass in which workers have requested only these types.
    pub(crate) async fn run_workers(&self, types: &str, time: &str) -> Result<()> {
        let pass = format!(
            "UPDATE received_events SET received_at = received_at - interval '{time}';
             UPDATE received_events_workers SET requested_at = requested_at - interval '{time}';
             UPDATE received_events_types
             SET first_skipped_at = first_skipped_at - interval '{time}', requested_at = requested_at - interval '{time}'"
        );
        self.database.batch_execute(&pass).await?;
        self.request(types).await.map(drop)
    }

    /// Waits until no type is catching up, and the events that have waited for that are released.
    pub(crate) async fn until_caught_up(&self) -> Result<()> {
        let pending = "SELECT count(*) FROM received_events_types WHERE catching_up_since IS NOT NULL;
            SELECT count(*) FROM received_events WHERE retry_at IS NOT NULL AND attempts = 0";
        self.until(pending, "0 0").await
    }

    /// Handles the ready events of these types, and returns their payloads in the order of their numbers. That is the order
    /// of each key, which the function checks. Different types take turns at random.
    pub(crate) async fn handle(&self, types: &str) -> Result<String> {
        let take = format!("SELECT seq, lane, payload FROM received_events_take_types('{{{types}}}')");
        let mut handled = BTreeMap::<i64, (Option<i64>, String)>::new();
        while let Some(row) = self.database.query_opt(&take, &[]).await? {
            let (seq, lane): (i64, Option<i64>) = (row.get(0), row.get(1));
            let is_late = lane.is_some() && handled.range(seq..).any(|(_, (other, _))| *other == lane);
            anyhow::ensure!(!is_late, "event {seq} was overtaken in its key");
            handled.insert(seq, (lane, row.get(2)));
        }
        Ok(Vec::from_iter(handled.into_values().map(|(_, payload)| payload)).join(" "))
    }

    /// `pillion subscription`, without the configuration.
    pub(crate) fn command(&self, line: &str) -> Pillion {
        let command = Pillion::new("subscription").args(line.split(' ')).args(["--postgres", &self.postgres.url()]);
        command.set([format!("bootstrap.servers={}", self.broker.address())])
    }

    /// Waits for a message, and runs the command that it recommends.
    pub(crate) async fn follow_advice(&self, running: &Program, words: &str) -> Result<()> {
        running.log_with(words).await?;
        let log = running.log();
        let advice = log.split_once(words).unwrap().1.split_once("`pillion subscription ").unwrap().1;
        self.command(advice.split_once('`').unwrap().0).succeed().await.map(drop)
    }

    pub(crate) async fn client(&self) -> Result<Client> {
        let bootstrap_servers = vec![self.broker.address().to_owned()];
        Ok(Client::connect(ClientConfig { bootstrap_servers, ..ClientConfig::default() }).await?)
    }

    /// Sends a [`record`] for each word.
    pub(crate) async fn produce(&self, words: &str) -> Result<()> {
        self.send(words.split(' ').map(record).collect(), Compression::None).await
    }

    pub(crate) async fn send(&self, records: Vec<ProducerRecord>, compression: Compression) -> Result<()> {
        let producer = self.client().await?.producer(ProducerConfig { compression, ..ProducerConfig::default() });
        let mut deliveries = Vec::new();
        for record in records {
            deliveries.push(producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }

    /// Waits until the table has exactly these payloads, in this order.
    pub(crate) async fn until_received(&self, expected: &str) -> Result<()> {
        self.until("SELECT payload FROM received_events ORDER BY seq", expected).await
    }

    pub(crate) async fn until(&self, query: &str, expected: &str) -> Result<()> {
        let is_met = || async { Ok((words(&self.database, query).await? == expected).then_some(())) };
        if wait_for(expected, is_met).await.is_err() {
            let found = words(&self.database, query).await?;
            anyhow::ensure!(found == expected, "{query} returns {found:?}, not {expected:?}");
        }
        Ok(())
    }
}

/// A record whose key is the first character of its payload. `a1#7:Paid` has the payload `a1`, the id `7` and the
/// type `Paid`.
pub(crate) fn record(word: &str) -> ProducerRecord {
    let (word, event_type) = word
        .split_once(':')
        .filter(|(_, name)| name.starts_with(char::is_uppercase))
        .map_or((word, None), |(word, name)| (word, Some(name)));
    let (payload, id) = word.split_once('#').map_or((word, None), |(payload, id)| (payload, Some(id)));
    ProducerRecord {
        topic: "orders".into(),
        key: Some(payload[..1].to_owned().into()),
        value: Some(payload.to_owned().into()),
        headers: [("id", id), ("type", event_type)]
            .iter()
            .filter_map(|(name, text)| Some(header(name, (*text)?.as_bytes())))
            .collect(),
        ..ProducerRecord::default()
    }
}

pub(crate) fn header(key: &str, value: &[u8]) -> Header {
    Header { key: key.into(), value: Some(value.to_vec().into()) }
}

/// Waits until the console's response meets a condition, and returns it.
pub(crate) async fn until_shown(console: &HeldPort, path: &str, is_met: impl Fn(&Value) -> bool) -> Result<Value> {
    let address = console.address().to_string();
    let read = || async {
        Ok(http::get(&address, path).await.ok().filter(|it| it.status == 200).map(|it| it.body).filter(&is_met))
    };
    wait_for(path, read).await
}

/// The values that the statements return, separated by spaces. A null is `-`.
pub(crate) async fn words(database: &tokio_postgres::Client, statements: &str) -> Result<String> {
    let mut values = Vec::new();
    for message in database.simple_query(statements).await? {
        if let tokio_postgres::SimpleQueryMessage::Row(row) = message {
            values.extend((0..row.len()).map(|index| row.get(index).unwrap_or("-").to_owned()));
        }
    }
    Ok(values.join(" "))
}
