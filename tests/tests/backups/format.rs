//! Stored backups of each format version, and manifests that pillion did not write.

use std::fs;

use anyhow::Result;
use pillion_test_kit::{succeed, tool};

use crate::scene::{EVENTS, Scene, assert_keys, consume, files};

/// tests/README.md describes its content.
pub(crate) async fn version_1() -> Result<Scene> {
    let scene = Scene::new()?;
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/backups/version-1.tar.gz");
    succeed(tool("tar").args(["-xzf", archive, "-C"]).arg(scene.path(""))).await?;
    Ok(scene)
}

#[tokio::test]
async fn a_backup_of_version_1_restores_whole() -> Result<()> {
    let scene = version_1().await?;
    scene.command("backup verify --all").succeed().await?;
    scene.command("restore --data-dir data").succeed().await?;
    assert!(fs::read_to_string(scene.path("data/restored.json"))?.contains("pillion_backup_"));
    let broker = scene.broker("data").set(["offsets.retention.minutes=2000000000"]).start().await?;
    assert_keys(&broker, EVENTS, 20).await?;
    assert!(consume(&broker, "numbers").await? == (11..=2400).map(|n| format!("{n:01000}\n")).collect::<String>());
    assert!(broker.cli("topic describe numbers").succeed().await?.contains("123456789"));
    assert!(broker.cli("user list").succeed().await?.contains("alice"));
    assert_eq!(broker.cli("consume numbers --group billing -n 1 -f %o").succeed().await?, "15");
    Ok(())
}

#[tokio::test]
async fn an_altered_manifest_is_refused_and_nothing_is_written_elsewhere() -> Result<()> {
    let scene = version_1().await?;
    let path = files(&files(&scene.path("store"))[0].join("manifests")).pop().unwrap();
    let original = fs::read(&path)?;
    let text = String::from_utf8(zstd::decode_all(&original[..])?)?;
    let altered = |old: &str, new: &str| zstd::encode_all(text.replace(old, new).as_bytes(), 1).unwrap();
    let outside = scene.path("outside-0").display().to_string();
    for (manifest, problem) in [
        (altered("numbers-0", "../outside-0"), "outside-0"),
        (altered("numbers-0", &outside), "outside-0"),
        (altered(r#""chunks":[""#, r#""chunks":["../"#), "is damaged"),
        (altered(r#""baseOffset":0,"bytes":"#, r#""baseOffset":0,"bytes":99999999"#), "is damaged"),
        (altered(r#""version":1"#, r#""version":2"#), "format version 2"),
        (original[..original.len() - 2].to_vec(), "is damaged"),
        (Vec::new(), "is damaged"),
    ] {
        fs::write(&path, manifest)?;
        let error = scene.command("restore --data-dir data").fail().await?;
        assert!(error.contains(problem), "{error}");
        assert_eq!(files(&scene.path("")), [scene.path("data"), scene.path("store")]);
    }
    Ok(())
}
