//! The application's tables and its writes.
//!
//! The columns `id`, `region`, `n` and `secret` never change, so writes need no knowledge of the migrations. `id` stays
//! unique even while a table has no key: the steps write odd ids, and the concurrent writer even ones.

use std::ops::RangeInclusive;

use rand::RngExt;
use rand::rngs::StdRng;

pub(super) const PLAIN: [&str; 2] = ["accounts", "items"];
pub(super) const PARTITIONED: &str = "events";
pub(super) const ALL: [&str; 3] = [PLAIN[0], PLAIN[1], PARTITIONED];
/// The ids of the rows that every table has at every commit.
pub(super) const PERMANENT: RangeInclusive<i64> = 1..=10;
/// Each of the partitions that come and go has this many ids. The first partition and the default one stay.
pub(super) const PARTITION_IDS: u32 = 30;
pub(super) const PARTITION_SLOTS: usize = 3;
const LAST_ID: u32 = 150;

/// The schema `work` is never captured.
pub(super) fn create() -> String {
    let columns =
        "id int PRIMARY KEY, region int NOT NULL, n int, secret text, price int, title varchar(20), mood mood";
    let mut sql = format!(
        "CREATE SCHEMA work;
         CREATE TYPE mood AS ENUM ('label_0', 'label_1');
         CREATE PROCEDURE work.drop_key(t regclass) LANGUAGE plpgsql AS $$ BEGIN
             EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', t,
                            (SELECT conname FROM pg_constraint WHERE conrelid = t AND contype = 'p'));
         END $$;
         CREATE PROCEDURE work.publish(t regclass, wanted bool) LANGUAGE plpgsql AS $$ BEGIN
             EXECUTE format('ALTER PUBLICATION pillion_tables %s TABLE %s',
                            CASE WHEN wanted THEN 'ADD' ELSE 'DROP' END, t);
         EXCEPTION WHEN undefined_object OR duplicate_object OR unique_violation THEN
         END $$;
         CREATE TABLE accounts ({columns});
         CREATE TABLE items ({columns});
         CREATE TABLE events ({columns}) PARTITION BY RANGE (id);
         CREATE TABLE events_first PARTITION OF events FOR VALUES FROM (0) TO ({PARTITION_IDS});
         CREATE TABLE events_slot PARTITION OF events FOR VALUES FROM ({PARTITION_IDS}) TO ({PARTITION_IDS} * 2);
         CREATE TABLE events_rest PARTITION OF events DEFAULT;"
    );
    for table in ALL {
        sql += &format!(
            "INSERT INTO {table} SELECT i, i % 3, 0, 'secret ' || i, i, 'title ' || i, (enum_range(NULL::mood))[1 + i % 2]
             FROM generate_series(1, 100) i;"
        );
    }
    sql
}

/// Inserts the rows that are missing among `first`, `first + step`, and so on up to `last`.
pub(super) fn insert(table: &str, first: u32, last: u32, step: u32) -> String {
    format!(
        "INSERT INTO {table} (id, region, n, secret) SELECT i, i % 3, {last}, 'new ' || i \
         FROM generate_series({first}, {last}, {step}) i WHERE i NOT IN (SELECT id FROM {table})"
    )
}

/// One transaction on the ids with the given remainder. PostgreSQL allows only inserts without a replica identity.
pub(super) fn write(random: &mut StdRng, table: &str, parity: u32, only_inserts: bool) -> String {
    let statement = |random: &mut StdRng| {
        let [id, other] = [(); 2].map(|()| random.random_range(6..LAST_ID / 2) * 2 + parity);
        let last = id + [0, 0, 2, 10][random.random_range(0..4)];
        let rows = format!("id BETWEEN {id} AND {last} AND id % 2 = {parity}");
        match if only_inserts { 0 } else { random.random_range(0..7) } {
            0 | 1 => insert(table, id, last, 2),
            2 | 3 => format!("UPDATE {table} SET n = n + 1 WHERE {rows}"),
            // Only some of the permanent rows are updated, so the others depend on snapshots alone.
            4 => format!("UPDATE {table} SET n = n + 1 WHERE id = {}", 2 + parity),
            5 => format!("UPDATE {table} SET id = {other} WHERE id = {id} AND {other} NOT IN (SELECT id FROM {table})"),
            _ => format!("DELETE FROM {table} WHERE {rows}"),
        }
    };
    let statements: Vec<String> = (0..random.random_range(1..4)).map(|_| statement(random)).collect();
    statements.join("; ")
}
