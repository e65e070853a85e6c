//! Publishes rows that are still in the table once more: for a cluster that lost its topics.
//!
//! The same router and the same client as the connector's, records the same byte for byte but for the timestamp where
//! the time of commit is not kept. Delivery is at least once, and consumers see repeated events with the id they had:
//! an inbox makes them harmless. Progress and slot are left alone.
//!
//! The order is that of the commits where that can be known: by position (`pg_walinspect`) or by commit time
//! (`track_commit_timestamp`); otherwise that in which rows were written, which may differ for transactions that ran
//! side by side. A connector that runs meanwhile would put newer events of a key before older ones, so it is refused.

mod error;
mod from;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::dead_letter::letters_source;
use super::holder::reader;
use super::letters::{self, LetterError};
use crate::config::{ConnectorConfig, OnError};
use crate::postgres::pgoutput::Cell;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, Control, TableName};
use crate::preflight::schemas::with_schemas;
use crate::progress::SourceName;
use crate::publish::{Asked, Cluster, KafkaCluster, PublishError, Publisher};
use crate::router::{OutboxEvent, Router, TableLayout};
use crate::source::polling::identity;
use crate::source::stored::{self, Table, TableReader};

pub use error::RepublishError;
pub use from::{FromError, RepublishFrom};
use pillion_trace_context::causes;
use selection::Selection;

/// Records sent and not yet acknowledged.
const UNACKNOWLEDGED_MAX: usize = 1000;

/// What would be published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The tables, in the order in which they are published: one after the other.
    pub tables: Vec<PlannedTable>,
    /// Who reads from the slot, or polls, at the moment.
    pub holder: Option<String>,
}

/// Rows of one table that would be published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedTable {
    /// The table.
    pub table: TableName,
    /// How many rows.
    pub rows: u64,
    /// What they are ordered by, in words.
    pub order: &'static str,
}

/// What was published.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Republished {
    /// Records by topic.
    pub topics: BTreeMap<String, u64>,
    /// Rows left out because of `on.error`, with why.
    pub left_out: Vec<String>,
}

/// Counts what would be published. Needs SELECT on the tables, and for positions membership in `pg_read_server_files`.
///
/// # Errors
/// [`RepublishError`].
pub async fn plan(config: &ConnectorConfig, from: &RepublishFrom) -> Result<Plan, RepublishError> {
    let (control, opened) = begin(config, from).await?;
    let client = control.client();
    let mut tables = Vec::with_capacity(opened.len());
    for table in &opened {
        let Selection { rows, order_name, .. } = selection::selection(client, (table, &opened), config, from).await?;
        let count: i64 = client.query_one(&format!("select count(*) from {rows}"), &[]).await?.try_get(0)?;
        tables.push(PlannedTable { table: table.name().clone(), rows: count.unsigned_abs(), order: order_name });
    }
    Ok(Plan { tables, holder: reader(client, config).await? })
}

/// Whether a row that is older than `age` would be published to a topic that `is_selected`.
///
/// # Errors
/// As [`plan`].
pub async fn republishes_older(
    config: &ConnectorConfig,
    from: &RepublishFrom,
    age: std::time::Duration,
    is_selected: impl Fn(&str) -> bool,
) -> Result<bool, RepublishError> {
    let router = config.new_router()?;
    let (control, tables) = begin(config, from).await?;
    let client = control.client();
    for table in &tables {
        let layout = with_schemas(client, config, &table.relation, router.layout(&table.relation)?).await?;
        let Selection { rows, time, .. } = selection::selection(client, (table, &tables), config, from).await?;
        let is_old = format!("{time} < now() - interval '{} seconds'", age.as_secs());
        let mut rows = table.rows(client, &format!("select {} from {rows} and {is_old}", table.columns(&[]))).await?;
        while let Some(row) = rows.next().await? {
            if router.route(&layout, &row, 0).is_ok_and(|event| is_selected(&event.topic)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Publishes it to the cluster at `bootstrap_servers`. Needs what [`plan`] needs.
///
/// # Errors
/// [`RepublishError`] says where to go on.
pub async fn republish(config: &ConnectorConfig, from: &RepublishFrom) -> Result<Republished, RepublishError> {
    republish_with(config, from, &KafkaCluster::for_republishing(config)).await
}

/// [`republish`], to `cluster` instead.
///
/// # Errors
/// As [`republish`].
pub async fn republish_with<C: Cluster>(
    config: &ConnectorConfig,
    from: &RepublishFrom,
    cluster: &C,
) -> Result<Republished, RepublishError> {
    let router = config.new_router()?;
    // On a connection of its own: a query that the role may not run would abort the transaction.
    let system_id = identity::system_id(&Control::connect(&config.postgres).await?, config).await?;
    let (control, tables) = begin(config, from).await?;
    let client = control.client();
    if let Some(holder) = reader(client, config).await? {
        return Err(RepublishError::Running { slot: config.slot.clone(), holder });
    }
    let source = SourceName { system_id, slot: config.slot.clone() };
    let publisher = cluster.connect(&source).await.map_err(RepublishError::Cluster)?;
    let mut sender = Sender {
        publisher,
        on_error: config.on_error,
        unacknowledged: VecDeque::new(),
        published: Republished::default(),
    };
    let mut outcome = Ok(());
    for table in &tables {
        outcome = publish_table(client, (table, &tables), (config, from, &router), &mut sender).await;
        if outcome.is_err() {
            break;
        }
    }
    if outcome.is_ok() {
        outcome = sender.settle(0).await;
    }
    sender.publisher.close().await;
    outcome.map(|()| sender.published)
}

/// Publishes the row with this id, also while the connector runs, and returns its topic. A dry run only routes it.
///
/// # Errors
/// [`RepublishError`], also if the row has an open dead letter, whose replay would publish it a second time.
pub async fn republish_row(config: &ConnectorConfig, id: &str, is_dry_run: bool) -> Result<String, RepublishError> {
    let failed = |source: Box<dyn std::error::Error + Send + Sync>| RepublishError::Row { id: id.to_owned(), source };
    let router = config.new_router()?;
    let system_id = identity::system_id(&Control::connect(&config.postgres).await?, config).await?;
    let (own, mut open) = (letters_source(config).await?, None);
    let cluster = letters::connect(config).await.map_err(|error| failed(error.into()))?;
    let searched = letters::each_open(&cluster, config, |letter| {
        if letter.event_id() == Some(id) && letter.source() == Some(&own) {
            open = Some(format!("{}:{}", letter.0.partition, letter.0.offset));
        }
    });
    match searched.await {
        Err(LetterError::Forbidden(_)) if config.on_error != OnError::DeadLetter => {}
        searched => drop(searched.map_err(|error| failed(error.into()))?),
    }
    cluster.shutdown().await;
    if let Some(place) = open {
        return Err(failed(format!("it has an open dead letter; run `pillion dead-letter replay {place}`").into()));
    }
    let (control, tables) = begin(config, &RepublishFrom::Id(id.to_owned())).await?;
    let table = selection::holder(control.client(), &tables, config, id).await?;
    let (columns, name, key) = (table.columns(&[]), table.quoted(), identifier(&config.router.event_id));
    let query = format!("select {columns} from {name} where {} and {key} = {} limit 1", table.filter, literal(id));
    let row = table.rows(control.client(), &query).await?.next().await?;
    let row = row.ok_or_else(|| failed("the publication's row filter excludes it".into()))?;
    // With its original time, an old event might be deleted by retention at once.
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let layout = with_schemas(control.client(), config, &table.relation, router.layout(&table.relation)?).await?;
    let event = router.route(&layout, &row, now_ms).map_err(|error| failed(error.into()))?;
    let topic = event.topic.to_string();
    if !is_dry_run {
        let cluster = KafkaCluster::for_republishing(config);
        let source = SourceName { system_id, slot: config.slot.clone() };
        let publisher = cluster.connect(&source).await.map_err(RepublishError::Cluster)?;
        let (unacknowledged, published) = Default::default();
        let mut sender = Sender { publisher, on_error: OnError::Stop, unacknowledged, published };
        sender.send(event, id.to_owned()).await?;
        sender.settle(0).await?;
        sender.publisher.close().await;
    }
    Ok(topic)
}

/// A transaction in which everything is read, so that all tables are seen as of one moment.
async fn begin(config: &ConnectorConfig, from: &RepublishFrom) -> Result<(Control, Vec<Table>), RepublishError> {
    if config.capture.is_enabled() {
        return Err(RepublishError::Row { id: String::new(), source: super::outbox_only::NO_OUTBOX.into() });
    }
    let control = Control::connect(&config.postgres).await?;
    let mut begin = stored::begin(None);
    if let RepublishFrom::Lsn(_) = from {
        // The commits are collected in a temporary table.
        begin = begin.replace("READ ONLY", "READ WRITE");
    }
    control.client().batch_execute(&begin).await?;
    let tables = TableReader::new(&config.tables, &config.publication).open(control.client()).await?;
    selection::prepare(control.client(), from).await?;
    Ok((control, tables))
}

async fn publish_table<P: Publisher>(
    client: &Client,
    (table, tables): (&Table, &[Table]),
    (config, from, router): (&ConnectorConfig, &RepublishFrom, &Router),
    sender: &mut Sender<P>,
) -> Result<(), RepublishError> {
    let layout = with_schemas(client, config, &table.relation, router.layout(&table.relation)?).await?;
    let Selection { rows, order, order_name, time, is_doubtful } =
        selection::selection(client, (table, tables), config, from).await?;
    if is_doubtful {
        tracing::warn!(
            table = %table.name(),
            "the identity column and the rows' times disagree, so events may be out of order. They are ordered by {order_name}"
        );
    }
    let columns = table.columns(&[&format!("(extract(epoch from {time}) * 1000)::int8")]);
    let mut rows = table.rows(client, &format!("select {columns} from {rows} order by {order}")).await?;
    while let Some(row) = rows.next().await? {
        publish_row(&row, &layout, (config, router), sender).await?;
    }
    Ok(())
}

/// `row` has the time in milliseconds, then the table's columns.
async fn publish_row<P: Publisher>(
    row: &[Cell],
    layout: &TableLayout,
    (config, router): (&ConnectorConfig, &Router),
    sender: &mut Sender<P>,
) -> Result<(), RepublishError> {
    let (time_ms, cells) = match row {
        [Cell::Text(time), cells @ ..] => (String::from_utf8_lossy(time).parse().unwrap_or(0), cells),
        _ => (0, row.get(1..).unwrap_or_default()),
    };
    let id = layout.id_of(cells).map(|id| String::from_utf8_lossy(&id).into_owned()).unwrap_or_default();
    match router.route(layout, cells, time_ms) {
        Ok(event) => sender.send(event, id).await,
        Err(source) if config.on_error == OnError::Stop => Err(RepublishError::Row { id, source: source.into() }),
        Err(source) => {
            sender.published.left_out.push(format!("{id}: {source}"));
            Ok(())
        }
    }
}

/// Sends in order and waits for acknowledgements in order.
struct Sender<P: Publisher> {
    publisher: P,
    on_error: OnError,
    /// Each event's id and topic.
    unacknowledged: VecDeque<(String, Arc<str>, P::Acknowledgement)>,
    published: Republished,
}

impl<P: Publisher> Sender<P> {
    async fn send(&mut self, event: OutboxEvent, id: String) -> Result<(), RepublishError> {
        let topic = Arc::clone(&event.topic);
        match self.hand_over(event).await {
            Ok(Some(acknowledgement)) => self.unacknowledged.push_back((id, topic, acknowledgement)),
            unwatched => {
                self.settle(0).await?;
                self.count(id, &topic, unwatched.map(drop))?;
            }
        }
        self.settle(UNACKNOWLEDGED_MAX).await
    }

    async fn hand_over(&mut self, event: OutboxEvent) -> Result<Option<P::Acknowledgement>, PublishError> {
        if !self.published.topics.contains_key(&*event.topic) {
            self.publisher.ensure_topic(&event.topic).await?;
            self.published.topics.insert(event.topic.to_string(), 0);
        }
        self.publisher.send(event, Asked::Alone).await
    }

    /// Waits until at most `rest` are not acknowledged.
    async fn settle(&mut self, rest: usize) -> Result<(), RepublishError> {
        while self.unacknowledged.len() > rest {
            let Some((id, topic, acknowledgement)) = self.unacknowledged.pop_front() else { break };
            self.count(id, &topic, acknowledgement.await.map(drop))?;
        }
        Ok(())
    }

    /// Takes in an event's fate, once that of all before it is known.
    fn count(&mut self, id: String, topic: &str, fate: Result<(), PublishError>) -> Result<(), RepublishError> {
        match fate {
            Ok(()) => *self.published.topics.entry(topic.to_owned()).or_default() += 1,
            Err(PublishError::RecordRefused(source)) => match self.on_error {
                OnError::Stop => return Err(RepublishError::Row { id, source }),
                _ => self.published.left_out.push(format!("{id}: {}", causes::text(&*source))),
            },
            Err(source) => return Err(RepublishError::Publish { from: id, source }),
        }
        Ok(())
    }
}
