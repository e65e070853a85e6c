//! Finds the server programs, and runs them under an account that is not root.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

/// The default cache of `versions/fetch.sh`.
const FETCHED_VERSIONS: &str = "/var/tmp/pillion-postgres-versions";

/// The bin directory of a major version: installed in Debian's layout, or fetched by `versions/fetch.sh`.
pub(crate) fn find_version(major: u32) -> Result<PathBuf> {
    [PathBuf::from("/usr/lib/postgresql"), fetched_versions()]
        .into_iter()
        .map(|root| root.join(major.to_string()).join("bin"))
        .find(|binaries| binaries.join("initdb").exists())
        .with_context(|| {
            format!(
                "PostgreSQL {major} is missing: run `make test-needs` (15, 18 and 19) or \
                 `bash tests/postgres/versions/fetch.sh {major}`"
            )
        })
}

/// The bin directories of two major versions that come from one source.
pub(crate) struct UpgradePair {
    pub(crate) old: PathBuf,
    pub(crate) new: PathBuf,
}

/// The versions of `versions/fetch-upgrade.sh`, if it could install them.
pub(crate) fn find_upgrade_pair() -> Option<UpgradePair> {
    let old = fetched_versions().join("upgrade-15/bin");
    let new = fetched_versions().join("upgrade-18/bin");
    let is_installed = old.join("pg_upgrade").exists() && new.join("pg_upgrade").exists();
    is_installed.then_some(UpgradePair { old, new })
}

fn fetched_versions() -> PathBuf {
    let cache = std::env::var_os("POSTGRES_VERSIONS").filter(|cache| !cache.is_empty());
    cache.map_or_else(|| FETCHED_VERSIONS.into(), PathBuf::from)
}

/// The PgBouncer executable. Debian installs it in a directory that is only on root's path.
pub(crate) fn find_pgbouncer() -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain([PathBuf::from("/usr/sbin")])
        .map(|directory| directory.join("pgbouncer"))
        .find(|program| program.exists())
        .context("PgBouncer is missing: run `make test-needs`, or put pgbouncer on the PATH")
}

/// A temporary directory that the service account can read.
pub(crate) fn readable_directory(prefix: &str) -> Result<TempDir> {
    let directory = tempfile::Builder::new().prefix(prefix).tempdir()?;
    std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755))?;
    Ok(directory)
}

/// Makes the service account, if there is one, the owner of `path` and everything below it.
pub(crate) fn give_to(user: Option<&str>, path: &Path) -> Result<()> {
    user.map_or(Ok(()), |user| run(Command::new("chown").args(["-R", user]).arg(path)))
}

/// The folder `PILLION_POSTGRES_BINARIES` names, to test another version; else the newest of Debian's layout, or whatever is on
/// the path.
pub(crate) fn find_binaries() -> Result<PathBuf> {
    let named = std::env::var_os("PILLION_POSTGRES_BINARIES").map(PathBuf::from);
    if let Some(binaries) = named.filter(|folder| folder.join("initdb").exists()) {
        return Ok(binaries);
    }
    let mut versions: Vec<(u32, PathBuf)> = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path().join("bin"))))
        .filter(|(_, binaries)| binaries.join("initdb").exists())
        .collect();
    versions.sort();
    if let Some((_, binaries)) = versions.pop() {
        return Ok(binaries);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .find(|folder| folder.join("initdb").exists() && folder.join("postgres").exists())
        .context("no Postgres server is installed: run `make test-needs`, or put its bin directory on the PATH")
}

/// Whom the server runs as if we are root.
pub(crate) fn service_user() -> Result<Option<String>> {
    let id = |arguments: &[&str]| Command::new("id").args(arguments).output();
    if id(&["-u"])?.stdout != b"0\n" {
        return Ok(None);
    }
    for user in ["postgres", "nobody"] {
        if id(&["-u", user])?.status.success() {
            return Ok(Some(user.to_owned()));
        }
    }
    bail!("root cannot run Postgres, and there is no user postgres or nobody")
}

/// The process itself becomes the program, so that its id is the program's.
pub(crate) fn as_user(user: Option<&str>, program: &Path) -> Command {
    let mut command = match user {
        Some(user) => {
            let mut command = Command::new("setpriv");
            // A test that is killed takes its server along.
            command
                .args(["--reuid", user, "--regid", user, "--clear-groups", "--pdeathsig", "QUIT", "--"])
                .arg(program);
            command
        }
        None => Command::new(program),
    };
    command.current_dir("/");
    command
}

pub(crate) fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
    Ok(())
}
