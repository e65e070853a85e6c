//! The table of `pillion status` that shows which service handles which event type.

use std::collections::BTreeMap;
use std::io::{self, Write};

use pillion_cdc::subscription::{EventType, TypeState};
use pillion_console::documents::Subscription;

use crate::cli::text::{Table, escaped};

const ROWS_MAX: usize = 40;
/// The counts of more services are added up.
const NAMED_SERVICES_MAX: usize = 3;

pub(super) fn write(out: &mut impl Write, subscriptions: &[Subscription]) -> io::Result<()> {
    let mut by_name: BTreeMap<&str, Vec<(&str, &EventType)>> = BTreeMap::new();
    for subscription in subscriptions {
        for event_type in &subscription.types {
            by_name.entry(event_type.shown_name()).or_default().push((&subscription.name, event_type));
        }
    }
    if by_name.is_empty() {
        return Ok(());
    }

    let unread = subscriptions.iter().filter(|subscription| subscription.pending.is_none());
    let unread = Vec::from_iter(unread.map(|subscription| subscription.name.as_str()));
    let no_handler = if unread.is_empty() { "-" } else { "unknown" };
    let mut table = Table::new(["EVENT TYPE", "HANDLED BY", "SET ASIDE", "IGNORED"]);
    for (name, services) in by_name.iter().take(ROWS_MAX) {
        let handlers = Vec::from_iter(services.iter().filter_map(handler)).join(", ");
        table.push([
            (*name).to_owned(),
            if handlers.is_empty() { no_handler.to_owned() } else { handlers },
            counts(services, |event_type| event_type.set_aside),
            counts(services, |event_type| event_type.ignored),
        ]);
    }
    writeln!(out)?;
    table.write(out)?;
    if !unread.is_empty() {
        writeln!(out, "Subscriptions whose tables cannot be read are missing here: {}.", escaped(&unread.join(", ")))?;
    }
    if by_name.len() > ROWS_MAX || subscriptions.iter().any(|subscription| subscription.has_more_types) {
        writeln!(out, "`pillion subscription status` lists all event types.")?;
    }
    Ok(())
}

fn handler((service, event_type): &(&str, &EventType)) -> Option<String> {
    match event_type.state {
        TypeState::Handled => Some((*service).to_owned()),
        TypeState::NoWorker => Some(format!("{service} (no worker)")),
        _ => None,
    }
}

fn counts(services: &[(&str, &EventType)], count: fn(&EventType) -> u64) -> String {
    let counts = services.iter().map(|(service, event_type)| (service, count(event_type)));
    let counts = Vec::from_iter(counts.filter(|(_, count)| *count > 0));
    match counts.len() {
        0 => "-".to_owned(),
        1..=NAMED_SERVICES_MAX => {
            Vec::from_iter(counts.iter().map(|(service, count)| format!("{count} in {service}"))).join(", ")
        }
        services => format!("{} in {services} services", counts.iter().map(|(_, count)| count).sum::<u64>()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_many_services_are_added_up() {
        let name = "Viewed".to_owned();
        let viewed = EventType { name, state: TypeState::NoHandler, set_aside: 7, ..EventType::default() };
        let services = ["a", "b", "c", "d"].map(|service| (service, &viewed));
        assert_eq!(counts(&services, |event_type| event_type.ignored), "-");
        assert_eq!(counts(&services[..2], |event_type| event_type.set_aside), "7 in a, 7 in b");
        assert_eq!(counts(&services, |event_type| event_type.set_aside), "28 in 4 services");
    }
}
