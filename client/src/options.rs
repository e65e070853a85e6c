//! Client settings for clusters that restrict their clients, as managed services do.

use std::time::Duration;

/// Settings beyond [`crate::ClientConfig`], for [`crate::Client::connect_with`]. New options of the client, its
/// producers and its consumers are added here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOptions {
    /// `connections.max.idle.ms`: a connection without requests for this long is closed, and opened again when it is
    /// needed. `None` keeps it open. The default is 3 minutes, because some load balancers silently drop a connection
    /// after 4.
    pub connections_max_idle: Option<Duration>,
    /// `max.request.size`: the largest Produce request in bytes, measured before compression. A record that cannot fit
    /// fails with [`crate::ProduceError::RecordTooLarge`]. With `None`, the default, a request holds up to 8 MiB of
    /// batches, or one larger batch.
    pub max_request_size: Option<usize>,
    /// Whether the client shuts down when a broker reports another cluster id than the one it first saw. Every new
    /// connection is then checked before it is used. By default the client logs a warning and follows the new cluster.
    pub stop_on_cluster_change: bool,
    /// The most bytes of a response that are kept in memory; at least 1 KiB is. The rest of a longer response is
    /// discarded, and its request fails with [`crate::ConnectionError::Decode`]. With `None`, the default, a response
    /// may have 100 MiB.
    pub max_response_size: Option<usize>,
    /// Whether connecting fails within a second, with [`crate::ClientError::Connection`], if every bootstrap server refuses the
    /// connection or has an unknown host name, or if one lacks an API that connecting needs. By default they are retried
    /// until the request timeout. A client that has connected always retries.
    pub fail_if_unreachable: bool,
    /// Whether producers leave the creation of topics to the caller. They then never ask a broker to create one, and the
    /// records for a topic that was deleted or recreated since their first one fail with UNKNOWN_TOPIC_ID.
    pub keeps_topics: bool,
    /// Whether a pillion broker with `transaction.visibility=committed` shows this client its logs as they are.
    pub reads_whole_log: bool,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connections_max_idle: Some(Duration::from_secs(180)),
            max_request_size: None,
            stop_on_cluster_change: false,
            max_response_size: None,
            fail_if_unreachable: false,
            keeps_topics: false,
            reads_whole_log: false,
        }
    }
}
