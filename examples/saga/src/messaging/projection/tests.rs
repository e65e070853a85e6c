use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{FutureProducer, FutureRecord};

use super::{Database, End, Positions, Projection, Said, assign, topics};
use crate::settings::Settings;

/// The idle timeout can cancel `next_batch` wherever it waits.
#[tokio::test]
async fn a_cancelled_read_loses_no_record() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("t", 1, 1).unwrap();
    let bootstrap_servers = cluster.bootstrap_servers();
    let producer: FutureProducer = topics::client(&bootstrap_servers).create().unwrap();
    for _ in 0..3 {
        producer.send(FutureRecord::<(), _>::to("t").payload("value"), Duration::ZERO).await.unwrap();
    }
    let settings = Settings {
        database_url: "postgresql://unused@127.0.0.1:1/unused".to_owned(),
        database_schema: "public".to_owned(),
        bootstrap_servers: bootstrap_servers.clone(),
        http_listen: String::new(),
        workers: 1,
        migrate_only: false,
    };
    let database = &Database::connect(&settings, "test").unwrap();
    let projection = Projection { bootstrap_servers: &bootstrap_servers, name: "test", events: &[], database };
    let consumer = projection.consumer(End::OfTopic).unwrap();
    assign(&consumer, &Positions::from([(("t".to_owned(), 0), 0)])).unwrap();

    let (mut said, mut count, deadline) = (Said::default(), 0, Instant::now() + Duration::from_secs(60));
    while said.ended.is_empty() {
        assert!(Instant::now() < deadline, "the end of the partition was not reached");
        count += projection.next_batch(&consumer, &mut said).now_or_never().map_or(0, |batch| batch.count);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(count, 3);
}
