//! Records that other modules keep in the catalogue, each kind under its own key prefix.

use pillion_wire::Message;

use super::{Catalogue, CatalogueError, Change, record};

/// Encoded records of any kind, for [`Catalogue::adopt`].
#[derive(Default)]
pub(crate) struct EncodedEntries(pub(super) Vec<Change>);

impl EncodedEntries {
    /// Adds records under `prefix`.
    ///
    /// # Errors
    /// [`CatalogueError`] if one cannot be encoded.
    pub(crate) fn add<M: Message>(
        &mut self,
        prefix: &str,
        records: impl IntoIterator<Item = (String, M)>,
    ) -> Result<(), CatalogueError> {
        for (key, value) in records {
            self.0.push((format!("{prefix}{key}"), Some(record::write(&value)?)));
        }
        Ok(())
    }
}

impl Catalogue {
    /// Reads the records whose keys start with `prefix`. The keys are returned without it.
    ///
    /// # Errors
    /// [`CatalogueError`] if a record cannot be decoded.
    pub(crate) fn entries<M: Message>(&self, prefix: &str) -> Result<Vec<(String, M)>, CatalogueError> {
        let entries = self.store.entries.lock();
        let entries = entries.range(prefix.to_owned()..);
        let entries = entries.map_while(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value)));
        entries
            .filter_map(|(key, value)| Some(record::read(Some(value)).transpose()?.map(|record| (key, record))))
            .collect()
    }

    /// Reads the record of one key.
    pub(super) fn entry<M: Message>(&self, key: &str) -> Result<Option<M>, CatalogueError> {
        record::read(self.store.entries.lock().get(key))
    }

    /// Stores records under `prefix`, and deletes the keys whose record is `None`. The changes become durable
    /// together or not at all. Blocks.
    ///
    /// # Errors
    /// [`CatalogueError`] if they cannot be written.
    pub(crate) fn put_entries<M: Message>(
        &self,
        prefix: &str,
        changes: impl IntoIterator<Item = (String, Option<M>)>,
    ) -> Result<(), CatalogueError> {
        let changes = changes
            .into_iter()
            .map(|(key, value)| Ok((format!("{prefix}{key}"), value.as_ref().map(record::write).transpose()?)));
        self.write(changes.collect::<Result<_, CatalogueError>>()?)
    }
}
