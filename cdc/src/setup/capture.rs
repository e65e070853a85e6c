//! Sets a database up for a table connector: publication, slot and role. It never creates or alters a table, and changes
//! an existing publication only by adding tables.

use super::step::{Object, Step, apply_on, merge, run_once};
use super::{Setup, publication, roles, slot, statements};
use crate::catalog::{OutboxTable, Source, TableSet, is_named};
use crate::config::ConnectorConfig;
use crate::postgres::profile::ALTER_PUBLICATION;
use crate::postgres::quoting::{array, identifier};
use crate::postgres::{Control, ControlError};
use crate::preflight::captured::{self, Scope};

/// The tables that setup publishes, and the problems that it does not fix.
pub(crate) struct Plan<'a> {
    pub(crate) tables: Vec<&'a OutboxTable>,
    /// Tables of a pattern that only another role can publish.
    pub(super) unowned: Vec<&'a OutboxTable>,
    /// If there are any, nothing may be changed.
    pub(super) refusals: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl<'a> Plan<'a> {
    pub(crate) async fn new(
        control: &Control,
        config: &ConnectorConfig,
        tables: &'a TableSet,
    ) -> Result<Plan<'a>, ControlError> {
        let client = control.client();
        let mut problems = captured::check(client, config, tables).await?;
        problems.extend(captured::slot(client, &config.slot).await?.map(|(_, problem)| problem));
        problems.retain(|problem| problem.scope != Scope::UnusedEntry && !problem.is_fixed_by_setup());
        let is_suitable =
            |table: &&OutboxTable| problems.iter().all(|problem| problem.left_out() != Some(table.root().oid));
        let suitable = tables.catalog.tables.iter().filter(is_suitable);
        let matched = suitable.clone().filter(|table| !table.is_published() && !is_named(&config.tables, table.name()));
        let query = "select array(select oid from pg_class
            where oid in (select unnest($1::oid[])) and not pg_has_role(relowner, 'USAGE'))";
        let others: Vec<u32> =
            client.query_one(query, &[&array(matched.map(|table| table.root().oid))]).await?.try_get(0)?;
        let refusals = Vec::from_iter(publication::refusal(client, config, &tables.catalog).await?);
        let (unowned, tables) = suitable.partition(|table| others.contains(&table.root().oid));
        let mut plan = Plan { tables, unowned, refusals, warnings: Vec::new() };
        let is_first_start = captured::is_first_start(client, config).await?;
        for problem in problems {
            match problem.left_out() {
                _ if problem.is_fatal(is_first_start) => plan.refusals.push(problem.message),
                Some(_) => plan.warnings.push(format!("a table is left out: {}", problem.message)),
                None => plan.warnings.push(problem.message),
            }
        }
        plan.warnings.extend(plan.unowned.iter().map(|table| {
            format!("only the owner of table {} can publish it. It is left out until then", table.name())
        }));
        Ok(plan)
    }
}

/// The steps that create what is missing for the tables `chosen`.
pub(super) fn steps(config: &ConnectorConfig, tables: &TableSet, chosen: &[&OutboxTable], setup: &Setup) -> Vec<Step> {
    let mut steps = roles::steps(config, setup);
    if tables.catalog.publication.is_none() {
        steps.push(publication::step(config, setup.owner.as_deref(), true));
    }
    steps.extend(chosen.iter().flat_map(|table| table_steps(config, table, setup)));
    steps.push(slot::step(slot_source(config, tables)));
    merge(steps)
}

pub(super) fn table_steps(config: &ConnectorConfig, table: &OutboxTable, setup: &Setup) -> Vec<Step> {
    let (name, mut steps) = (table.name(), Vec::new());
    if !table.is_published() {
        steps
            .push(Step::new(Object::PublicationEntry(name.clone()), [statements::add_only(&config.publication, name)]));
    }
    if let Some(role) = &setup.role {
        let select = format!("GRANT SELECT ON {} TO {};", name.quoted(), identifier(role));
        steps.push(Step::new(Object::Privileges(role.clone()), [statements::grant_schema(&name.schema, role), select]));
    }
    steps
}

/// Whether `auto.init` may add tables to the publication: it is missing, or has the options that setup gives it. Any
/// other publication was created by another program, which may still read it.
pub(crate) fn may_extend(tables: &TableSet) -> bool {
    tables.catalog.publication.as_ref().is_none_or(|publication| {
        let sends_rows =
            publication.publishes_inserts && publication.publishes_updates && publication.publishes_deletes;
        sends_rows && publication.publishes_truncates && publication.is_via_root
    })
}

/// The source for the slot's statements, which record its creation in the comment of our own publication only.
fn slot_source(config: &ConnectorConfig, tables: &TableSet) -> Source {
    let publication = if may_extend(tables) { config.publication.clone() } else { String::new() };
    Source { publication, ..config.source() }
}

/// Creates what is missing for the tables `chosen`, which must be among those of a [`Plan`].
pub(crate) async fn create(
    control: &Control,
    config: &ConnectorConfig,
    tables: &TableSet,
    chosen: &[&OutboxTable],
) -> Result<(), ControlError> {
    Ok(apply_on(control, &steps(config, tables, chosen, &Setup::default())).await?)
}

/// Adds one table to the publication of a running connector. It waits only briefly for a lock.
pub(crate) async fn publish(control: &Control, publication: &str, table: &OutboxTable) -> Result<(), ControlError> {
    run_once(control, &ALTER_PUBLICATION, &statements::add_only(publication, table.name())).await
}
