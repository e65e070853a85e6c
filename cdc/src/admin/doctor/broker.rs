//! Whether the cluster can be published to.

use std::time::Duration;

use pillion_client::{AclOperation, Client, ErrorCode, NewTopic, TransactionalConfig};
use pillion_trace_context::causes;

use super::{Finding, Reporter, Verdict, captured};
use crate::admin::letters::access::permits;
use crate::config::{ConnectorConfig, Delivery};
use crate::preflight::Check;
use crate::progress::{SourceName, system_id_of};
use crate::publish::{KafkaCluster, create_topic, progress_topic};

/// Longest wait for an answer. A cluster that takes longer is as good as away.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
const CHECKED_TOPICS_MAX: usize = 50;
/// Stands for the topics that rows are routed to.
const TOPIC: &str = "outbox.event.pillion-doctor";

/// Stands for the database's system id in the name of a progress topic.
const SYSTEM_ID: &str = "0000000000000000000";

/// Connects, and asks for what a connector would do, without leaving a topic behind.
pub(super) async fn check(config: &ConnectorConfig, reporter: &Reporter<'_>) -> Vec<Finding> {
    let servers = config.bootstrap_servers.join(",");
    let cluster = KafkaCluster::new(config);
    let connecting = tokio::time::timeout(TIMEOUT, cluster.command_client()).await;
    let reason = match connecting {
        Ok(Ok(client)) => {
            let mut findings = vec![Finding::passed(Check::Broker, servers)];
            reporter.report(&findings);
            match config.capture.is_enabled() {
                true => findings.extend(captured::destinations(&client, config).await),
                false => findings.push(creation(&client, config, TOPIC).await),
            }
            findings.extend(progress(&client, config).await);
            if config.recovers() {
                findings.extend(unreadable_topic(&client).await);
            }
            reporter.report(&findings);
            findings.push(transactions(&client, config).await);
            client.shutdown().await;
            return findings;
        }
        Ok(Err(error)) => causes::text(&error),
        Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
    };
    let message = format!(
        "no broker is reachable at {servers} ({reason}). Check bootstrap.servers, or start one with `pillion broker` or `pillion run`. Until then, the slot cannot be compared with the stored progress"
    );
    vec![Finding { check: Check::Broker, verdict: Verdict::Failed, message }]
}

/// Whether `topic` could be created.
pub(super) async fn creation(client: &Client, config: &ConnectorConfig, topic: &str) -> Finding {
    let settings = config.topic_creation.of(topic);
    let wanted = NewTopic {
        partitions: settings.partitions,
        replication_factor: settings.replication_factor,
        configs: settings.configs,
        ..NewTopic::new(topic)
    };
    let outcome = create_topic(&client.admin(), wanted, &config.topic_creation, true).await;
    let Err(error) = outcome else { return Finding::passed(Check::Topics, "missing topics can be created".to_owned()) };
    match error.error_code() {
        Some(ErrorCode::TopicAlreadyExists) => Finding::passed(Check::Topics, "missing topics can be created".to_owned()),
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => Finding {
            check: Check::Topics,
            verdict: Verdict::Warning,
            message: "the connector is not authorized to create topics. Allow CREATE on the topics, or create the event topics, the progress topic and the dead-letter topic in advance".to_owned(),
        },
        _ => Finding {
            check: Check::Topics,
            verdict: Verdict::Failed,
            message: format!(
                "topics cannot be created ({}). Check topic.creation.default.partitions, topic.creation.default.replication.factor, and any other topic.creation.default.* setting that the cluster's policy requires",
                causes::text(&error)
            ),
        },
    }
}

/// A recovery compares the table with the topics, so it must read those that the connector may write.
async fn unreadable_topic(client: &Client) -> Option<Finding> {
    for topic in client.admin().list_topics().await.ok()?.iter().take(CHECKED_TOPICS_MAX).map(|it| &it.name) {
        if permits(client, topic, &[AclOperation::Read]).await.ok()? == Some(false)
            && permits(client, topic, &[AclOperation::Write]).await.ok()? == Some(true)
        {
            let message = format!(
                "on.gap=recover reads the event topics and the dead letters, but the connector may not read {topic}. For the default names, run `pillion acl grant USER --operation read --topic 'outbox.*'`"
            );
            return Some(Finding { check: Check::Topics, verdict: Verdict::Warning, message });
        }
    }
    None
}

/// Checks the slot's progress topics if there are any, and otherwise that the connector can create one.
async fn progress(client: &Client, config: &ConnectorConfig) -> Vec<Finding> {
    if config.delivery == Delivery::AtLeastOnce {
        return Vec::new();
    }
    let finding = |verdict, message| Finding { check: Check::Topics, verdict, message };
    let name = |id: &str| config.kafka.progress_topic(&SourceName { system_id: id.into(), slot: config.slot.clone() });
    let (admin, creation) = (client.admin(), &config.topic_creation);
    let mut existing = admin.list_topics().await.unwrap_or_default();
    existing.retain(|topic| system_id_of(&topic.name, &config.slot).is_some_and(|id| name(id) == topic.name));
    if !existing.is_empty() {
        let mut findings = Vec::new();
        for topic in existing {
            let warning = progress_topic::unsafe_settings(&admin, &topic.name, creation).await;
            findings.extend(warning.map(|warning| finding(Verdict::Warning, warning)));
        }
        return findings;
    }
    let Err(error) = progress_topic::create(&admin, &name(SYSTEM_ID), creation, true).await else { return Vec::new() };
    let message = format!(
        "the progress topic {} cannot be created ({}). Create it with cleanup.policy=compact, or set progress.topic.prefix and topic.creation.default.* to values that the cluster allows",
        name("<system id>"),
        causes::text(&error)
    );
    vec![finding(Verdict::Failed, message)]
}

async fn transactions(client: &Client, config: &ConnectorConfig) -> Finding {
    if config.delivery == Delivery::AtLeastOnce {
        return Finding::passed(Check::Transactions, "not needed: delivery is at-least-once".to_owned());
    }
    // A name of its own, for the connector's own would stop a connector that runs.
    let id = format!("pillion-doctor-{}", config.slot);
    let wanted = TransactionalConfig { max_block: TIMEOUT, ..KafkaCluster::new(config).transactional_config(id) };
    match client.transactional_producer(wanted).await {
        Ok(_) => Finding::passed(Check::Transactions, "supported".to_owned()),
        Err(error) if error.error_code() == Some(ErrorCode::InvalidTransactionTimeout) => Finding {
            check: Check::Transactions,
            verdict: Verdict::Failed,
            message: format!(
                "transaction.timeout.ms={} exceeds the broker's transaction.max.timeout.ms. Lower transaction.timeout.ms",
                config.kafka.transaction_timeout.as_millis()
            ),
        },
        Err(error) => Finding {
            check: Check::Transactions,
            verdict: Verdict::Failed,
            message: format!(
                "the connector cannot use transactions on this cluster ({}). Allow WRITE and DESCRIBE on transactional ids with the prefix pillion-, or set delivery=at-least-once",
                causes::text(&error)
            ),
        },
    }
}
