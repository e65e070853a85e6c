//! The broker commits a small transaction with its Produce request, so a lost response may hide a commit.

use anyhow::Result;
use pillion_client::{
    Client, ClientConfig, ProducerConfig, ProducerRecord, TransactionError, TransactionOutcome, TransactionalConfig,
    TransactionalProducer,
};
use pillion_tests::cluster::{Cluster, Kind};
use pillion_tests::proxy::{Fault, PRODUCE};

use crate::scene::Scene;

const BATCH_BYTES: usize = 1000;

/// Commits one record of each size.
async fn commit(producer: &TransactionalProducer, sizes: &[usize]) -> Result<TransactionOutcome> {
    let record = |size| ProducerRecord {
        topic: "events".into(),
        partition: Some(0),
        value: Some(vec![0; size].into()),
        ..ProducerRecord::default()
    };
    let transaction = producer.begin().await?;
    transaction.send_last(sizes.iter().map(|size| (record(*size), None)).collect()).await?;
    Ok(transaction.commit())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_response_leaves_the_outcome_unknown_only_if_the_broker_has_committed() -> Result<()> {
    let broker = Cluster::start(&Kind::Pillion).await?;
    let config = ClientConfig {
        bootstrap_servers: vec![broker.proxy.address().to_string()],
        reads_whole_log: true,
        ..ClientConfig::default()
    };
    let client = Client::connect(config).await?;
    let producer = ProducerConfig { batch_size: BATCH_BYTES, ..ProducerConfig::default() };
    let producer =
        client.transactional_producer(TransactionalConfig { producer, ..TransactionalConfig::new("id") }).await?;
    commit(&producer, &[1]).await?.await?;
    let interrupt = async |fault, sizes: &[usize]| {
        let trap = broker.proxy.trap(PRODUCE, 1, fault);
        let outcome = commit(&producer, sizes).await?;
        trap.sprung().await;
        broker.proxy.cut();
        anyhow::Ok(outcome.await)
    };
    interrupt(Fault::Hold, &[1]).await??;
    // Two batches of one partition need two requests, and the first must not commit.
    interrupt(Fault::LoseAnswer, &[BATCH_BYTES, BATCH_BYTES]).await??;
    let outcome = interrupt(Fault::LoseAnswer, &[1]).await?;
    assert!(matches!(outcome, Err(TransactionError::OutcomeUnknown { .. })), "{outcome:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connector_repeats_nothing_after_a_lost_produce_request_or_response() -> Result<()> {
    let mut scene = Scene::set().await?;
    for fault in [Fault::LoseAnswer, Fault::Hold, Fault::LoseAnswer] {
        let trap = scene.broker.proxy.trap(PRODUCE, 2, fault);
        scene.until_sprung(&trap).await?;
        scene.broker.proxy.cut();
        scene.events_arrive(50).await?;
    }
    scene.end().await
}
