//! Commands in a project's folder.

use anyhow::Result;
use pillion_test_kit::Pillion;

use super::Project;

#[tokio::test]
async fn the_file_in_the_current_folder_is_read_without_being_named() -> Result<()> {
    let project = Project::in_one_file("").await?;
    let running = project.in_folder("relay", "run").start().await?;
    running.log_with("using the project's configuration").await?;
    running.until_ready().await?;
    // These commands also work in a shell that lacks the databases' variables.
    for line in ["status", "health", "topic list", "dead-letter list"] {
        let (code, _, errors) = Pillion::new(line).current_dir(&project.folder).output().await?;
        assert!(code == 0 && errors.starts_with("Using pillion.toml\n"), "{line}: {errors}");
    }
    assert!(project.in_folder("relay", "outbox init").fail().await?.contains("--connector: orders, payments"));
    Ok(())
}

#[tokio::test]
async fn commands_use_the_databases_of_pillion_dev_only_while_it_runs() -> Result<()> {
    let folder = tempfile::tempdir()?;
    std::fs::set_permissions(&folder, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    let command = |line: &str| Pillion::new(line).current_dir(&folder);
    command("init shop").succeed().await?;
    let mut dev = command("dev --data-dir data --listen 127.0.0.1:0 --set ui.listen=127.0.0.1:0").start().await?;
    assert!(command("subscription failing shop").succeed().await?.contains("no event is failing"));
    assert!(command("setup --apply").fail().await?.contains("SHOP_DATABASE_URL is not set"));
    dev.terminate().await?;
    assert!(command("subscription failing shop").fail().await?.contains("SHOP_DATABASE_URL is not set"));
    Ok(())
}

#[tokio::test]
async fn a_command_in_a_subfolder_names_the_projects_file() -> Result<()> {
    let folder = tempfile::tempdir()?;
    Pillion::new("init shop").current_dir(&folder).succeed().await?;
    let subfolder = folder.path().join("src/handlers");
    std::fs::create_dir_all(&subfolder)?;
    let file = folder.path().canonicalize()?.join("pillion.toml");
    for line in ["subscription failing shop", "setup --apply", "run"] {
        let (code, _, errors) = Pillion::new(line).current_dir(&subfolder).output().await?;
        assert!(code != 0 && errors.contains(&format!("file is {}", file.display())), "{line}: {errors}");
    }
    Ok(())
}

#[tokio::test]
async fn the_defaults_line_of_0_5_0_changes_nothing_and_an_older_one_is_refused() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let command =
        |line: &str| Pillion::new(line).current_dir(&folder).envs([("SHOP_DATABASE_URL", "postgresql://a@b/c")]);
    command("init shop").succeed().await?;
    let file = folder.path().join("pillion.toml");
    let (generated, settings) = (std::fs::read_to_string(&file)?, command("config --json").json().await?);
    assert!(!generated.contains("defaults ="), "{generated}");

    std::fs::write(&file, format!("defaults = \"0.5\"\n{generated}"))?;
    assert_eq!(command("config --json").json().await?, settings);
    std::fs::write(&file, format!("defaults = \"0.4\"\n{generated}"))?;
    assert!(command("run").fail().await?.contains("upgrade steps"));
    Ok(())
}
