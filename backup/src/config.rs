//! The settings of backups.

use std::time::Duration;

use pillion_settings::Kind::{Long, Text};
use pillion_settings::{Description, Parser, Setting, Table, at_least, choice, exact_boolean, field, number};

use crate::destination::Destination;

/// The `backup.*` settings.
#[derive(Debug, Clone)]
pub struct BackupConfig {
    /// `None` turns backups off.
    pub destination: Option<Destination>,
    /// The time between backups.
    pub interval: Duration,
    /// The age at which a backup expires.
    pub retention: Duration,
    /// The most WAL that a copy of a replication slot may retain.
    pub slot_bytes_max: u64,
    /// Whether a restored directory takes the place of the original.
    pub resumes: bool,
    /// Whether a single node restores the newest backup into its empty data directory.
    pub restores_if_empty: bool,
    pub(crate) allows_instance_credentials: bool,
}

type Row = Setting<BackupConfig>;

const URLS: &str =
    "a directory, file:///PATH, or s3://BUCKET/PREFIX with an optional ?endpoint=URL&region=NAME and without keys";

#[rustfmt::skip]
static SETTINGS: Table<BackupConfig> = Table::new(|| vec![
    Row::new("backup.url", Parser::new(Text, URLS, Destination::parse).or_none(""), "", field!(destination),
        "the destination of periodic backups; without it, none are taken"),
    Row::new("backup.interval.ms", number::<u64>(100..=31_536_000_000).duration(1), "300000", field!(interval),
        "the time between backups"),
    Row::new("backup.retention.ms", number::<u64>(1000..=3_153_600_000_000).duration(1), "604800000", field!(retention),
        "the age at which a backup expires; after an hour, one per hour is kept, and the newest never expires"),
    Row::new("backup.slot.max.bytes", at_least(Long, 0), "1073741824", field!(slot_bytes_max),
        "the most WAL that PostgreSQL retains so that a restore loses no event; 0 retains none"),
    Row::new("backup.credentials", choice(&[("environment", false), ("instance", true)]), "environment", field!(allows_instance_credentials),
        "the source of S3 keys: the AWS_* variables, or also the instance's or container's metadata service"),
    Row::new("backup.restore", choice(&[("never", false), ("if-empty", true)]), "never", field!(restores_if_empty),
        "whether a single node with an empty data directory restores the newest backup and resumes, once the original has stopped"),
    Row::new("resume.after.restore", exact_boolean(), "false", field!(resumes),
        "whether a restored directory replaces the original: it rewinds the slots, and starts connectors, subscriptions and backups; use it once"),
]);

/// The settings, in the order of the manual.
pub fn backup_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions()
}

impl Default for BackupConfig {
    fn default() -> Self {
        SETTINGS.with_defaults(Self {
            destination: None,
            interval: Duration::ZERO,
            retention: Duration::ZERO,
            slot_bytes_max: 0,
            resumes: false,
            restores_if_empty: false,
            allows_instance_credentials: false,
        })
    }
}

impl BackupConfig {
    /// Sets one of [`backup_settings`].
    ///
    /// # Errors
    /// A description of the valid values.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let row = SETTINGS.find(key).ok_or("unknown key")?;
        row.set(self, value).map(drop).map_err(|_| format!("expected {}", row.reported()))
    }
}
