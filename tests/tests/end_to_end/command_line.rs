//! The command line as scripts rely on it.

use anyhow::{Result, ensure};
use pillion_test_kit::Pillion;
use pillion_test_postgres::HeldPort;

#[tokio::test(flavor = "multi_thread")]
async fn the_brokers_first_line_is_the_address_it_answers_at() -> Result<()> {
    let broker = Pillion::server("broker").start().await?;
    ensure!(broker.address().starts_with("127.0.0.1:"), "{}", broker.address());
    broker.cli("topic list").succeed().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_ends_the_broker_cleanly_and_keeps_its_topics() -> Result<()> {
    let mut broker = Pillion::server("broker").start().await?;
    broker.cli("topic create orders --partitions 3").succeed().await?;
    broker.terminate().await?;
    assert!(broker.data().join(".kafka_cleanshutdown").exists(), "a clean stop leaves its marker");
    broker.restart().await?;
    let listed = broker.cli("topic list").succeed().await?;
    assert!(listed.contains("orders"), "{listed}");
    let described = broker.cli("topic describe orders").succeed().await?;
    let partitions =
        described.lines().filter(|line| line.trim_start().starts_with(|first: char| first.is_ascii_digit())).count();
    assert!(partitions == 3, "{described}");
    broker.cli("topic delete orders").succeed().await?;
    let listed = broker.cli("topic list").succeed().await?;
    assert!(!listed.contains("orders"), "{listed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_is_answered_with_what_to_do() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let error = Pillion::server("broker --set num.partition=3").data(&folder).fail().await?;
    assert!(error.contains("num.partitions"), "{error}");
    let closed = HeldPort::any()?;
    let error = Pillion::new(&format!("topic list -b {} --timeout 1", closed.address())).fail().await?;
    assert!(error.contains(&closed.address().to_string()), "{error}");
    let broker = Pillion::server("broker").start().await?;
    let error = Pillion::server("broker").data(broker.data()).fail().await?;
    assert!(error.contains("in use"), "{error}");
    Ok(())
}
