//! The disk space that a resynchronization may take without a request.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pillion_client::{AclOperation, Admin, Client, ConfigResource};

use crate::capture::Layout;

const GIB: u64 = 1 << 30;
const TIMEOUT: Duration = Duration::from_secs(30);

/// A table's topic, and the cluster that stores it.
pub(super) struct Room {
    admin: Admin,
    topic: Arc<str>,
    record_overhead: u64,
}

impl Room {
    pub(super) fn new(client: &Client, layout: &Layout) -> Room {
        Room { admin: client.admin(), topic: Arc::clone(layout.topic()), record_overhead: layout.record_overhead() }
    }

    /// Whether the records fit into half of the fullest broker's free space, or into `fallback` bytes if that is unknown.
    pub(super) async fn fits(&self, records: u64, value_bytes: u64, fallback: Option<u64>) -> bool {
        let codec = self.topic_setting("compression.type").await;
        // The overhead is nearly the same in each record.
        let ratio = if codec.is_some_and(|codec| codec != "producer" && codec != "uncompressed") { 8 } else { 1 };
        let bytes = records.saturating_mul(self.record_overhead / ratio).saturating_add(value_bytes);
        self.free_bytes().await.map(|free| free / 2).or(fallback).is_none_or(|room| bytes <= room)
    }

    pub(super) async fn topic_setting(&self, name: &str) -> Option<String> {
        self.setting(ConfigResource::Topic(self.topic.to_string()), name).await
    }

    async fn setting(&self, resource: ConfigResource, name: &str) -> Option<String> {
        let entries = self.admin.describe_configs(vec![resource]).await.ok()?.pop()?.result.ok()?;
        entries.into_iter().find(|entry| entry.name == name)?.value
    }

    async fn free_bytes(&self) -> Option<u64> {
        // The cluster would log a denied request.
        let allowed = self.admin.cluster_operations().await.ok().filter(|allowed| *allowed != 0)?;
        let free_bytes = |broker| async move {
            let mut reserve = None;
            if allowed & (1 << AclOperation::DescribeConfigs as i32) != 0 {
                reserve = self
                    .setting(ConfigResource::Broker(broker), "log.min.free.bytes")
                    .await
                    .and_then(|it| it.parse().ok());
            }
            let disks = self.admin.describe_log_directories(broker).await.ok()?.into_iter();
            let reserve = |total: u64| reserve.unwrap_or((total / 20).clamp(GIB, 5 * GIB).min(total / 8));
            disks.filter_map(|disk| Some(disk.usable_bytes?.saturating_sub(reserve(disk.total_bytes?)))).min()
        };
        let brokers = self.admin.describe_cluster().await.ok()?.brokers.into_iter();
        join_all(brokers.map(|it| tokio::time::timeout(TIMEOUT, free_bytes(it.id))))
            .await
            .into_iter()
            .flatten()
            .flatten()
            .min()
    }
}
