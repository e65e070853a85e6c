//! Reads a configuration as a start would, and collects the warnings that the start would log.

use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::config::{Configuration, Layers, Parts};
use crate::{backups, sidecar};

#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (mut text, mut all) = (String::new(), self.0.lock());
        let is_warning = *event.metadata().level() <= Level::WARN;
        if is_warning
            && DefaultFields::new().format_fields(Writer::new(&mut text), event).is_ok()
            && !all.contains(&text)
        {
            all.push(text);
        }
    }
}

/// Returns the warnings, or else the problems.
pub(super) fn check(mut layers: Layers) -> Result<Vec<String>, Vec<String>> {
    layers.close_by_default();
    let logged = Warnings::default();
    let _collecting = tracing::subscriber::set_default(tracing_subscriber::registry().with(logged.clone()));
    let all = Configuration::read(layers, Parts { broker: true, connector: true }).map_err(|error| error.problems)?;
    let has_login =
        sidecar::console_login(&all).map_err(|error| vec![error.to_string()])? != sidecar::ConsoleLogin::Off;
    pillion_console::log_start_warnings(&all.console, has_login);
    if let Some(broker) = &all.broker {
        check_connectors(&all, broker)?;
        pillion_broker::log_start_warnings(broker);
        if let Some(pillion_backup::Destination::Directory(path)) = &all.backup.destination {
            backups::warn_if_on_one_disk([path.clone(), broker.data_directory.clone()]);
        }
    }
    let urls = all.connectors.iter().map(|it| &it.config.postgres).chain(&all.arbiter);
    urls.chain(all.subscriptions.iter().map(|it| &it.config.postgres)).for_each(pillion_cdc::log_url_warnings);
    Ok([all.warnings, logged.0.lock().clone()].concat())
}

/// Reports the connectors that would not publish. For pillion's own files that is only a warning, because they may be meant
/// for `pillion cdc --bootstrap` or for another machine.
fn check_connectors(all: &Configuration, broker: &pillion_broker::BrokerConfig) -> Result<(), Vec<String>> {
    let mut problems = Vec::new();
    for connector in &all.connectors {
        let mut failures = pillion_cdc::admin::offline::foreseen_failures(&connector.config);
        for conflict in super::conflicts::find(connector, broker) {
            failures.push(format!("{conflict}. If it publishes to another cluster, name that with --bootstrap"));
        }
        for failure in failures {
            let message = format!("connector {} would not publish: {failure}", connector.name());
            if connector.has_debezium_file {
                problems.push(message);
            } else {
                tracing::warn!("{message}");
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}
