//! What DescribeConfigs and IncrementalAlterConfigs do with a broker's loggers (resource type 8, KIP-412).
//!
//! A logger is a module of the program, its level the least that it writes lines of. Changes hold at once, for the whole
//! process, and until it ends. Levels are Kafka's; FATAL, which nothing here writes, stands for none at all.

use pillion_trace_context::telemetry::{LoggerChange, LoggerError, change_loggers, loggers};
use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_configs::DescribeConfigsResourceResult;
use pillion_wire::messages::incremental_alter_configs::AlterableConfig;
use tracing::level_filters::LevelFilter;

use super::config_resources::{Refusal, check_node, named_once, null_value};
use crate::state::BrokerState;

const SOURCE_BROKER_LOGGER: i8 = 6;

/// Kafka's names of levels, and what they are here.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

/// Every logger with its level.
pub(super) fn describe(broker: &BrokerState, node: &str) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    check_node(broker, node)?;
    let logger = |(name, level): (String, LevelFilter)| DescribeConfigsResourceResult {
        name,
        value: LEVELS.iter().find(|(_, known)| *known == level).map(|(name, _)| (*name).to_owned()),
        config_source: SOURCE_BROKER_LOGGER,
        ..DescribeConfigsResourceResult::default()
    };
    Ok(loggers().into_iter().map(logger).collect())
}

/// Changes levels: all that are named, or none.
pub(super) fn alter(
    broker: &BrokerState,
    node: &str,
    configs: &[AlterableConfig],
    validate_only: bool,
) -> Result<(), Refusal> {
    check_node(broker, node)?;
    named_once(configs.iter().map(|config| config.name.as_str()))?;
    let changes = configs.iter().map(change).collect::<Result<Vec<_>, Refusal>>()?;
    change_loggers(&changes, validate_only).map_err(refusal)?;
    if !validate_only {
        // Whoever reads the log later wants to know since when it is quiet, or loud.
        for (logger, level) in &changes {
            let level = level.map_or_else(|| "as before".to_owned(), |level| level.to_string());
            tracing::warn!(logger, to = level, "a log level was changed");
        }
    }
    Ok(())
}

fn change(config: &AlterableConfig) -> Result<LoggerChange, Refusal> {
    let name = &config.name;
    match config.config_operation {
        0 => {
            let value = config.value.as_deref().ok_or_else(|| null_value(name))?;
            let level = LEVELS.iter().find(|(known, _)| *known == value).map(|(_, level)| *level);
            let level = level.ok_or_else(|| {
                let known = LEVELS.map(|(known, _)| known).join(", ");
                (
                    ErrorCode::InvalidConfig,
                    format!("{value} is not a valid log level for {name}. The valid levels are {known}"),
                )
            })?;
            Ok((name.clone(), Some(level)))
        }
        1 => Ok((name.clone(), None)),
        _ => Err((
            ErrorCode::InvalidRequest,
            format!("the log level of {name} is not a list, so it can only be set or deleted"),
        )),
    }
}

fn refusal(error: LoggerError) -> Refusal {
    let code = match error {
        LoggerError::Unknown { .. } | LoggerError::Filter { .. } => ErrorCode::InvalidConfig,
        LoggerError::RootNeedsLevel | LoggerError::TooMany => ErrorCode::InvalidRequest,
    };
    (code, error.to_string())
}
