//! The limits on frames, connections, parked fetches and unread responses.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use pillion_broker::{BrokerSnapshot, SimulatedDisk, SnapshotLimits};
use pillion_wire::frame::decode_response;
use pillion_wire::messages::describe_configs::DescribeConfigsResource;
use pillion_wire::messages::fetch::FetchPartition;
use pillion_wire::messages::metadata::MetadataRequestTopic;
use pillion_wire::messages::produce::PartitionProduceData;
use pillion_wire::messages::{
    ApiVersionsRequest, DescribeConfigsRequest, FetchRequest, MetadataRequest, ProduceRequest, ProduceResponse,
};
use pillion_wire::records::Compression;
use pillion_wire::{ErrorCode, Records};

use super::BUDGET;
use crate::support::{
    Client, Fetched, TestBroker, batch, batch_of, config, create_topic, eventually, fetch_request, frame, list_offset,
    produce, produce_request, read_all, record,
};

const TOO_LARGE: i16 = ErrorCode::MessageTooLarge as i16;

fn batch_with(bytes: usize) -> Bytes {
    batch_of(&[record(vec![7; bytes], 1_000)], Compression::None, None)
}

/// A request with one batch for each of the first partitions of `t`.
fn request_with(batches: &[&Bytes]) -> ProduceRequest {
    let mut request = produce_request("t", 0, None);
    let data = |(index, batch): (i32, &&Bytes)| PartitionProduceData {
        index,
        records: Some(Records::Bytes((*batch).clone())),
    };
    request.topic_data[0].partition_data = (0..).zip(batches).map(data).collect();
    request
}

fn fetch_of_all(partitions: i32, max_wait_ms: i32) -> FetchRequest {
    let mut request = FetchRequest { max_wait_ms, ..fetch_request("t", 0, 0) };
    let partition = |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    request.topics[0].partitions = (0..partitions).map(partition).collect();
    request
}

fn observed(broker: &TestBroker) -> BrokerSnapshot {
    broker.observer().snapshot(SnapshotLimits { topics: 0, groups: 0 }).expect("it runs")
}

fn is_served(client: &mut Client) -> bool {
    client.try_send(&ApiVersionsRequest::default(), 0).is_ok() && client.try_receive::<ApiVersionsRequest>(0).is_ok()
}

#[test]
fn a_large_produce_request_is_appended_batch_by_batch_and_only_its_oversized_batch_is_refused() {
    let broker = TestBroker::fresh(&[BUDGET]);
    let mut client = broker.client();
    let topic_id = create_topic(&mut client, "t", 5, &[]);
    let (full, oversized, small) = (batch_with(900_000), batch_with(3_000_000), batch(&["small"]));
    let mut request = request_with(&[&full, &oversized, &small, &Bytes::new(), &full, &small]);
    request.topic_data[0].topic_id = topic_id;
    for (offset, (version, acks)) in (0..).zip([(3, -1), (9, 1), (13, -1)]) {
        request.acks = acks;
        client.send(&request, version);
        client.send(&ApiVersionsRequest::default(), 0);
        let results = client.receive::<ProduceRequest>(version).responses.remove(0).partition_responses;
        client.receive::<ApiVersionsRequest>(0);
        let results: Vec<_> = results.iter().map(|one| (one.index, one.error_code, one.base_offset)).collect();
        let invalid = ErrorCode::InvalidRecord.code();
        assert_eq!(
            results,
            [(0, 0, offset), (1, TOO_LARGE, -1), (2, 0, offset), (3, invalid, -1), (4, 0, offset), (5, 3, -1)]
        );
    }
    let values: Vec<_> = read_all(&mut client, "t", 4).into_iter().map(|record| record.value).collect();
    assert_eq!(values, vec![Some(Bytes::from(vec![7; 900_000])); 3]);
}

#[test]
fn an_oversized_batch_takes_no_memory_while_it_arrives() {
    let broker = TestBroker::fresh(&[BUDGET]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[]);
    let bytes = frame(&produce_request("t", 0, Bytes::from(vec![0; 20_000_000])), 8, 1);
    let (most, rest) = bytes.split_at(bytes.len() - 1);
    client.send_bytes(most);
    eventually("receiving it", || observed(&broker).network.received_bytes > 20_000_000);
    assert_eq!(broker.request_bytes_in_use(), 0);
    client.send_bytes(rest);
    let response = client.receive_frame().expect("it is answered");
    let (_, response) = decode_response::<ProduceResponse>(&response, 8).expect("it decodes");
    assert_eq!(response.responses[0].partition_responses[0].error_code, TOO_LARGE);
}

#[test]
fn a_large_request_without_acknowledgement_gets_no_response_and_an_error_closes_its_connection() {
    let broker = TestBroker::fresh(&[BUDGET]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 2, &[]);
    let full = batch_with(900_000);
    client.send_unanswered(&ProduceRequest { acks: 0, ..request_with(&[&full, &full]) }, 9);
    eventually("appending it", || list_offset(&mut client, "t", 1, -1).offset == 1);
    client.send_unanswered(&ProduceRequest { acks: 0, ..request_with(&[&batch_with(2_000_000)]) }, 9);
    client.expect_closed();
}

#[test]
fn a_large_request_that_stalls_between_batches_times_out() {
    let broker = TestBroker::fresh(&[BUDGET, ("socket.frame.timeout.ms", "100")]);
    let mut client = broker.client();
    let bytes = frame(&produce_request("t", 0, Bytes::from(vec![0; 2_000_000])), 8, 1);
    client.send_bytes(&bytes[..1_000]);
    client.expect_closed();
}

#[test]
fn explicit_size_limits_take_precedence_over_the_budget() {
    let broker = TestBroker::fresh(&[BUDGET]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("max.message.bytes", "20000000")]);
    assert_eq!(produce(&mut client, "t", 0, batch_with(3_000_000)).error_code, 0);
    let beyond_the_budget = batch_with(9_000_000);
    let refused = produce(&mut client, "t", 0, beyond_the_budget.clone());
    assert_eq!(refused.error_code, TOO_LARGE);
    assert!(refused.error_message.is_some_and(|message| message.contains("memory.budget.bytes")));
    for setting in ["message.max.bytes", "socket.request.max.bytes"] {
        let broker = TestBroker::fresh(&[BUDGET, (setting, "20000000")]);
        create_topic(&mut broker.client(), "t", 1, &[("max.message.bytes", "20000000")]);
        assert_eq!(produce(&mut broker.client(), "t", 0, beyond_the_budget.clone()).error_code, 0, "{setting}");
    }
}

#[test]
fn other_requests_with_too_many_bytes_or_elements_close_their_connection() {
    let request = |count: usize, length: usize| {
        let topic = MetadataRequestTopic { name: Some("n".repeat(length)), ..Default::default() };
        MetadataRequest { topics: Some(vec![topic; count]), allow_auto_topic_creation: false, ..Default::default() }
    };
    let broker = TestBroker::fresh(&[BUDGET]);
    for refused in [request(100, 20_000), request(3_000, 10)] {
        let mut client = broker.client();
        client.send_bytes(&frame(&refused, 12, 1));
        client.expect_closed();
    }
    assert_eq!(broker.client().call(&request(2_000, 10), 12).topics.len(), 1);
    let broker = TestBroker::fresh(&[BUDGET, ("socket.request.max.bytes", "104857600")]);
    assert_eq!(broker.client().call(&request(100, 20_000), 12).topics.len(), 1);
}

#[test]
fn connections_beyond_the_budget_are_closed() {
    let broker = TestBroker::fresh(&[BUDGET]);
    let mut served = Vec::new();
    for _ in 0..210 {
        let mut client = broker.client();
        served.extend(is_served(&mut client).then_some(client));
    }
    assert_eq!(served.len(), 208);
}

#[test]
fn fetches_beyond_the_budget_are_answered_without_waiting_and_small_ones_still_wait() {
    let broker = TestBroker::fresh(&[BUDGET]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 300, &[]);
    // Two of these fit. The third is answered at once, and its response comes after theirs.
    let mut parked = broker.client();
    (0..2).for_each(|_| parked.send(&fetch_of_all(300, 600_000), 12));
    parked.send(&produce_request("t", 0, None), 12);
    eventually("parking both", || observed(&broker).apis.iter().any(|api| api.name == "Produce"));
    assert_eq!(client.call(&fetch_of_all(300, 600_000), 12).responses[0].partitions.len(), 300);
    client.send(&fetch_of_all(1, 600_000), 12);
    produce(&mut broker.client(), "t", 0, batch(&["new"]));
    assert!(!client.receive::<FetchRequest>(12).responses[0].partitions[0].bytes().is_empty());
    assert!(!parked.receive::<FetchRequest>(12).responses[0].partitions[0].bytes().is_empty());
}

#[test]
fn a_fetch_of_many_small_batches_is_complete_although_it_is_not_copied() {
    let broker = TestBroker::fresh(&[BUDGET]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 20, &[]);
    let small = batch_with(20_000);
    client.call(&request_with(&[&small; 20]), 12);
    let partitions = client.call(&fetch_of_all(20, 0), 12).responses.remove(0).partitions;
    assert_eq!(partitions.iter().filter(|partition| partition.bytes()[21..] == small[21..]).count(), 20);
}

#[test]
fn clients_that_do_not_read_their_responses_are_closed_and_one_that_reads_is_served() {
    let broker = TestBroker::fresh(&[BUDGET, ("log.durability", "async")]);
    let mut client = broker.client();
    let mut request =
        DescribeConfigsRequest { include_documentation: true, include_synonyms: true, resources: Vec::new() };
    for number in 0..100 {
        let resource_name = format!("topic-{number}");
        create_topic(&mut client, &resource_name, 1, &[]);
        request.resources.push(DescribeConfigsResource { resource_type: 2, resource_name, configuration_keys: None });
    }
    let mut stalled: Vec<_> = (0..10).map(|_| broker.client()).collect();
    assert!(stalled.iter_mut().all(is_served));
    let pipelined = frame(&request, 4, 1).repeat(20);
    stalled.iter_mut().for_each(|client| client.send_bytes(&pipelined));
    eventually("closing most of them", || observed(&broker).network.connections_open <= 4);
    drop(stalled);
    eventually("closing the others", || observed(&broker).network.connections_open == 1);
    assert_eq!(client.call(&request, 4).results.len(), 100);
}

#[test]
fn requests_wait_while_the_disk_holds_up_too_many_and_consumers_keep_running() {
    let disk = SimulatedDisk::new();
    let broker =
        TestBroker::try_start(Arc::new(disk.clone()), config(Path::new("/data"), &[BUDGET])).expect("it starts");
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[]);
    produce(&mut client, "t", 0, batch(&["first"]));
    let held = disk.hold_syncs_of("/data/t-0/00000000000000000000.log");
    let mut producers: Vec<_> = (0..4).map(|_| broker.client()).collect();
    for producer in &mut producers {
        (0..100).for_each(|_| producer.send(&produce_request("t", 0, batch(&["next"])), 12));
    }
    eventually("filling the account", || observed(&broker).appended_records > 200);
    assert_eq!(client.call(&fetch_of_all(1, 0), 12).responses[0].partitions[0].high_watermark, 1);
    assert!(observed(&broker).appended_records < 270);
    held.release();
    for producer in &mut producers {
        let mut code = || producer.receive::<ProduceRequest>(12).responses[0].partition_responses[0].error_code;
        assert!((0..100).all(|_| code() == 0));
    }
    assert_eq!(list_offset(&mut client, "t", 0, -1).offset, 401);
}
