//! What the doctor finds, by check.

use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::doctor;
use pillion_cdc::admin::doctor::{Finding, Verdict};
use pillion_cdc::preflight::Check;

pub(crate) async fn of(config: &ConnectorConfig, check: Check) -> Vec<Finding> {
    doctor::examine_database(config).await.into_iter().filter(|found| found.check == check).collect()
}

pub(crate) async fn assert_says(config: &ConnectorConfig, check: Check, verdict: Verdict, expected: &str) {
    let found = of(config, check).await;
    let is_said = found.iter().any(|one| one.verdict == verdict && one.message.contains(expected));
    assert!(is_said, "{verdict} {expected}: {found:?}");
}
