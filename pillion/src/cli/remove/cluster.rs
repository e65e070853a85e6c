//! Removes a former subscription's group, and a former connector's progress and open dead letters.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use pillion_cdc::SourceName;
use pillion_cdc::admin::letters::{Letter, LetterId, LetterState, Resolver, scan_with_states};
use pillion_cdc::removal::{Object, Plan};
use pillion_cdc::subscription::RETAINED_TOPICS;
use pillion_client::{Client, ErrorCode};

use crate::cli::cluster::Cluster;
use crate::cli::configured::Configured;
use crate::cli::dead_letter::DEFAULT_TOPIC;

const LETTER_BYTES_MAX: usize = 2 << 20;
/// Repeating the command dismisses further letters.
const LETTERS_MAX: usize = 100_000;
const DELETE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct ClusterRemoval {
    /// `None` if the cluster is down, as it is when pillion itself is being removed.
    client: Option<Client>,
    group: Option<String>,
    progress_topics: Vec<String>,
    /// The open letters in each dead-letter topic.
    letters: Vec<(String, Vec<LetterId>)>,
}

impl ClusterRemoval {
    pub(super) async fn find(
        cluster: &Cluster,
        configured: &Configured,
        subscription: Option<&str>,
        source: Option<&SourceName>,
    ) -> Result<Self> {
        let client = match cluster.try_connect().await {
            Ok(client) => client,
            Err(error) if error.needs_other_settings() => return Err(cluster.explain(error)),
            Err(_) => return Ok(Self::default()),
        };
        let mut found = Self::default();
        if let Some(group) = subscription.map(|name| format!("pillion-subscription-{name}")) {
            let has_offsets = match client.admin().group_offsets(&group).await {
                Err(error) if error.error_code() == Some(ErrorCode::GroupIdNotFound) => false,
                offsets => !offsets?.is_empty(),
            };
            // Other clusters may have no settings for groups.
            let settings = client.admin().group_settings(&group).await.unwrap_or_default();
            let holds_topics = settings.iter().any(|setting| setting.is_set && setting.name == RETAINED_TOPICS);
            found.group = (has_offsets || holds_topics).then_some(group);
        }
        if let Some(source) = source {
            let suffix = format!("{}-{}", source.system_id, source.slot);
            let topics = client.admin().list_topics().await?.into_iter().map(|topic| topic.name);
            found.progress_topics =
                topics.filter(|name| name.ends_with(&suffix) && SourceName::is_progress_topic(name)).collect();
            let letter_topics = configured.connectors.iter().map(|(_, it)| &*it.dead_letter_topic);
            for topic in BTreeSet::from_iter(letter_topics.chain([DEFAULT_TOPIC])) {
                let ids = open_letters(&client, topic, &source.transactional_id()).await?;
                found.letters.extend((!ids.is_empty()).then(|| (topic.to_owned(), ids)));
            }
        }
        Ok(Self { client: Some(client), ..found })
    }

    pub(super) fn describe(&self, plan: &mut Plan) {
        if self.client.is_none() {
            plan.kept.push(
                "any consumer group and stored progress, because no broker responds; repeat this command when pillion runs".to_owned(),
            );
        }
        plan.objects.extend(self.group.iter().cloned().map(Object::Group));
        plan.objects.extend(self.progress_topics.iter().cloned().map(Object::Topic));
        for (topic, ids) in &self.letters {
            plan.losses.push(format!("open dead letters in {topic}, which are dismissed: {}", ids.len()));
        }
    }

    pub(super) async fn apply(self) -> Result<()> {
        let Some(client) = self.client else { return Ok(()) };
        for (topic, ids) in &self.letters {
            Resolver::open(&client, topic, LETTER_BYTES_MAX).await?.dismiss(ids).await?;
        }
        for topic in self.progress_topics {
            client
                .admin()
                .delete_topics(vec![topic], DELETE_TIMEOUT)
                .await?
                .into_iter()
                .try_for_each(|it| it.result)?;
        }
        if let Some(group) = self.group {
            client.admin().delete_groups(vec![group]).await?.into_iter().try_for_each(|it| it.result)?;
        }
        Ok(())
    }
}

async fn open_letters(client: &Client, topic: &str, source: &str) -> Result<Vec<LetterId>> {
    let mut ids = Vec::new();
    scan_with_states((client, client), topic, LETTER_BYTES_MAX, |record, state| {
        if state == Some(LetterState::Open) && Letter(record).source() == Some(source) && ids.len() < LETTERS_MAX {
            ids.push(Letter(record).id());
        }
    })
    .await?;
    Ok(ids)
}
