//! The migrations and the maintenance, as steps of a plan.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::plan::{Kind, Plan, Publication};
use super::tables::{self, PARTITION_IDS, PARTITION_SLOTS, PARTITIONED, PERMANENT};

pub(super) const MIGRATIONS: &[Kind] = &[
    ("add-column", 3, add_column),
    ("drop-column", 1, drop_column),
    ("rename-column", 2, rename_column),
    ("rewrite", 2, rewrite),
    ("label", 2, change_labels),
    ("replace-key", 2, replace_key),
    ("no-identity", 1, remove_identity),
    ("swap", 2, swap),
    ("recreate", 1, recreate),
    ("rename-table", 1, rename_table),
    ("truncate", 1, truncate),
    ("partition", 5, change_partition),
    ("unlogged", 1, stop_logging),
    ("unpublish", 1, unpublish),
    ("new-table", 3, create_table),
    ("staging", 1, load_through_staging),
    ("maintenance", 3, maintain),
];

/// The parts of the schema that migrations change.
pub(super) struct Schema {
    columns: BTreeMap<&'static str, Vec<String>>,
    key_columns: BTreeMap<&'static str, usize>,
    labels: Vec<String>,
    partitions: [Option<String>; PARTITION_SLOTS],
    names: u32,
}

impl Schema {
    pub(super) fn new() -> Self {
        Self {
            columns: tables::ALL.map(|table| (table, ["price", "title", "mood"].map(String::from).to_vec())).into(),
            key_columns: tables::ALL.map(|table| (table, 1)).into(),
            labels: vec!["label_0".into(), "label_1".into()],
            partitions: [Some("events_slot".into()), None, None],
            names: 1,
        }
    }

    /// Returns the number of columns in the key of one of the application's tables.
    pub(super) fn key_columns(&self, table: &str) -> Option<usize> {
        self.key_columns.get(table).copied()
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}_{}", self.names)
    }
}

fn pick<T: Copy>(plan: &mut Plan, choices: &[T]) -> T {
    *choices.choose(&mut plan.random).unwrap()
}

/// A name for a helper table, which the pattern may select.
fn helper(plan: &mut Plan, prefix: &str) -> String {
    format!("{}.{}", pick(plan, &["public", "work"]), plan.schema.new_name(prefix))
}

/// Removes a random column from the model. Every table keeps at least two.
fn take_column(plan: &mut Plan, table: &str) -> String {
    let columns = plan.schema.columns.get_mut(table).unwrap();
    columns.swap_remove(plan.random.random_range(0..columns.len()))
}

fn put_column(plan: &mut Plan, table: &str, column: String) {
    plan.schema.columns.get_mut(table).unwrap().push(column);
}

fn add_column(plan: &mut Plan) {
    let (table, column) = (plan.any_table(), plan.schema.new_name("added"));
    let add = format!("ALTER TABLE {table} ADD {column}");
    let alter = format!("ALTER TABLE {table} ALTER {column}");
    let sql = match plan.random.random_range(0..7) {
        0 => format!("{add} text NOT NULL DEFAULT 'free'"),
        1 => format!("{add} int DEFAULT 7; {alter} DROP DEFAULT"),
        2 => format!("{add} int DEFAULT (random() * 1000)::int"),
        3 => format!("{add} mood DEFAULT '{}'", plan.schema.labels[0]),
        4 => format!("{add} bool; {alter} SET DEFAULT true"),
        5 => format!("{add} int; UPDATE {table} SET {column} = id WHERE id % 4 = 1"),
        _ => format!("{add} text"),
    };
    plan.sql(sql);
    put_column(plan, table, column);
}

fn drop_column(plan: &mut Plan) {
    let table = plan.any_table();
    let column = take_column(plan, table);
    if plan.schema.columns[table].len() < 2 || plan.random.random_ratio(1, 3) {
        plan.sql(format!("ALTER TABLE {table} DROP {column}, ADD {column} int"));
        put_column(plan, table, column);
    } else {
        plan.sql(format!("ALTER TABLE {table} DROP {column}"));
    }
}

fn rename_column(plan: &mut Plan) {
    let (table, new) = (plan.any_table(), plan.schema.new_name("renamed"));
    let (old, rename) = (take_column(plan, table), format!("ALTER TABLE {table} RENAME"));
    if plan.random.random_ratio(1, 3) {
        let other = plan.schema.columns[table][0].clone();
        plan.sql(format!("{rename} {old} TO {new}; {rename} {other} TO {old}; {rename} {new} TO {other}"));
        put_column(plan, table, old);
    } else {
        plan.sql(format!("{rename} {old} TO {new}"));
        put_column(plan, table, new);
    }
}

fn rewrite(plan: &mut Plan) {
    let table = plan.any_table();
    let column = take_column(plan, table);
    let retype = format!("{column} DROP DEFAULT, ALTER {column} DROP NOT NULL, ALTER {column} TYPE");
    let change = match plan.random.random_range(0..4) {
        0 => format!("{retype} bigint USING length({column}::text) * 100"),
        1 => format!("{retype} text"),
        2 => format!("{retype} text USING {column}::text || '!'"),
        _ => "n TYPE int USING n + 1000".to_owned(),
    };
    plan.sql(format!("ALTER TABLE {table} ALTER {change}"));
    put_column(plan, table, column);
}

fn change_labels(plan: &mut Plan) {
    let new = plan.schema.new_name("label");
    if plan.random.random_ratio(1, 4) {
        plan.sql(format!("ALTER TYPE mood ADD VALUE '{new}'"));
        plan.schema.labels.push(new);
    } else {
        let old = std::mem::replace(&mut plan.schema.labels[plan.random.random_range(0..2)], new.clone());
        plan.sql(format!("ALTER TYPE mood RENAME VALUE '{old}' TO '{new}'"));
    }
}

/// Creates the same key or another one, in one transaction or in two.
fn replace_key(plan: &mut Plan) {
    let table = plan.any_table();
    let columns = pick(plan, &[&["id"][..], &["id", "region"], &["id", "region"]]);
    let old = plan.schema.key_columns.insert(table, columns.len()).unwrap();
    if old != columns.len() {
        plan.replaced_keys.insert((table, old));
    }
    let drop = format!("CALL work.drop_key('{table}')");
    let add = format!("ALTER TABLE {table} ADD PRIMARY KEY ({})", columns.join(", "));
    if plan.random.random() {
        plan.sql(format!("{drop}; {add}"));
    } else {
        period(plan, table, true, [drop, add]);
    }
}

/// Writes to a table between two transactions.
fn period(plan: &mut Plan, table: &str, only_inserts: bool, [begin, end]: [String; 2]) {
    plan.sql(begin);
    plan.write(table, only_inserts);
    plan.interlude();
    plan.write(table, only_inserts);
    plan.sql(end);
}

fn remove_identity(plan: &mut Plan) {
    let table = pick(plan, &tables::PLAIN);
    let change = ["NOTHING", "DEFAULT"].map(|identity| format!("ALTER TABLE {table} REPLICA IDENTITY {identity}"));
    period(plan, table, true, change);
}

/// The new table lacks some rows and differs in others.
fn swap(plan: &mut Plan) {
    let table = pick(plan, &tables::PLAIN);
    let (new, old) = (helper(plan, "rebuilt"), plan.schema.new_name("old"));
    plan.sql(format!(
        "CREATE TABLE {new} (LIKE {table} INCLUDING ALL); INSERT INTO {new} TABLE {table}; \
         DELETE FROM {new} WHERE id > {} AND id % 7 = 0; UPDATE {new} SET n = -n - 1 WHERE id % 5 = 0",
        PERMANENT.end()
    ));
    plan.interlude();
    let name = new.split_once('.').unwrap().1;
    let drop = if plan.random.random() { format!("; DROP TABLE {old}") } else { String::new() };
    plan.sql(format!(
        "ALTER TABLE {table} RENAME TO {old}; ALTER TABLE {new} SET SCHEMA public; \
         ALTER TABLE {name} RENAME TO {table}{drop}"
    ));
    plan.write(table, false);
}

fn recreate(plan: &mut Plan) {
    let table = pick(plan, &tables::PLAIN);
    plan.sql(format!(
        "LOCK {table}; CREATE TEMP TABLE kept (LIKE {table} INCLUDING ALL) ON COMMIT DROP; \
         INSERT INTO kept SELECT * FROM {table} WHERE id < 70; DROP TABLE {table}; \
         CREATE TABLE {table} (LIKE kept INCLUDING ALL); INSERT INTO {table} TABLE kept"
    ));
}

fn rename_table(plan: &mut Plan) {
    let (table, away) = (plan.any_table(), plan.schema.new_name("away"));
    let renames = [format!("ALTER TABLE {table} RENAME TO {away}"), format!("ALTER TABLE {away} RENAME TO {table}")];
    period(plan, &away, false, renames);
}

fn truncate(plan: &mut Plan) {
    let table = plan.any_table();
    plan.sql(format!("TRUNCATE {table}; {}", tables::insert(table, 1, 40, 1)));
}

fn change_partition(plan: &mut Plan) {
    let slot = plan.random.random_range(0..PARTITION_SLOTS);
    let Some(name) = plan.schema.partitions[slot].take() else { return add_partition(plan, slot) };
    let detach = format!("ALTER TABLE {PARTITIONED} DETACH PARTITION {name}");
    let sql = match plan.random.random_range(0..4) {
        0 => detach,
        1 => format!("{detach}; DROP TABLE {name}"),
        2 => format!("DROP TABLE {name}"),
        _ => format!("TRUNCATE {}", plan.schema.partitions[slot].insert(name)),
    };
    plan.sql(sql);
}

/// Adds a partition that is empty, has new rows, or takes its rows from the default partition.
fn add_partition(plan: &mut Plan, slot: usize) {
    let name = helper(plan, "part");
    let first = PARTITION_IDS * (u32::try_from(slot).unwrap() + 1);
    let end = first + PARTITION_IDS;
    let bounds = format!("FOR VALUES FROM ({first}) TO ({end})");
    let clear = format!("DELETE FROM events_rest WHERE id >= {first} AND id < {end}");
    let create = format!("CREATE TABLE {name} (LIKE {PARTITIONED} INCLUDING ALL)");
    let attach = format!("ALTER TABLE {PARTITIONED} ATTACH PARTITION {name} {bounds}");
    let sql = match plan.random.random_range(0..3) {
        0 => format!("{clear}; CREATE TABLE {name} PARTITION OF {PARTITIONED} {bounds}"),
        1 => format!("{create}; WITH moved AS ({clear} RETURNING *) INSERT INTO {name} TABLE moved; {attach}"),
        _ => {
            plan.sql(format!("{create}; {}", tables::insert(&name, first, end - 1, 1)));
            plan.interlude();
            format!("{clear}; {attach}")
        }
    };
    plan.sql(format!("LOCK {PARTITIONED}; {sql}"));
    plan.schema.partitions[slot] = Some(name);
}

fn stop_logging(plan: &mut Plan) {
    let table = pick(plan, &tables::PLAIN);
    let [mut begin, end] = ["UNLOGGED", "LOGGED"].map(|mode| format!("ALTER TABLE {table} SET {mode}"));
    if plan.setup.publication == Publication::AutoInit {
        // PostgreSQL refuses this for a table that a publication lists.
        begin = format!("LOCK {table}; CALL work.publish('{table}', false); {begin}");
    }
    period(plan, table, false, [begin, end]);
}

fn unpublish(plan: &mut Plan) {
    if plan.setup.publication == Publication::AutoInit {
        let table = plan.any_table();
        period(plan, table, false, [false, true].map(|wanted| format!("CALL work.publish('{table}', {wanted})")));
    }
}

/// Creates a table that the pattern selects. Most cannot be captured at first, and some never can.
fn create_table(plan: &mut Plan) {
    let (table, name) = (plan.any_table(), plan.schema.new_name("backup"));
    let like = format!("TABLE {name} (LIKE {table} INCLUDING ALL); INSERT INTO {name} TABLE {table}");
    let (create, fix) = match plan.random.random_range(0..4) {
        0 => return plan.sql(format!("CREATE {like}")),
        1 => (format!("CREATE UNLOGGED {like}"), "SET LOGGED"),
        _ => (format!("CREATE TABLE {name} AS TABLE {table}"), "ADD PRIMARY KEY (id)"),
    };
    if plan.random.random() {
        period(plan, &name, true, [create, format!("ALTER TABLE {name} {fix}")]);
    } else {
        plan.sql(create);
    }
}

fn load_through_staging(plan: &mut Plan) {
    let (table, staging) = (plan.any_table(), helper(plan, "staging"));
    let first = 1001 + plan.schema.names * 10;
    plan.sql(format!(
        "CREATE TABLE {staging} (LIKE {table} INCLUDING ALL); {}; INSERT INTO {table} TABLE {staging}; \
         DROP TABLE {staging}",
        tables::insert(&staging, first, first + 8, 2)
    ));
}

fn maintain(plan: &mut Plan) {
    let (table, plain, index) = (plan.any_table(), pick(plan, &tables::PLAIN), plan.schema.new_name("index"));
    let sql = match plan.random.random_range(0..6) {
        0 | 1 => format!("VACUUM FULL {table}"),
        2 => format!("VACUUM (FREEZE, ANALYZE) {table}"),
        3 => format!("REINDEX TABLE {table}"),
        4 => format!("CREATE INDEX {index} ON {plain} (n); CLUSTER {plain} USING {index}"),
        _ => format!("ALTER TABLE {plain} REPLICA IDENTITY FULL"),
    };
    plan.sql(sql);
}
