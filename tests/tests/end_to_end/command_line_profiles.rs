//! Saved profiles: which cluster a command uses, and that secrets stay private.

use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use pillion_test_kit::Pillion;
use pillion_test_postgres::HeldPort;
use tempfile::TempDir;

const PASSWORD: &str = "correct horse";

/// Runs a command with its own configuration directory, and the password on standard input. Returns the exit code and
/// all output.
async fn run(home: &TempDir, environment: &[(&str, &str)], line: &str) -> Result<(i32, String)> {
    let command = Pillion::new(line).envs([("XDG_CONFIG_HOME", home.path())]).envs(environment.iter().copied());
    let (code, stdout, stderr) = command.input(format!("{PASSWORD}\r\n")).output().await?;
    let text = stdout + &stderr;
    assert!(!text.contains(PASSWORD), "{line}: {text}");
    Ok((code, text))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_uses_the_flag_then_the_named_profile_then_the_variable_then_the_current_profile() -> Result<()> {
    let (home, ports) = (tempfile::tempdir()?, [HeldPort::any()?, HeldPort::any()?, HeldPort::any()?]);
    let [current, named, other] = ports.each_ref().map(|port| port.address().to_string());
    for line in [format!("set current -b {current}"), format!("set named -b {named}"), "use current".to_owned()] {
        assert_eq!(run(&home, &[], &format!("profile {line}")).await?.0, 0, "{line}");
    }
    let variable = [("PILLION_BOOTSTRAP", other.as_str())];
    for (environment, flags, expected) in [
        (&[][..], String::new(), &current),
        (&variable, String::new(), &other),
        (&variable, " --profile named".to_owned(), &named),
        (&[("PILLION_PROFILE", "named")], String::new(), &named),
        (&[], format!(" --profile named -b {other}"), &other),
    ] {
        let (_, error) = run(&home, environment, &format!("topic list{flags}")).await?;
        assert!(error.contains(&format!("refused at {expected}")), "{flags}: {error}");
    }
    let (_, checks) = run(&home, &[], &format!("doctor --profile named --postgres postgresql://u@{other}/d")).await?;
    assert!(checks.contains(&named), "{checks}");
    let own = format!(
        "--set connector.a.postgres.url=postgresql://u@{other}/d --set connector.a.bootstrap.servers={current}"
    );
    let (_, checks) = run(&home, &[], &format!("doctor --profile named {own}")).await?;
    assert!(checks.contains(&named) && !checks.contains(&current), "{checks}");
    assert_eq!(run(&home, &[], "profile delete current").await?.0, 0);
    let (code, error) = run(&home, &[], "topic list --profile current").await?;
    assert!(code == 1 && error.contains("profile current does not exist"), "{error}");
    assert!(run(&home, &[], "profile show").await?.1.contains("no profile is in use"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_private_and_go_only_to_their_cluster() -> Result<()> {
    let (home, broker) = (tempfile::tempdir()?, Pillion::server("broker").start().await?);
    let sasl = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=me --password-stdin";
    assert_eq!(run(&home, &[], &format!("profile set secure -b {} {sasl}", broker.address())).await?.0, 0);
    assert_eq!(run(&home, &[], "profile use secure").await?.0, 0);
    let file = home.path().join("pillion/profiles.toml");
    assert_eq!(file.metadata()?.permissions().mode() & 0o777, 0o600);
    assert!(std::fs::read_to_string(&file)?.contains(&format!("\"{PASSWORD}\"")));
    for line in ["profile show", "profile show secure -J", "profile list -J"] {
        assert!(run(&home, &[], line).await?.1.contains("********"), "{line}");
    }
    // This broker has no SASL, so a command succeeds only without the credentials.
    let (code, error) = run(&home, &[], "topic list").await?;
    assert!(code == 1 && error.contains("does not use SASL"), "{error}");
    for environment in [&[][..], &[("PILLION_PROFILE", "secure")]] {
        assert_eq!(run(&home, environment, &format!("topic list -b {}", broker.address())).await?.0, 0);
    }

    let saved = std::fs::read(&file)?;
    assert_eq!(run(&home, &[], "profile set secure --unset sasl.username").await?.0, 1);
    assert_eq!(std::fs::read(&file)?, saved);
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644))?;
    assert!(run(&home, &[], "profile list").await?.1.contains("chmod 600"));
    Ok(())
}
