//! The layer of Debezium's files. A single file has the top-level keys; several, or those of a directory, are each a
//! `[connector.NAME]`.

use std::path::{Path, PathBuf};

use super::{Layers, Origin, Setting, Settings};
use crate::config::debezium::{self, Entry, outbox};
use crate::config::file::{self, Format};
use crate::config::keys::{self, Part};
use crate::config::properties::Pairs;
use crate::config::{connectors, named, redaction};

const DIRECTORY_ENTRIES_MAX: usize = 1000;
/// The keys whose top-level values belong to another connector, and so do not replace Debezium's defaults.
const OWN_KEYS: [&str; 4] = [keys::SLOT_NAME, keys::PUBLICATION_NAME, keys::CAPTURE, keys::TABLE_INCLUDE_LIST];

impl Layers {
    /// Adds the files and directories of `--config`, in their order.
    pub(crate) fn add_files(&mut self, paths: &[PathBuf]) {
        self.names_files =
            paths.iter().any(|path| path.is_dir()) || paths.iter().filter(|path| is_connector(path)).count() > 1;
        for path in paths {
            if !path.is_dir() {
                self.add_file(path);
            } else if let Err(error) = self.add_directory(path) {
                self.problems.push(format!("cannot read {}: {error}", path.display()));
            }
        }
    }

    /// Whether each Debezium file is a named connector.
    pub(crate) fn names_files(&self) -> bool {
        self.names_files
    }

    /// Selects the only named connector, unless the top-level keys describe one. Several are a problem.
    pub(crate) fn select_only(&mut self) {
        if connectors::names_database(&self.said.plain) {
            return;
        }
        match Vec::from_iter(self.said.named.keys().cloned()).as_slice() {
            [] => {}
            [name] => self.select(name),
            names => self.problems.push(format!("name one of its connectors with --connector: {}", names.join(", "))),
        }
    }

    fn add_directory(&mut self, directory: &Path) -> std::io::Result<()> {
        let entries = directory.read_dir()?.take(DIRECTORY_ENTRIES_MAX + 1).map(|entry| Ok(entry?.path()));
        let mut paths = entries.collect::<std::io::Result<Vec<_>>>()?;
        if paths.len() > DIRECTORY_ENTRIES_MAX {
            return Err(std::io::Error::other(format!("it has more than {DIRECTORY_ENTRIES_MAX} entries")));
        }
        // A mounted ConfigMap has hidden entries of its own.
        paths.retain(|path| !path.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b"."));
        paths.sort();
        let mut has_connector = false;
        for path in paths {
            let has_extension = |wanted| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(wanted));
            if has_extension("json")
                || (has_extension("properties") && !matches!(file::read(&path), Ok((Format::Kafka, _))))
            {
                has_connector = true;
                self.add_file(&path);
            } else {
                self.warnings
                    .push(format!("{} is ignored: it is not a connector's .json or .properties file", path.display()));
            }
        }
        if has_connector {
            Ok(())
        } else {
            Err(std::io::Error::other("the directory has no connector's .json or .properties file"))
        }
    }

    pub(super) fn add_debezium_file(&mut self, path: &Path, pairs: Result<Pairs, String>) {
        let located = |message: String| format!("Debezium file {}: {message}", path.display());
        let read = match pairs {
            Ok(pairs) => debezium::translate(pairs, &self.file_text),
            Err(problem) => return self.problems.push(located(problem)),
        };
        let name = read.name.unwrap_or_else(|| path.file_stem().unwrap_or_default().to_string_lossy().into_owned());
        let section = self.names_files.then(|| named::name_from(&name));
        if let Some((other, _)) = self.debezium_files.iter().find(|(_, other)| *other == section) {
            let problem = format!(
                "it cannot be combined with {}, whose connector has the same name; change one",
                other.display()
            );
            return self.problems.push(located(problem));
        }
        self.debezium_files.push((path.to_owned(), section.clone()));
        for (key, Entry { name, value }) in read.settings {
            let section = if matches!(keys::find(key), Some((_, Part::Process))) { None } else { section.clone() };
            let origin = Origin::Debezium { path: path.to_owned(), key: name.clone() };
            let is_inherited = self.has(key) && !OWN_KEYS.contains(&key);
            match (value, section) {
                // Debezium's default does not replace an earlier file's value.
                (_, section)
                    if name.is_empty() && (is_inherited || self.section(section.as_deref()).contains_key(key)) => {}
                (Ok(value), section) if outbox::is_internal(key) => {
                    self.section(section.as_deref()).insert(key, Setting { value, origin });
                }
                (Ok(value), Some(section)) => self.add_named(section, key, value, origin),
                (Ok(value), None) => self.add(key, value, origin),
                (Err(reason), section) => {
                    let prefix = section.as_ref().map_or(String::new(), |section| format!("connector.{section}."));
                    let [name, shown] = [name.as_str(), key].map(redaction::without_salt);
                    self.unusable
                        .insert((section, key), located(format!("{name}: {reason}, or override {prefix}{shown}")));
                }
            }
        }
        self.problems.extend(read.problems.into_iter().map(located));
        self.warnings.extend(read.warnings.into_iter().map(located));
    }

    /// Lets a top-level value replace Debezium's default in each file's section, and reports where the file's own stays.
    pub(super) fn pass_to_files(&mut self, key: &'static str, origin: &Origin) {
        if OWN_KEYS.contains(&key) || debezium::is_converter_key(key) {
            return;
        }
        for (name, own) in &mut self.said.named {
            match own.get(key).map(|setting| &setting.origin) {
                Some(Origin::Debezium { key: in_file, .. }) if in_file.is_empty() => drop(own.remove(key)),
                Some(file @ Origin::Debezium { .. }) => {
                    let key = redaction::without_salt(key);
                    self.warnings.push(format!("{origin} does not replace {file}; set connector.{name}.{key}"));
                }
                _ => {}
            }
        }
    }

    /// A Debezium file names the database as Connect's workers reach it, so `postgres.url` may replace that address.
    pub(super) fn replace_debezium_database(&mut self, section: Option<&str>, origin: &Origin) {
        let mut replaced = Vec::new();
        for (key, _) in keys::DATABASE_KEYS {
            if self.section(section).get(key).is_some_and(Setting::is_debeziums)
                || self.unusable.remove(&(section.map(str::to_owned), key)).is_some()
            {
                self.section(section).remove(key);
                replaced.push(key);
            }
        }
        if !replaced.is_empty() {
            self.warnings.push(format!("{origin} replaces the Debezium file's {}", replaced.join(", ")));
        }
    }

    /// A warning for each outbox whose converters neither its file nor a setting names.
    pub(super) fn converter_warnings(&self) -> Vec<String> {
        let warning =
            |(path, section): &(PathBuf, Option<String>)| {
                let own = section.as_ref().map_or(Some(&self.said.plain), |name| self.said.named.get(name))?;
                let mut unset = vec!["key.converter", "value.converter"];
                unset.retain(|key| !own.contains_key(key) && !self.has(key));
                (!unset.is_empty() && !named::captures_tables(own)).then(|| format!(
                "Debezium file {}: not in the file: {}. Debezium's usual default is JSON with schemas, but pillion \
                 writes plain text. Check that consumers accept that, or state the worker's converters, as in --set \
                 {}=json (docs/debezium.md#converters)",
                path.display(), unset.join(", "), unset[0]
            ))
            };
        self.debezium_files.iter().filter_map(warning).collect()
    }

    fn section(&mut self, name: Option<&str>) -> &mut Settings {
        name.map_or(&mut self.said.plain, |name| self.said.named.entry(name.to_owned()).or_default())
    }
}

impl Setting {
    pub(super) fn is_debeziums(&self) -> bool {
        matches!(self.origin, Origin::Debezium { .. })
    }
}

fn is_connector(path: &Path) -> bool {
    matches!(file::read(path), Ok((Format::ConnectJson | Format::DebeziumProperties, _)))
}
