//! `pillion log verify` on incomplete and damaged copies.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Pillion, output};

/// Runs a broker on `data`, writes one record to topic `t`, and stops it cleanly.
async fn write_directory(data: &Path, value: &str) -> Result<()> {
    let mut broker = Pillion::server("broker").data(data).start().await?;
    broker.cli("produce t").input(value).succeed().await.with_context(|| broker.log())?;
    broker.terminate().await
}

#[tokio::test]
async fn verify_exits_with_1_on_an_incomplete_copy_and_dump_escapes_records() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let data = parent.path().join("data");
    write_directory(&data, "red\x1b[31m\u{9b}2J\n").await?;
    let path = data.to_str().context("a path")?;
    let (code, dumped, _) = output(&["log", "dump", "--records", path]).await?;
    ensure!(code == 0 && dumped.contains("red") && !dumped.contains(['\x1b', '\u{9b}']), "{dumped:?}");
    ensure!(output(&["log", "verify", path]).await?.0 == 0);
    for name in ["t-0", "__pillion_catalogue-0", "meta.properties"] {
        let aside = parent.path().join(name);
        std::fs::rename(data.join(name), &aside)?;
        let (code, stdout, stderr) = output(&["log", "verify", path]).await?;
        ensure!(code == 1 && stdout.contains(&format!("DAMAGE: {path}/{name}: ")), "{name}: {stdout}{stderr}");
        std::fs::rename(aside, data.join(name))?;
    }
    Ok(())
}

#[tokio::test]
async fn consume_ends_with_an_error_at_a_damaged_batch() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let data = parent.path().join("data");
    write_directory(&data, "first\n").await?;
    let broker = Pillion::server("broker").data(&data).start().await?;
    let segment = std::fs::File::options().write(true).open(data.join("t-0/00000000000000000000.log"))?;
    std::os::unix::fs::FileExt::write_all_at(&segment, &[0x40], 5)?;
    let (code, stdout, stderr) = broker.cli("consume t -o start --exit-at-end").output().await?;
    ensure!(code == 1 && stdout.is_empty() && stderr.contains("cannot read t-0 at offset 0"), "{stdout}{stderr}");
    Ok(())
}

#[tokio::test]
async fn verify_accepts_a_compacted_catalogue() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let (data, topics) =
        (parent.path().join("data"), Vec::from_iter((0..50).map(|n| format!("{n}-{}", "x".repeat(200)))));
    let mut broker = Pillion::server("broker").data(&data).set(["log.cleaner.backoff.ms=100"]).start().await?;
    broker.cli("topic create").args(&topics).succeed().await?;
    // Compaction replaces the file.
    let first_segment =
        || std::fs::metadata(data.join("__pillion_catalogue-0/00000000000000000000.log")).map(|it| it.ino());
    let (original, mut retention_ms) = (first_segment()?, 1_000_000_000);
    while first_segment().is_ok_and(|segment| segment == original) {
        retention_ms += 1;
        ensure!(retention_ms < 1_000_000_500, "the catalogue is not compacted");
        broker.cli(&format!("topic alter --set retention.ms={retention_ms}")).args(&topics).succeed().await?;
    }
    broker.terminate().await?;
    Pillion::new("log verify").arg(&data).succeed().await.map(drop)
}
