//! Increments, expiry, and damage on either side.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};

use anyhow::Result;
use pillion_test_kit::{Pillion, wait_for};

use crate::scene::{Scene, consume, files, lines, now, produce, random_lines, start};

#[tokio::test]
async fn a_backup_uploads_only_the_new_data_also_after_a_restart_and_each_restores() -> Result<()> {
    let scene = Scene::new()?;
    // Longer than a socket's path may be.
    let server = scene.broker(&"d".repeat(120));
    let (mut broker, mut all, mut backups) = (start(server.clone()).await?, String::new(), Vec::new());
    for (count, uploaded) in [(4500, 2_000_000..3_000_000), (10, 5000..100_000), (10, 5000..100_000)] {
        let added = random_lines(count);
        produce(&broker, &added).await?;
        all += &added;
        let backup = now(&broker).json().await?;
        assert!(uploaded.contains(&backup["uploadedBytes"].as_u64().unwrap()), "{backup}");
        backups.push((backup["number"].to_string(), all.clone()));
    }
    broker.kill().await?;
    let broker = start(server).await?;
    now(&broker).succeed().await?;
    assert!(broker.metric("pillion_backup_uploaded_bytes_total").await? < 10_000.0);
    for (number, content) in backups {
        scene.command(&format!("restore --backup {number} --data-dir {number}")).succeed().await?;
        Pillion::new("log verify").arg(scene.path(&number)).succeed().await?;
        assert!(consume(&scene.broker(&number).start().await?, "numbers").await? == content, "backup {number}");
    }
    Ok(())
}

/// `scene.path("store")` must show the destination's objects.
pub(crate) async fn expiry(scene: &Scene) -> Result<()> {
    let mut broker = start(scene.broker("data").set(["backup.interval.ms=300", "backup.retention.ms=1000"])).await?;
    produce(&broker, &lines(1..=5)).await?;
    broker.cli("produce large").input(random_lines(500)).succeed().await?;
    let backup = now(&broker).json().await?;
    let bytes =
        || scene.objects(&backup, "chunks").iter().filter_map(|it| Some(it.metadata().ok()?.len())).sum::<u64>();
    assert!(bytes() > 250_000);
    broker.cli("topic delete large").succeed().await?;
    wait_for("expiry", || async { Ok((bytes() < 25_000).then_some(())) }).await?;
    broker.kill().await?;
    scene.command("backup verify --all").succeed().await?;
    scene.command("restore --data-dir restored").succeed().await?;
    assert_eq!(consume(&scene.broker("restored").start().await?, "numbers").await?, lines(1..=5));
    Ok(())
}

#[tokio::test]
async fn expired_backups_free_their_chunks_and_no_others() -> Result<()> {
    expiry(&Scene::new()?).await
}

#[tokio::test]
async fn a_damaged_or_missing_chunk_is_named_and_the_next_backup_replaces_it() -> Result<()> {
    let (scene, content) = (Scene::new()?, random_lines(50));
    let broker = start(scene.broker("data")).await?;
    produce(&broker, &content).await?;
    broker.cli("produce other").input("1\n").succeed().await?;
    let backup = now(&broker).json().await?;
    let chunk = scene.objects(&backup, "chunks").into_iter().max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    let restore = scene.command("restore --data-dir restored");
    let mut flipped = fs::read(&chunk)?;
    flipped[9000] ^= 1;
    for (replacement, problem) in
        [(Some(flipped), "is damaged"), (Some(Vec::new()), "is damaged"), (None, "is missing")]
    {
        replacement.map_or_else(|| fs::remove_file(&chunk), |bytes| fs::write(&chunk, bytes))?;
        for error in [scene.command("backup verify").fail().await?, restore.fail().await?] {
            assert!(error.contains(&format!("{} {problem}", chunk.display())), "{error}");
        }
    }
    assert!(scene.broker("restored").fail().await?.contains("pillion restore"), "the restore is unfinished");
    assert!(restore.fail().await?.contains("cannot restore numbers-0"));
    assert!(restore.clone().arg("--skip=numbers").fail().await?.contains("like orders-0"));
    scene.command("restore --data-dir salvaged --skip numbers-0").succeed().await?;
    let salvaged = scene.broker("salvaged").start().await?;
    assert_eq!([consume(&salvaged, "numbers").await?, consume(&salvaged, "other").await?], ["", "1\n"]);

    now(&broker).succeed().await?;
    fs::File::options().write(true).open(&chunk)?.set_len(100)?;
    now(&broker).succeed().await?;
    scene.command("backup verify --all").succeed().await?;
    restore.succeed().await?;
    let before = files(&scene.path("restored"));
    assert!(restore.fail().await?.contains("empty"));
    assert_eq!(files(&scene.path("restored")), before);
    assert_eq!(consume(&scene.broker("restored").start().await?, "numbers").await?, content);
    Ok(())
}

#[tokio::test]
async fn a_failed_upload_is_reported_and_its_chunks_are_sent_again() -> Result<()> {
    let scene = Scene::new()?;
    let broker = start(scene.broker("data")).await?;
    let backup = now(&broker).json().await?;
    let chunks = scene.objects(&backup, "chunks")[0].parent().unwrap().to_owned();
    fs::rename(&chunks, scene.path("aside"))?;
    fs::write(&chunks, "")?;
    produce(&broker, &lines(1..=5)).await?;
    let error = now(&broker).fail().await?;
    assert!(error.contains("the backup failed") && error.contains("chunks"), "{error}");
    assert!(broker.metric("pillion_backup_failures_total").await? >= 1.0);
    let seconds = backup["timeMs"].as_i64().unwrap() / 1000;
    assert_eq!(broker.metric("pillion_backup_last_success_timestamp_seconds").await?, seconds as f64);
    assert!(broker.get("/api/overview").await?.text.contains("the backup failed"));
    fs::remove_file(&chunks)?;
    now(&broker).succeed().await?;
    scene.command("restore --data-dir restored").succeed().await?;
    assert_eq!(consume(&scene.broker("restored").start().await?, "numbers").await?, lines(1..=5));
    Ok(())
}

#[tokio::test]
async fn a_damaged_segment_does_not_enter_a_backup() -> Result<()> {
    let scene = Scene::new()?;
    let broker = start(scene.broker("data")).await?;
    produce(&broker, &random_lines(5)).await?;
    let segment = "numbers-0/00000000000000000000.log";
    fs::File::options().write(true).open(broker.data().join(segment))?.write_all_at(b"!", 500)?;
    let error = now(&broker).fail().await?;
    assert!(error.contains(segment) && error.contains("damaged"), "{error}");
    assert_eq!(scene.command("backup list --json").json().await?.as_array().unwrap().len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_restore_warns_of_records_that_retention_will_delete() -> Result<()> {
    let scene = Scene::new()?;
    let broker = start(scene.broker("data")).await?;
    broker.cli("topic create numbers --config retention.ms=1").succeed().await?;
    produce(&broker, "1\n").await?;
    now(&broker).succeed().await?;
    let (_, _, warning) = scene.command("restore --data-dir restored").output().await?;
    assert!(warning.contains("records of numbers are older than retention.ms"), "{warning}");
    let server = scene.broker("restored").set(["log.retention.check.interval.ms=1"]);
    let mut rehearsal = server.clone().start().await?;
    assert_eq!(consume(&rehearsal, "numbers").await?, "1\n", "a rehearsal deletes nothing");
    rehearsal.terminate().await?;
    let resumed = server.arg(crate::scene::RESUME).start().await?;
    wait_for("retention", || async { Ok(consume(&resumed, "numbers").await?.is_empty().then_some(())) }).await?;
    Ok(())
}

#[tokio::test]
async fn a_destination_that_lists_no_backup_is_reported_and_loses_no_chunk() -> Result<()> {
    let scene = Scene::new()?;
    let mut broker = start(scene.broker("data")).await?;
    produce(&broker, "1\n").await?;
    let backup = now(&broker).json().await?;
    broker.kill().await?;
    let (chunks, manifest) = (scene.objects(&backup, "chunks"), scene.objects(&backup, "manifests").remove(0));
    chunks.iter().try_for_each(|chunk| fs::File::open(chunk)?.set_modified(std::time::UNIX_EPOCH))?;
    fs::rename(manifest.parent().unwrap(), scene.path("aside"))?;
    broker.restart().await?;
    assert!(broker.log_with("do not expire").await?.contains("the earlier backups are no longer at"));
    assert!(now(&broker).fail().await?.contains("--start-over"));
    assert_eq!(scene.objects(&backup, "chunks"), chunks);
    fs::rename(scene.path("aside"), manifest.parent().unwrap())?;
    broker.log_with("backup is complete").await?;
    scene.command("backup verify --all").succeed().await?;
    fs::rename(scene.path("store"), scene.path("deleted"))?;
    now(&broker).arg("--start-over").succeed().await?;
    scene.command("backup verify --all").succeed().await.map(drop)
}

#[tokio::test]
async fn a_shared_directory_keeps_backups_private_and_may_have_stray_files() -> Result<()> {
    let scene = Scene::new()?;
    fs::create_dir(scene.path("store"))?;
    let broker = start(scene.broker("data")).await?;
    let backup = now(&broker).json().await?;
    let (history, manifest) = (files(&scene.path("store")).remove(0), scene.objects(&backup, "manifests").remove(0));
    assert_eq!(history.metadata()?.mode() & 0o077, 0);
    fs::create_dir(history.join("manifests/old"))?;
    fs::copy(&manifest, history.join("manifests/old").join(manifest.file_name().unwrap()))?;
    ["..", "chunks", "manifests"].iter().try_for_each(|folder| fs::write(history.join(folder).join("Icon\r"), ""))?;
    assert_eq!(now(&broker).json().await?["history"], backup["history"]);
    assert_eq!(scene.command("backup verify --all --json").json().await?.as_array().unwrap().len(), 3);
    Ok(())
}

#[tokio::test]
async fn a_backup_reads_stored_chunks_back_and_replaces_an_unreadable_one() -> Result<()> {
    let scene = Scene::new()?;
    let broker = start(scene.broker("data")).await?;
    produce(&broker, &random_lines(50)).await?;
    let backup = now(&broker).json().await?;
    let chunk = scene.objects(&backup, "chunks").into_iter().max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    fs::File::options().write(true).open(chunk)?.write_all_at(&[0; 64], 9000)?;
    now(&broker).succeed().await?;
    assert!(broker.get("/api/overview").await?.text.contains("stored data was unreadable"));
    scene.command("backup verify --all").succeed().await.map(drop)
}

#[tokio::test]
#[ignore = "needs root"]
async fn as_root_a_restore_leaves_the_files_to_the_owner_of_the_directory_above() -> Result<()> {
    let scene = Scene::new()?;
    start(scene.broker("data")).await?.kill().await?;
    fs::create_dir(scene.path("state"))?;
    std::os::unix::fs::chown(scene.path("state"), Some(10001), Some(10001))?;
    scene.command("restore --data-dir state/new/data").succeed().await?;
    for folder in ["state", "state/new", "state/new/data", "state/new/data/__pillion_catalogue-0"] {
        assert!(files(&scene.path(folder)).iter().all(|file| file.metadata().unwrap().uid() == 10001), "{folder}");
    }
    Ok(())
}

#[tokio::test]
async fn backups_take_only_8_mib_from_a_large_budget_as_in_release_0_2() -> Result<()> {
    let scene = Scene::new()?;
    let broker = start(scene.broker("data").set([format!("memory.budget.bytes={}", 160 << 20)])).await?;
    let log = broker.log_with("limits derived from the memory budget").await?;
    assert!(log.contains(&(152 << 20).to_string()), "{log}");
    Ok(())
}
