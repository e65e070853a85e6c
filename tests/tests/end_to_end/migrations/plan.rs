//! The set-up and the steps that a seed determines.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::migration::{MIGRATIONS, Schema};
use super::tables;

/// A little more than the interval of the connector's checks of the catalog.
pub(super) const CATALOG_CHECK: Duration = Duration::from_secs(6);
const KINDS_PER_PLAN: usize = 14;
const LONG_PAUSES_MAX: usize = 2;

/// A kind of step: its name in `STEPS`, its weight, and the function that appends it.
pub(super) type Kind = (&'static str, u32, fn(&mut Plan));

const OPERATIONS: [Kind; 6] = [
    ("write", 10, |plan| plan.write_to_any()),
    ("pause", 3, Plan::long_pause),
    ("restart", 3, |plan| plan.restart(Step::Terminate)),
    ("kill", 4, |plan| plan.restart(Step::Kill)),
    ("column-options", 2, Plan::edit_column_options),
    ("delete-topic", 2, |plan| {
        let table = plan.any_table();
        plan.steps.push(Step::DeleteTopic(table));
    }),
];

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    /// One transaction.
    Sql(String),
    Pause(Duration),
    Terminate,
    Kill,
    Start(Secret),
    DeleteTopic(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Publication {
    AutoInit,
    AllTables,
    AllTablesViaRoot,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Format {
    Readable,
    WithSchemas,
    Flattened,
}

/// The connector's option for the column `secret`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Secret {
    Published,
    Excluded,
    Masked,
    Truncated,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) publication: Publication,
    pub(super) format: Format,
    /// Whether the list is a pattern for the schema `public`, or names the application's tables.
    pub(super) has_pattern: bool,
    pub(super) chunk_rows: u32,
}

pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) setup: Setup,
    pub(super) steps: Vec<Step>,
    /// The option of the last start.
    pub(super) secret: Secret,
    /// The keys that were replaced, as a table and a number of columns. Their records stay in the topic.
    pub(super) replaced_keys: BTreeSet<(&'static str, usize)>,
    pub(super) random: StdRng,
    pub(super) schema: Schema,
    kinds: Vec<Kind>,
    is_down: bool,
}

/// Returns the kinds in a comma-separated list, or all of them.
pub(super) fn kinds(names: Option<&str>) -> Result<Vec<Kind>> {
    let all = [&OPERATIONS[..], MIGRATIONS].concat();
    let Some(names) = names else { return Ok(all) };
    let known = || format!("STEPS takes {}", all.iter().map(|kind| kind.0).collect::<Vec<_>>().join(", "));
    names.split(',').map(|name| all.iter().find(|kind| kind.0 == name).copied().with_context(known)).collect()
}

impl Plan {
    pub(super) fn new(seed: u64, kinds: &[Kind]) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        // The first three seeds cover all publications and formats, and any nine consecutive ones all combinations.
        let [first, second] = [seed % 3, (seed + seed / 3) % 3].map(|index| usize::try_from(index).unwrap());
        let setup = Setup {
            publication: [Publication::AutoInit, Publication::AllTables, Publication::AllTablesViaRoot][first],
            format: [Format::Readable, Format::WithSchemas, Format::Flattened][second],
            has_pattern: random.random_ratio(3, 4),
            chunk_rows: *[10, 40, 1000].choose(&mut random).unwrap(),
        };
        let mut plan = Self {
            seed,
            setup,
            steps: Vec::new(),
            secret: Secret::Published,
            replaced_keys: BTreeSet::new(),
            random,
            schema: Schema::new(),
            kinds: kinds.to_vec(),
            is_down: false,
        };
        (0..KINDS_PER_PLAN).for_each(|_| plan.append_any());
        plan
    }

    pub(super) fn sql(&mut self, sql: String) {
        self.steps.push(Step::Sql(sql));
    }

    pub(super) fn any_table(&mut self) -> &'static str {
        tables::ALL.choose(&mut self.random).unwrap()
    }

    pub(super) fn write(&mut self, table: &str, only_inserts: bool) {
        let sql = tables::write(&mut self.random, table, 1, only_inserts);
        self.sql(sql);
    }

    /// The time between two transactions of a migration. The connector may or may not see that state.
    pub(super) fn interlude(&mut self) {
        match self.random.random_range(0..4) {
            0 => self.long_pause(),
            1 if !self.is_down => {
                let stop = [Step::Kill, Step::Terminate].choose(&mut self.random).unwrap().clone();
                self.steps.extend([stop, Step::Start(self.secret), Step::Pause(Duration::from_secs(1))]);
            }
            _ => {}
        }
    }

    fn append_any(&mut self) {
        let (.., append) = *self.kinds.choose_weighted(&mut self.random, |kind| kind.1).unwrap();
        append(self);
        if !self.is_down && self.random.random() {
            self.steps.push(Step::Pause(Duration::from_millis(self.random.random_range(0..800))));
        }
    }

    fn write_to_any(&mut self) {
        let table = self.any_table();
        self.write(table, false);
    }

    fn long_pause(&mut self) {
        let pause = Step::Pause(CATALOG_CHECK);
        if !self.is_down && self.steps.iter().filter(|step| **step == pause).count() < LONG_PAUSES_MAX {
            self.steps.push(pause);
        }
    }

    /// Stops the connector, takes up to three steps of any kind, and starts it again.
    fn restart(&mut self, stop: Step) {
        if !self.is_down {
            self.steps.push(stop);
            self.is_down = true;
            (0..self.random.random_range(0..4)).for_each(|_| self.append_any());
            self.is_down = false;
            self.steps.push(Step::Start(self.secret));
        }
    }

    fn edit_column_options(&mut self) {
        let options = [Secret::Published, Secret::Excluded, Secret::Masked, Secret::Truncated];
        self.secret = *options.choose(&mut self.random).unwrap();
        self.restart(Step::Terminate);
    }
}
