//! A share consumer of partition 0 of one topic, and the brokers and requests that the share tests have in common.

use std::path::Path;
use std::sync::Arc;

use pillion_broker::SimulatedDisk;
use pillion_wire::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use pillion_wire::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use pillion_wire::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use pillion_wire::messages::share_fetch::{AcknowledgementBatch, FetchPartition, FetchTopic};
use pillion_wire::messages::{
    DescribeShareGroupOffsetsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest,
};
use pillion_wire::{ErrorCode, Records};
use uuid::Uuid;

use crate::support::{Client, TestBroker, batch, config, create_topic, eventually, produce, records_of};

pub(crate) const GROUP: &str = "workers";
pub(crate) const TOPIC: &str = "jobs";
pub(crate) const STATE_TOPIC: &str = "__share_group_state";
pub(crate) const GROUP_RESOURCE: i8 = 32;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

pub(crate) const SETTINGS: [(&str, &str); 4] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.share.min.record.lock.duration.ms", "1000"),
];

/// A first offset, a last offset and the acknowledgement types.
pub(crate) type Range<'a> = (i64, i64, &'a [i8]);

pub(crate) fn start_on(disk: &SimulatedDisk, settings: &[(&str, &str)]) -> TestBroker {
    let settings = [&SETTINGS, settings].concat();
    TestBroker::try_start(Arc::new(disk.clone()), config(Path::new("/data"), &settings)).expect("the broker starts")
}

/// Creates the topic with one batch of `values`, and has the group start at its beginning.
pub(crate) fn queue(broker: &TestBroker, values: &[&str]) -> (Client, Uuid) {
    let mut client = broker.client();
    let topic_id = create_topic(&mut client, TOPIC, 1, &[("retention.ms", "-1")]);
    configure(&mut client, &[("share.auto.offset.reset", "earliest")]);
    if !values.is_empty() {
        assert_eq!(produce(&mut client, TOPIC, 0, batch(values)).error_code, 0);
    }
    (client, topic_id)
}

pub(crate) fn configure(client: &mut Client, settings: &[(&str, &str)]) {
    assert_eq!(alter(client, (GROUP_RESOURCE, GROUP), settings), 0);
}

pub(crate) fn alter(client: &mut Client, (resource_type, name): (i8, &str), settings: &[(&str, &str)]) -> i16 {
    let set = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        config_operation: 0,
        value: Some((*value).into()),
    };
    let resource =
        AlterConfigsResource { resource_type, resource_name: name.into(), configs: settings.iter().map(set).collect() };
    client.call(&IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }, 1).responses[0]
        .error_code
}

/// The start offset and the lag of each of the group's partitions.
pub(crate) fn progress(client: &mut Client) -> Vec<(i64, i64)> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: None }];
    let (request, mut topics) = (DescribeShareGroupOffsetsRequest { groups }, Vec::new());
    eventually("loading the share state", || {
        let group = client.call(&request, 1).groups.remove(0);
        topics = group.topics;
        group.error_code == 0
    });
    topics.iter().flat_map(|topic| &topic.partitions).map(|one| (one.start_offset, one.lag)).collect()
}

/// The offset and the delivery count of each acquired record, all of which must be in the response.
pub(crate) fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i16)> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let mut acquired = Vec::new();
    for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
        assert_eq!((partition.error_code, partition.acknowledge_error_code), (0, 0), "{partition:?}");
        let Records::Bytes(bytes) = &partition.records else { panic!("a decoded response has its bytes") };
        let sent: Vec<i64> = records_of(bytes, 0).iter().map(|record| record.offset).collect();
        for range in &partition.acquired_records {
            assert!((range.first_offset..=range.last_offset).all(|offset| sent.contains(&offset)));
            acquired.extend((range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count)));
        }
    }
    acquired
}

pub(crate) struct Consumer {
    pub(crate) client: Client,
    member_id: String,
    topic_id: Uuid,
    pub(crate) epoch: i32,
}

impl Consumer {
    pub(crate) fn join(broker: &TestBroker, member_id: &str, topic_id: Uuid) -> Self {
        Self::join_on(broker.client(), member_id, topic_id)
    }

    pub(crate) fn join_on(client: Client, member_id: &str, topic_id: Uuid) -> Self {
        let mut consumer = Self { client, member_id: member_id.to_owned(), topic_id, epoch: 0 };
        consumer.client.call(&FindCoordinatorRequest { key: GROUP.into(), ..Default::default() }, 3);
        eventually("joining", || consumer.heartbeat(0) == 0);
        consumer
    }

    fn heartbeat(&mut self, member_epoch: i32) -> i16 {
        let (member_id, subscribed_topic_names) = (self.member_id.clone(), Some(vec![TOPIC.to_owned()]));
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id,
            member_epoch,
            rack_id: None,
            subscribed_topic_names,
        };
        self.client.call(&request, 1).error_code
    }

    /// Closes the session and leaves the group.
    pub(crate) fn leave(mut self) {
        self.epoch = -1;
        assert_eq!(self.acknowledge(&[]), ErrorCode::None.code());
        assert_eq!(self.heartbeat(-1), 0);
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// The session's next fetch, which waits for records.
    pub(crate) fn fetch_request(&mut self, ranges: &[Range<'_>]) -> ShareFetchRequest {
        let partitions = vec![FetchPartition { partition_index: 0, acknowledgement_batches: batches(ranges) }];
        ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: 60_000,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions }],
            ..ShareFetchRequest::default()
        }
    }

    /// Waits for records.
    pub(crate) fn fetch(&mut self) -> Vec<(i64, i16)> {
        self.begin_fetch();
        self.end_fetch()
    }

    pub(crate) fn begin_fetch(&mut self) {
        let request = self.fetch_request(&[]);
        self.client.send(&request, 2);
    }

    pub(crate) fn end_fetch(&mut self) -> Vec<(i64, i16)> {
        acquired(&self.client.receive::<ShareFetchRequest>(2))
    }

    /// Fetches without waiting.
    pub(crate) fn poll(&mut self) -> Vec<(i64, i16)> {
        let request = ShareFetchRequest { max_wait_ms: 0, ..self.fetch_request(&[]) };
        acquired(&self.client.call(&request, 2))
    }

    pub(crate) fn acknowledge_request(&mut self, ranges: &[Range<'_>]) -> ShareAcknowledgeRequest {
        let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: batches(ranges) }];
        ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.next_epoch(),
            is_renew_ack: ranges.iter().any(|(.., types)| types.contains(&RENEW)),
            topics: vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }],
        }
    }

    /// Returns the error of the request, or else of the partition.
    pub(crate) fn acknowledge(&mut self, ranges: &[Range<'_>]) -> i16 {
        let request = self.acknowledge_request(ranges);
        let response = self.client.call(&request, 2);
        response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
    }
}

fn batches(ranges: &[Range<'_>]) -> Vec<AcknowledgementBatch> {
    let batch = |&(first_offset, last_offset, types): &Range<'_>| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: types.to_vec(),
    };
    ranges.iter().map(batch).collect()
}
