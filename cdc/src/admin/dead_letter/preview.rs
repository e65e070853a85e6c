//! Routes the row that a replay would write with the connector's own router, and writes nothing.

use bytes::Bytes;
use pillion_trace_context::clock::now_ms;

use super::{EMITTED, RowWriter, Target};
use crate::postgres::pgoutput::Cell;
use crate::postgres::quoting::{identifier, literal};
use crate::preflight::schemas::with_schemas;
use crate::router::{OutboxEvent, RouteError, Router};
use crate::source::stored::{self, Table, TableReader, limit_row, mark_withheld};

impl RowWriter<'_> {
    /// The record that the connector would create after [`write`](Self::write), or the reason why it could not.
    /// `None` if that is unknown. The write then reports an invalid value or a missing privilege.
    pub(in crate::admin) async fn preview(&self, corrected: &[&String]) -> Option<Result<OutboxEvent, String>> {
        let router = self.config.new_router().ok()?;
        if let Some(message) = self.letter.message.as_ref().filter(|_| self.letter.table == EMITTED) {
            let bytes = message.content.len();
            if bytes > self.config.row_bytes_max {
                return Some(Err(RouteError::TooLarge { bytes }.to_string()));
            }
            let routed = router.route_emitted(&Bytes::from(message.content.clone()), now_ms());
            return Some(routed.map_err(|error| error.to_string()));
        }
        // A query that fails or is not read to its end leaves its connection unusable.
        let mut reader = RowWriter::connect(self.config, self.letter).await.ok()?;
        reader.former_id.clone_from(&self.former_id);
        reader.preview_row(&router, corrected).await
    }

    async fn preview_row(self, router: &Router, corrected: &[&String]) -> Option<Result<OutboxEvent, String>> {
        let (config, client) = (self.config, self.control.client());
        let target = self.target().await.ok()?;
        client.batch_execute(&stored::begin(None)).await.ok()?;
        let mut tables = TableReader::new(&config.tables, &config.publication);
        tables.allows_missing = true;
        let table = tables.open(client).await.ok()?.into_iter().find(|table| table.quoted() == target.table)?;
        let layout = match router.layout(&table.relation) {
            Ok(layout) => with_schemas(client, config, &table.relation, layout).await.ok()?,
            Err(error) => return Some(Err(error.to_string())),
        };
        let row = self.future_row(router, &table, &target, corrected).await?;
        Some(router.route(&layout, &row, now_ms()).map_err(|error| error.to_string()))
    }

    /// The row as the stream would send it. Its values are chosen as in [`write_row`](Self::write_row).
    async fn future_row(
        &self,
        router: &Router,
        table: &Table,
        target: &Target,
        corrected: &[&String],
    ) -> Option<Vec<Cell>> {
        let (config, client) = (self.config, self.control.client());
        let id = self.former_id.as_deref().or_else(|| target.row.get(&config.router.event_id)?.as_str());
        let id = id.map_or_else(|| "null".to_owned(), literal);
        let same_id = format!("from {} where {} = {id}", target.table, identifier(&config.router.event_id));
        let is_stored = client.execute(&format!("select {same_id} limit 2"), &[]).await.ok()? == 1;
        if !is_stored && !self.letter.truncated.is_empty() {
            return None;
        }
        let mut values = Vec::new();
        for column in &table.relation.columns {
            let name = identifier(&column.name);
            let value = match target.row.get(&column.name).zip(target.types.get(&column.name)) {
                _ if is_stored && !corrected.contains(&&column.name) => name.clone(),
                Some((value, kind)) => format!("{}::{kind}", value.as_str().map_or_else(|| "null".to_owned(), literal)),
                // The column would get its default, which only the insert can compute.
                None if router.reads(&column.name) => return None,
                None => "null::text".to_owned(),
            };
            values.push(format!("{value} as {name}"));
        }
        let query = format!(
            "select {} from (select {} {}) as replayed",
            table.select_list(&[], table.limited_values(config.row_bytes_max)),
            values.join(", "),
            if is_stored { same_id.as_str() } else { "" }
        );
        let mut row = table.rows(client, &query).await.ok()?.next().await.ok()??;
        mark_withheld(&mut row);
        limit_row(&mut row, config.row_bytes_max);
        Some(row)
    }
}
