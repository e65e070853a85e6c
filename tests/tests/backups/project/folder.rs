//! Commands in a project's folder.

use anyhow::Result;
use pillion_test_kit::Pillion;

use super::Project;

#[tokio::test]
async fn only_a_file_with_the_newer_defaults_is_read_without_being_named() -> Result<()> {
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

    project.edit("pillion.toml", "\ndefaults =", "\n# defaults =")?;
    for line in ["setup --apply", "subscription failing orders"] {
        let error = project.in_folder("relay", line).fail().await?;
        assert!(error.contains("add --config pillion.toml") && !error.contains("Using"), "{error}");
    }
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
async fn run_and_its_check_read_a_file_whose_defaults_line_is_missing_or_misspelled() -> Result<()> {
    let project = Project::in_one_file("").await?;
    let command = |line: &str| project.in_folder("relay", line);
    project.edit("pillion.toml", "\ndefaults =", "\ndefault =")?;
    for line in ["config check", "run"] {
        let (code, output, errors) = command(line).output().await?;
        assert!(code == 1 && (output + &errors).contains("did you mean defaults?"), "{line}: {errors}");
    }

    project.edit("pillion.toml", "\ndefault =", "\n# defaults =")?;
    assert!(command("config check").succeed().await?.contains("other commands need --config pillion.toml"));
    let running = command("run").start().await?;
    project.send(1..=1).await?;
    project.until_received(&running, 1).await?;
    assert!(command("doctor --config pillion.toml").output().await?.1.contains("failOnDataLoss=false"));

    let output = command("config check --postgres postgresql://other@localhost/other").succeed().await?;
    assert!(output.contains("pillion.toml was not read") && !output.contains("valid"), "{output}");
    Ok(())
}
