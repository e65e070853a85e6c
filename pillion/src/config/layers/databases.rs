//! Names the databases of a configuration, and replaces their addresses. The names do not depend on the environment.

use std::collections::BTreeMap;

use super::{Layers, Origin, Setting, Settings, variables};
use crate::config::connectors::{is_address, postgres_url};
use crate::config::keys::{DATABASE_NAME, POSTGRES_URL, REPLICATION_URL};
use crate::config::named;

/// The database of a section, or of the top-level keys.
#[derive(Debug)]
pub(crate) struct DatabaseUse {
    pub(crate) section: Option<String>,
    /// A name that no other database of the configuration has. That of the top-level keys is `postgres`.
    pub(crate) name: String,
    /// The variable that holds its whole URL.
    pub(crate) variable: Option<String>,
    /// A variable of its address that is not set.
    pub(crate) unset: Option<String>,
    pub(crate) is_from_flag: bool,
}

impl Layers {
    /// Gives each section with an address of its own the URL that `replace` returns, if any.
    pub(crate) fn replace_databases(&mut self, mut replace: impl FnMut(DatabaseUse) -> Option<String>) {
        let templates = self.templates.clone();
        let (mut top, mut top_written, mut names) = (Settings::new(), Settings::new(), BTreeMap::new());
        for (prefix, settings) in self.sections() {
            let section = prefix.split('.').nth(1).map(str::to_owned);
            let mut own: Settings = settings.extract_if(.., |key, _| is_address(key)).collect();
            let (mut address, mut written) = (top.clone(), top_written.clone());
            named::override_with(&mut address, &own);
            for (key, setting) in own.iter_mut().filter(|(_, it)| matches!(it.origin, Origin::File(_))) {
                setting.value = templates.get(&format!("{prefix}{key}")).unwrap_or(&setting.value).clone();
            }
            named::override_with(&mut written, &own);
            if section.is_none() {
                (top, top_written) = (address.clone(), written.clone());
            }
            // Top-level keys without a database are only there to be inherited.
            let is_partial = section.is_none() && !own.contains_key(POSTGRES_URL) && !own.contains_key(DATABASE_NAME);
            if own.is_empty() || is_partial {
                settings.extend(address.into_iter().filter(|(key, _)| own.contains_key(key)));
                continue;
            }
            let url = replace(DatabaseUse {
                name: unique_name(&written, section.as_deref(), &mut names),
                variable: written.get(POSTGRES_URL).and_then(|url| variables::whole(&url.value)).map(str::to_owned),
                unset: address.values().find_map(variables::unset),
                is_from_flag: own.values().any(|setting| matches!(setting.origin, Origin::Flag(_))),
                section,
            });
            let origin = Origin::Flag("pillion".to_owned());
            if url.is_some() && !prefix.starts_with("subscription.") {
                // The replication login belongs to the replaced server.
                settings.insert(REPLICATION_URL, Setting { value: String::new(), origin: origin.clone() });
            }
            settings.extend(url.map_or(address, |value| [(POSTGRES_URL, Setting { value, origin })].into()));
        }
    }
}

/// `names` has the names so far, by the identity of their databases.
fn unique_name(written: &Settings, section: Option<&str>, names: &mut BTreeMap<String, String>) -> String {
    let mut example = written.clone();
    example.values_mut().for_each(|it| it.value = variables::expand(&it.value, |name| Some(name.to_lowercase())));
    let (identity, name) = if let Some(name) = written.get(POSTGRES_URL).and_then(|url| variables::whole(&url.value)) {
        (name.to_owned(), name.to_lowercase().trim_end_matches("_url").trim_end_matches("database").to_owned())
    } else if let Some(url) = postgres_url(&example, &mut Vec::new()) {
        let host = url.host().replace("localhost", "127.0.0.1");
        (format!("{host}:{}/{}", url.port(), url.database()), url.database().to_owned())
    } else {
        (written.values().map(|it| &*it.value).collect(), section.unwrap_or_default().to_owned())
    };
    let name = name.trim_end_matches('_').replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_");
    let base = match section {
        None => "postgres",
        Some(_) if name.is_empty() => "app",
        Some(_) => &name[..name.len().min(58)],
    };
    let mut candidates = [base.to_owned()].into_iter().chain((2..).map(|number| format!("{base}_{number}")));
    let is_template = |name: &str| ["template0", "template1"].contains(&name);
    let free = candidates.find(|name| !is_template(name) && !names.values().any(|used| used == name));
    names.entry(identity).or_insert(free.unwrap_or_default()).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_get_the_same_name_exactly_if_they_share_a_database() {
        let file = r#"
            postgres.url = "postgresql://u@one/shop"
            connector.a.postgres.url = "postgresql://other@one:5432/shop"
            connector.b.postgres.url = "postgresql://u:${env:SECRET}@two/shop"
            connector.c.postgres.url = "postgresql://u@three/shop"
            connector.d.postgres.url = "${env:ORDERS_DATABASE_URL}"
            connector.e.slot.name = "inherits"
            subscription.f.postgres.url = "${env:ORDERS_DATABASE_URL}"
            subscription.g.postgres.url = "${env:DATABASE_URL}""#;
        let (mut layers, mut names) = (Layers::default(), Vec::new());
        layers.add_table("", &file.parse().unwrap(), &Origin::File("pillion.toml".into()));
        layers.replace_databases(|database| {
            names.push(database.name);
            None
        });
        assert_eq!(names, ["postgres", "postgres", "shop", "shop_2", "orders", "orders", "app"]);
    }
}
