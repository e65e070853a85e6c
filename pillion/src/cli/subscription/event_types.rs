//! `pillion subscription ignore`, and the list of a subscription's event types.

use std::io::{self, Write};

use anyhow::{Result, ensure};
use clap::Args;
use pillion_cdc::subscription::{EventType, EventTypes, TypeState, event_types, ignore};
use pillion_console::problems::commands;
use serde_json::json;

use super::CommonFlags;
use crate::cli::text::{Table, counted, escaped, write_json};

/// Give up an event type for which the service has no handler
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion subscription ignore billing --type OrderViewed

The type's waiting events are deleted, and later ones are only counted, until a worker requests the
type. `pillion subscription redeliver NAME --ignored --type TYPE` undoes this while the topics have them.")]
pub(super) struct Ignore {
    /// Subscription name
    name: String,
    /// Event type, or the topic of events without a type; can be repeated
    #[arg(long = "type", value_name = "TYPE", required = true)]
    types: Vec<String>,
    #[command(flatten)]
    common: CommonFlags,
}

impl Ignore {
    pub(super) async fn execute(self) -> Result<()> {
        ensure!(self.types.iter().all(|name| (1..=255).contains(&name.len())), "--type needs 1 to 255 bytes");
        let config = self.common.one(&self.name)?;
        let EventTypes { all: known, are_named, .. } = event_types(&config).await?;
        let deleted = ignore(&config, &self.types).await?;

        let mut stdout = io::stdout().lock();
        if self.common.json {
            return Ok(write_json(&mut stdout, &json!({ "types": self.types, "deleted": deleted }))?);
        }
        let names = escaped(&self.types.join(", "));
        writeln!(stdout, "{} now ignores {names}. Deleted {}.", self.name, counted(deleted, "waiting event"))?;
        if !are_named {
            writeln!(stdout, "New events still wait until a worker has named its types.")?;
        }
        for name in self.types.iter().filter(|name| deleted == 0 && known.iter().all(|known| known.name != **name)) {
            writeln!(stdout, "No event of the type {} has arrived yet. Check its spelling.", escaped(name))?;
        }
        Ok(())
    }
}

pub(super) fn write(out: &mut impl Write, types: &[EventType]) -> io::Result<()> {
    if types.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(["TYPE", "STATE", ">SET ASIDE", ">IGNORED"]);
    for event_type in types {
        let [set_aside, ignored] = [event_type.set_aside, event_type.ignored].map(|count| count.to_string());
        table.push([event_type.shown_name().to_owned(), event_type.state.text().to_owned(), set_aside, ignored]);
    }
    writeln!(out)?;
    table.write(out)
}

/// A sentence with a command, if a type has events that its handler has not got.
pub(super) fn advice(subscription: &str, event_type: &EventType) -> Option<String> {
    let EventType { name, waiting_keys, ignored, .. } = event_type;
    let (cause, action) = match event_type.state {
        TypeState::Handled | TypeState::NoWorker if *ignored > 0 => (
            format!("{} of the type {name:?} had been ignored before its handler started", counted(ignored, "event")),
            format!("To handle them, run `pillion subscription redeliver {subscription} --ignored --type TYPE`"),
        ),
        TypeState::HandlerMissing if *waiting_keys > 0 => (
            format!("no running worker requests the type {name:?}, whose events hold up their keys"),
            format!("If you have removed its handler, run `pillion subscription ignore {subscription} --type TYPE`"),
        ),
        _ => return None,
    };
    Some(format!("{cause}. {}", commands::with_files(&commands::filled(&action, "TYPE", name))))
}
