//! A restarted broker whose coordinators have not begun to read their logs.

use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Waker};

use pillion_broker::{Broker, SimulatedDisk, Unready};
use pillion_wire::ErrorCode;
use pillion_wire::messages::{ListGroupsRequest, ListTransactionsRequest};
use tokio::runtime::{Builder, Runtime};

use crate::groups::member::join_request;
use crate::support::{Client, PATIENCE, TestBroker, config, eventually};
use crate::transactions::producer::{ID, SETTINGS, coordinator, end_request, init_request};

/// Occupies the runtime's only blocking thread until the result is dropped.
fn occupy(runtime: &Runtime) -> mpsc::Sender<()> {
    let ((begin, begun), (release, released)) = (mpsc::channel(), mpsc::channel());
    runtime.spawn_blocking(move || begin.send(()).map(|()| released.recv()));
    begun.recv_timeout(PATIENCE).expect("the earlier work ends");
    release
}

#[test]
fn coordinators_report_that_they_are_loading_from_the_first_request() {
    let (disk, config) = (Arc::new(SimulatedDisk::new()), || config(Path::new("/data"), &SETTINGS));
    let first = TestBroker::try_start(disk.clone(), config()).expect("the broker starts");
    coordinator(&first);
    first.stop();

    let runtime = Builder::new_multi_thread().worker_threads(1).max_blocking_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime can be made");
    let (_entered, mut start, mut started) = (runtime.enter(), pin!(Broker::start_on(disk, config())), None);
    // The blocking work that the last step of the start spawns stays queued.
    eventually("the start", || {
        let occupied = occupy(&runtime);
        if let Poll::Ready(broker) = start.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            started = Some((broker.expect("the broker starts"), occupied));
        }
        started.is_some()
    });
    let (broker, occupied) = started.expect("it has started");
    let mut client = Client::connect(broker.address());
    let codes = [
        client.call(&join_request("billing", ""), 5).error_code,
        client.call(&end_request((0, 0), true), 4).error_code,
        client.call(&ListGroupsRequest::default(), 4).error_code,
        client.call(&ListTransactionsRequest::default(), 0).error_code,
    ];
    assert_eq!(codes, [ErrorCode::CoordinatorLoadInProgress.code(); 4]);
    assert_eq!(broker.observer().unready(), ["consumer groups", "transactional ids"].map(Unready::Loading));

    drop(occupied);
    eventually("readiness", || broker.observer().unready().is_empty());
    assert_eq!(client.call(&init_request(ID), 4).error_code, 0);
    runtime.block_on(broker.shutdown()).expect("the stop is clean");
}
