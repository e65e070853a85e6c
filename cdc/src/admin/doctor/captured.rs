//! Doctor's checks for a connector with `capture=tables`: its tables, their topics and the schema registry.

use pillion_client::{Client as KafkaClient, ConfigResource, ErrorCode, Offset};
use pillion_trace_context::causes;

use super::{Finding, Found, Verdict, broker};
use crate::admin::stored_state::StoredState;
use crate::catalog::{TableSet, is_named};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::array;
use crate::postgres::{Client, Control, ControlError};
use crate::preflight::{Check, captured};
use crate::registry::Registry;
use crate::setup;
use crate::status::{StaleState, Staleness};

/// The most table names in one finding.
const NAMED_MAX: usize = 10;

impl Found {
    /// Checks the publication, the tables, their columns and the slot.
    pub(super) async fn captured(&mut self, client: &Client, config: &ConnectorConfig) -> Result<(), ControlError> {
        let tables = captured::load(client, config).await?;
        let mut problems = captured::check(client, config, &tables).await?;
        problems.extend(captured::slot(client, &config.slot).await?.map(|(_, problem)| problem));
        let is_first_start = captured::is_first_start(client, config).await?;
        for problem in problems {
            match problem.left_out() {
                _ if problem.is_fatal(is_first_start) => self.of(problem.check, Verdict::Failed, problem.message),
                Some(_) => {
                    self.of(problem.check, Verdict::Warning, format!("a table is left out: {}", problem.message))
                }
                None => self.of(problem.check, Verdict::Warning, problem.message),
            }
        }
        let names: Vec<String> = tables.catalog.tables.iter().map(|table| table.name().to_string()).collect();
        let owner = if setup::may_extend(&tables) { "" } else { "; --auto-init adds no tables to it" };
        let state = if tables.catalog.publication.is_some() { "published" } else { "can be published" };
        for (check, message) in [
            (Check::Publication, format!("{} publishes the captured operations{owner}", config.publication)),
            (Check::Tables, format!("{} {state}", list(&names))),
            (Check::Columns, "the column options fit the tables".to_owned()),
        ] {
            if self.0.iter().all(|found| found.check != check) {
                self.of(check, Verdict::Passed, message);
            }
        }
        self.warn(Check::Tables, captured::warnings(config, &tables));
        self.warn(Check::Publication, Vec::from_iter(unselected(client, config, &tables).await?));
        Ok(())
    }
}

/// A hint for a database that has the default slot of a table connector, but is checked as an outbox.
pub(super) async fn default_slot_hint(client: &Client) -> Result<Option<String>, ControlError> {
    let query =
        "select 1 from pg_replication_slots where slot_name = 'pillion_tables' and database = current_database()";
    let hint = "these checks are for an outbox, but slot pillion_tables belongs to a table connector. To check that, add --capture tables and its --table flags";
    Ok(client.query_opt(query, &[]).await?.map(|_| hint.to_owned()))
}

fn list(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// A warning about the tables that the publication lists in vain, for example after a rename.
async fn unselected(
    client: &Client,
    config: &ConnectorConfig,
    tables: &TableSet,
) -> Result<Option<String>, ControlError> {
    let query = "select r.prrelid::regclass::text from pg_publication_rel r join pg_publication p on p.oid = r.prpubid
        where p.pubname = $1 and not p.puballtables and r.prrelid not in (select unnest($2::oid[])) order by 1";
    let own = array(tables.catalog.members().map(|member| member.oid));
    let rows = client.query(query, &[&config.publication, &own]).await?;
    let names: Vec<String> = rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
    Ok((!names.is_empty()).then(|| {
        format!(
            "publication {} also lists {}, which the settings do not select. If a captured table was renamed, a running connector may still publish it to its old topic; put its new name in table.include.list",
            config.publication,
            list(&names)
        )
    }))
}

/// Checks the topics that the connector writes to, and the schema registry.
pub(super) async fn destinations(client: &KafkaClient, config: &ConnectorConfig) -> Vec<Finding> {
    let loading = async {
        let control = Control::connect(&config.postgres).await?;
        let loaded = tokio::try_join!(
            captured::load(control.client(), config),
            captured::is_first_start(control.client(), config)
        );
        loaded.map(|loaded| (loaded, control))
    };
    let Ok(Ok(((tables, is_first_start), control))) = tokio::time::timeout(broker::TIMEOUT, loading).await else {
        let message = "the topics are unknown, because the database cannot be queried".to_owned();
        return vec![Finding { check: Check::Topics, verdict: Verdict::Skipped, message }];
    };
    let options = &config.capture;
    // Each topic, with the reason why it would get a record without a key.
    let mut topics = Vec::new();
    for table in &tables.catalog.tables {
        let keyless = match captured::key(config, &tables, table).is_empty() {
            true => Some("its table has no key. Name one in message.key.columns".to_owned()),
            false => options.keyless_truncate_fix().map(|fix| format!("truncate events have none: {fix}")),
        };
        let is_refused = is_first_start && is_named(&config.tables, table.name());
        let verdict = if is_refused { Verdict::Failed } else { Verdict::Warning };
        topics.push((options.topic(tables.name(table)), keyless.map(|reason| (reason, verdict))));
    }
    let subject = topics.first().map(|(topic, _)| format!("{topic}-value"));
    topics.extend(options.has_transaction_metadata().then(|| (options.transaction_topic(), None)));
    topics.extend(options.heartbeat_interval.map(|_| (options.heartbeat_topic(), None)));
    let mut findings = Vec::new();
    for (topic, keyless) in &topics {
        let finding = check_topic(client, config, topic, keyless.as_ref()).await;
        findings.extend(finding.filter(|finding| !findings.contains(finding)));
    }
    for topic in options.compactable_topics(&captured::list(config, &tables)) {
        findings.extend(check_expiry(client, &topic).await);
    }
    if findings.is_empty() {
        findings.push(Finding::passed(Check::Topics, "the connector's topics exist or can be created".to_owned()));
    }
    // Another check reports progress that cannot be read.
    if let Ok(stored) = StoredState::read(&control, config).await {
        for (table, Staleness { state, reason }) in stored.stale(config, &captured::list(config, &tables)) {
            let message = match state {
                StaleState::Resynchronizing => format!("table {table} is being resynchronized: {reason}"),
                _ => format!("the records of table {table} may differ from its rows: {reason}"),
            };
            findings.push(Finding { check: Check::Topics, verdict: Verdict::Warning, message });
        }
    }
    if let Some(subject) = subject.filter(|_| options.uses_avro()) {
        findings.push(match async { Registry::new(&options.registry)?.check(&subject).await }.await {
            Ok(()) => Finding::passed(Check::Topics, "the schema registry is reachable".to_owned()),
            Err(error) => failed(causes::text(&error)),
        });
    }
    findings
}

/// Warns of a topic that loses the records of rows which have not changed for a time. One without records gets its policy
/// with the first.
async fn check_expiry(client: &KafkaClient, topic: &str) -> Option<Finding> {
    let admin = client.admin();
    let settings =
        admin.describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await.ok()?.pop()?.result.ok()?;
    let value = |name: &str| settings.iter().find(|entry| entry.name == name)?.value.as_deref();
    let is_limited = ["retention.ms", "retention.bytes"].into_iter().filter_map(value).any(|limit| limit != "-1");
    if !is_limited || !value("cleanup.policy")?.contains("delete") {
        return None;
    }
    let has_had_records = admin.list_offsets(topic, Offset::Latest).await.ok()?.iter().any(|end| end.offset > Some(0));
    let message = format!(
        "the records of topic {topic} expire, so a new copy of its table would lack rows. Run `pillion topic alter {topic} \
         --set cleanup.policy=compact`, and then `pillion cdc resync` for the table"
    );
    has_had_records.then_some(Finding { check: Check::Topics, verdict: Verdict::Warning, message })
}

async fn check_topic(
    client: &KafkaClient,
    config: &ConnectorConfig,
    topic: &str,
    keyless: Option<&(String, Verdict)>,
) -> Option<Finding> {
    let (admin, is_compacting) =
        (client.admin(), |name: &str, value: &str| name == "cleanup.policy" && value.contains("compact"));
    let is_compacted = match admin.describe_topics(&[topic.to_owned()]).await {
        Ok(_) => {
            // A user who may write need not be allowed to read the settings.
            let settings =
                admin.describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await.ok()?.pop()?.result.ok()?;
            settings.iter().any(|entry| is_compacting(&entry.name, entry.value.as_deref().unwrap_or_default()))
        }
        Err(error) if error.error_code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            return Some(failed(format!(
                "the connector is not authorized to use topic {topic}. Allow WRITE, DESCRIBE and CREATE on it"
            )));
        }
        Err(_) => match broker::creation(client, config, topic).await {
            finding if finding.verdict != Verdict::Passed => return Some(finding),
            _ => config.topic_creation.of(topic).configs.iter().any(|(name, value)| is_compacting(name, value)),
        },
    };
    keyless.filter(|_| is_compacted).map(|(reason, verdict)| {
        let message = format!(
            "topic {topic} is compacted and refuses records without a key, but {reason}, or use cleanup.policy=delete"
        );
        Finding { check: Check::Topics, verdict: *verdict, message }
    })
}

fn failed(message: String) -> Finding {
    Finding { check: Check::Topics, verdict: Verdict::Failed, message }
}
