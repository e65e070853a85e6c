//! Finds the database of a section that is no longer in the file, and the objects to drop from it.

use anyhow::{Context, Result, bail, ensure};
use pillion_cdc::backup::is_copy_of;
use pillion_cdc::inventory::{Inventory, Table, inspect_selected};
use pillion_cdc::removal::Removal;
use pillion_cdc::setup::schemas::{MANAGED_SCHEMA, service_schema};
use pillion_cdc::{ConnectorConfig, PostgresUrl, TableName};

use super::{Arguments, Found, Part};
use crate::cli::configured::Configured;
use crate::config;

struct Database {
    /// Its `urls` are all known addresses that lead to it.
    inventory: Inventory,
    removal: Removal,
    /// Whether a flag, a variable or a section names it as this service's database.
    is_named: bool,
}

/// The one database that has objects to remove, or else the one that is named for the service.
pub(super) async fn find(arguments: &Arguments, configured: &Configured) -> Result<Option<Found>> {
    let mut all = Vec::new();
    for Database { inventory, mut removal, is_named } in databases(arguments, configured).await? {
        if arguments.postgres.is_some() && !is_named {
            continue;
        }
        let is_here = |url: &PostgresUrl| inventory.urls.contains(&url.to_string());
        if arguments.part != Part::Connector {
            for table in inventory.tables.iter().filter(|table| is_selected(table, arguments, is_named)) {
                if !configured.subscriptions.iter().any(|it| is_here(&it.postgres) && it.table == table.qualified()) {
                    removal.add_subscription(table).await?;
                }
            }
        }
        let mut source = None;
        if let Some(slot) = arguments.slot() {
            let others =
                Vec::from_iter(configured.connectors.iter().map(|(_, it)| it).filter(|it| is_here(&it.postgres)));
            if is_named && arguments.slot.is_none() {
                require_no_other_slot(&slot, &inventory, &others)?;
            }
            removal.add_connector(&slot, &inventory, &others).await?;
            source = removal.source(&slot).await?;
        }
        if is_named || !removal.plan.objects.is_empty() {
            all.push(Found { address: inventory.address, removal, source });
        }
    }
    all.sort_by_key(|it| it.removal.plan.objects.is_empty());
    if let [first, second, ..] = &all[..]
        && !second.removal.plan.objects.is_empty()
    {
        bail!("both {} and {} have such objects; choose one with --postgres", first.address, second.address);
    }
    Ok(all.into_iter().next())
}

/// Fails if the section seems to have named another slot, which would retain WAL unnoticed after the removal.
fn require_no_other_slot(default: &str, inventory: &Inventory, configured: &[&ConnectorConfig]) -> Result<()> {
    let is_explained = |name: &str| {
        let mut slots = configured.iter().map(|it| it.slot.as_str()).chain([default]);
        slots.any(|slot| slot == name || is_copy_of(slot, name))
    };
    if inventory.slots.iter().all(|it| it.name != default)
        && let Some(other) = inventory.slots.iter().find(|it| !it.is_active && !is_explained(&it.name))
    {
        bail!(
            "the database has no slot {default}, but no section uses its slot {0}. If that was this connector's slot, add \
             --slot {0}. To keep it, add --slot {default}",
            other.name
        );
    }
    Ok(())
}

/// Whether a table belongs to the subscription. One that was never used does not record its subscription.
fn is_selected(table: &Table, arguments: &Arguments, is_in_named_database: bool) -> bool {
    let in_schema = |schema: String| TableName { schema, name: "received_events".to_owned() };
    let default = in_schema(MANAGED_SCHEMA.to_owned());
    match &table.subscription {
        _ if table.outbox.is_some() => false,
        Some(name) => *name == arguments.name && arguments.table.as_ref().is_none_or(|it| *it == table.qualified()),
        None if arguments.table.is_none() && table.qualified() == in_schema(service_schema(&arguments.name)) => true,
        None => is_in_named_database && table.qualified() == arguments.table.clone().unwrap_or(default),
    }
}

/// Connects to each database once. Every configured one must respond, because it may be the same as the service's.
async fn databases(arguments: &Arguments, configured: &Configured) -> Result<Vec<Database>> {
    let connectors = configured.connectors.iter().map(|(name, it)| (name, &it.postgres));
    let sections = connectors.chain(configured.subscriptions.iter().map(|it| (&it.name, &it.postgres)));
    let mut urls = Vec::from_iter(
        sections.map(|(name, url)| (url.clone(), *name == arguments.name && arguments.postgres.is_none())),
    );
    urls.sort_by_key(|(_, is_named)| !is_named);
    let mut variable = format!("{}_DATABASE_URL", arguments.name.to_uppercase());
    // These are the names in a project that was created without a list of services.
    if arguments.name == "app" && config::variable(&variable).is_none() {
        variable = "DATABASE_URL".to_owned();
    }
    if let Some(url) = &arguments.postgres {
        urls.insert(0, (url.parse().context("--postgres")?, true));
    } else if urls.iter().all(|(_, is_named)| !is_named)
        && let Some(url) = config::variable(&variable)
    {
        urls.insert(0, (url.parse().context(variable.clone())?, true));
    }
    let has_named = urls.iter().any(|(_, is_named)| *is_named);
    let mut all: Vec<Database> = Vec::new();
    for (mut url, is_named) in urls {
        if let Some(login) = configured.replication_login.clone().filter(|_| url.replication_user().is_none()) {
            // The login of another server is not used, and the removal then says that it needs one.
            let _ = url.set_replication_login(login);
        }
        let Some(removal) = Removal::connect(&url).await? else { continue };
        let inventory = inspect_selected(&url).await.with_context(|| format!("{url} cannot be inspected"))?;
        match all.iter_mut().find(|known| known.inventory.identity == inventory.identity) {
            Some(known) => known.inventory.urls.extend(inventory.urls),
            None => all.push(Database { inventory, removal, is_named }),
        }
    }
    // Deleting only the group would end the warning, while a forgotten slot fills the server's disk.
    if let Some(slot) = arguments.slot() {
        ensure!(
            has_named || all.iter().flat_map(|it| &it.inventory.slots).any(|it| it.name.starts_with(&slot)),
            "no configured database has slot {slot}; set {variable}, or name the service's database with --postgres. If its \
             server is gone, run `pillion remove subscription {}`",
            arguments.name
        );
    }
    Ok(all)
}
