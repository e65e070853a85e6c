//! The SQL that sets a database up, statement by statement. Names appear only quoted, and never in a comment.

use super::partitions;
use crate::catalog::Source;
use crate::postgres::TableName;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::preflight::creation_note;

const ALL_OPERATIONS: &str = "insert, update, delete, truncate";

/// `CREATE SCHEMA IF NOT EXISTS` wants the right to create one even where it exists; this does not.
pub(super) fn create_schema(schema: &str) -> String {
    let body = format!(
        "BEGIN
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = {}) THEN
    CREATE SCHEMA {};
  END IF;
END",
        literal(schema),
        identifier(schema)
    );
    format!("-- The schema.\n{}", do_block(&body))
}

pub(super) fn create_table(table: &TableName) -> String {
    let body = format!(
        "BEGIN
  IF to_regclass({name}) IS NULL THEN
    CREATE TABLE {table} (
      id                 uuid         PRIMARY KEY DEFAULT gen_random_uuid(),
      aggregatetype      varchar(255) NOT NULL,  -- selects the topic: outbox.event.<aggregatetype>
      aggregateid        varchar(255) NOT NULL,  -- the record key: events with the same key stay in order
      type               varchar(255) NOT NULL,  -- sent as the header `type`
      payload            jsonb,                  -- the record value; NULL is a tombstone
      tracingspancontext text,                   -- `traceparent` and `tracestate`, to continue the trace in consumers
      created_at         timestamptz  NOT NULL DEFAULT clock_timestamp(),  -- for pruning and recovery; not part of the event
      seq                bigint       GENERATED ALWAYS AS IDENTITY  -- the order in which a recovery publishes the rows
    );{trace_default}
  END IF;
END",
        trace_default = crate::trace_default::after_creation(table),
        name = literal(&table.quoted()),
        table = table.quoted()
    );
    format!(
        "-- The outbox table. A service inserts each event in the same transaction as the change that it describes.\n{}",
        do_block(&body)
    )
}

pub(super) fn create_publication(publication: &str) -> String {
    let comment = "It replicates only inserts, so rows can be deleted at any time, even in the same transaction.";
    publication_of(publication, "insert", "", comment)
}

/// It covers a table from its first row. Only a superuser may create it, so other roles get an empty one.
pub(super) fn create_publication_for_all(publication: &str) -> String {
    format!("{}\n{}", try_for_all_tables(publication, "insert", "true"), create_publication(publication))
}

/// As [`create_publication_for_all`], with the operations that a table connector needs. It is also empty if a table has no
/// replica identity, because PostgreSQL would then reject that table's updates and deletes.
pub(super) fn create_capture_publication_for_all(publication: &str) -> String {
    let have_identities = "NOT EXISTS (SELECT FROM pg_class c
      WHERE c.oid >= 16384 AND relkind = 'r' AND relpersistence = 'p' AND relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index
        WHERE indrelid = c.oid AND indimmediate AND (indisreplident OR indisprimary AND relreplident = 'd')))";
    format!(
        "{}\n{}",
        try_for_all_tables(publication, ALL_OPERATIONS, have_identities),
        create_capture_publication(publication)
    )
}

fn try_for_all_tables(publication: &str, operations: &str, condition: &str) -> String {
    do_block(&format!(
        "BEGIN
  IF {condition} THEN
    CREATE PUBLICATION {} FOR ALL TABLES WITH (publish = '{operations}', publish_via_partition_root = true);
  END IF;
EXCEPTION WHEN insufficient_privilege OR duplicate_object THEN NULL;
END",
        identifier(publication)
    ))
}

/// As [`create_publication`], for SQL that is printed without asking the database. It fails if the slot exists already.
pub(super) fn create_publication_before_slot(source: &Source) -> String {
    let guard = format!(
        "
    IF EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {slot}) THEN
      RAISE EXCEPTION 'a new publication cannot deliver the changes that wait in slot %', {slot}
        USING HINT = 'Set publication.name to the publication that the slot has been read with.';
    END IF;",
        slot = literal(&source.slot)
    );
    publication_of(&source.publication, "insert", &guard, "It replicates only inserts, and must precede the slot.")
}

pub(super) fn create_capture_publication(publication: &str) -> String {
    let comment = "It lists the tables by name, because each needs a replica identity once it is published.";
    let generated = format!(
        "
    IF current_setting('server_version_num')::int >= 180000 THEN
      ALTER PUBLICATION {} SET (publish_generated_columns = stored);
    END IF;",
        identifier(publication)
    );
    publication_of(publication, ALL_OPERATIONS, &generated, comment)
}

/// The statements `then` run only if the publication is created.
fn publication_of(publication: &str, operations: &str, then: &str, comment: &str) -> String {
    let body = format!(
        "BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = {}) THEN
    CREATE PUBLICATION {} WITH (publish = '{operations}', publish_via_partition_root = true);{then}
  END IF;
END",
        literal(publication),
        identifier(publication)
    );
    format!("-- The publication. {comment}\n{}", do_block(&body))
}

pub(super) fn add_to_publication(publication: &str, table: &TableName) -> String {
    add_table(publication, table, "")
}

/// Adds a table without its inheritance children, which may be excluded or lack a replica identity.
pub(super) fn add_only(publication: &str, table: &TableName) -> String {
    add_table(publication, table, "ONLY ")
}

fn add_table(publication: &str, table: &TableName, only: &str) -> String {
    do_block(&format!(
        "BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication p WHERE pubname = {} AND (puballtables
                 OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = to_regclass({})))) THEN
    ALTER PUBLICATION {} ADD TABLE {only}{};
  END IF;
END",
        literal(publication),
        literal(&table.quoted()),
        identifier(publication),
        table.quoted()
    ))
}

const ROLE_FIX: &str = "As a superuser, run ALTER ROLE ... REPLICATION. On RDS and Aurora, run GRANT rds_replication TO ... If your provider allows neither, set source.mode = \"polling\"";

/// Before PostgreSQL 16 only a superuser may give the REPLICATION attribute, and RDS has a role in its place.
pub(super) fn create_role(role: &str) -> String {
    let body = format!(
        "BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {name}) THEN
    BEGIN
      IF to_regrole('rds_replication') IS NULL THEN
        CREATE ROLE {role} LOGIN REPLICATION;
      ELSE
        CREATE ROLE {role} LOGIN IN ROLE rds_replication;
      END IF;
    EXCEPTION WHEN insufficient_privilege THEN
      CREATE ROLE {role} LOGIN;
      RAISE WARNING 'role % cannot replicate yet. {ROLE_FIX}', {name};
    END;
  END IF;
END",
        name = literal(role),
        role = identifier(role)
    );
    commented_role("It streams with the replication privilege.", &body)
}

/// Fails if [`create_role`] had to leave out the right to replicate.
pub(super) fn verify_role(role: &str) -> String {
    do_block(&format!(
        "BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles r WHERE rolname = {name} AND (rolsuper OR rolreplication
                 OR EXISTS (SELECT FROM pg_roles g WHERE g.rolname ~ '_(replication|superuser)$'
                            AND pg_has_role(r.oid, g.oid, 'MEMBER')))) THEN
    RAISE EXCEPTION 'everything is set up, but role % cannot replicate yet. {ROLE_FIX}', {name};
  END IF;
END",
        name = literal(role)
    ))
}

pub(super) fn create_reader(role: &str) -> String {
    let body = format!(
        "BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {}) THEN
    CREATE ROLE {} LOGIN;
  END IF;
END",
        literal(role),
        identifier(role)
    );
    commented_role("It needs only privileges on the tables.", &body)
}

fn commented_role(comment: &str, body: &str) -> String {
    format!("-- Pillion's role. {comment}\n-- Set its password with \\password or ALTER ROLE.\n{}", do_block(body))
}

pub(super) fn grant_schema(schema: &str, role: &str) -> String {
    format!(
        "-- Schema access, which the following grants require.\nGRANT USAGE ON SCHEMA {} TO {};",
        identifier(schema),
        identifier(role)
    )
}

pub(super) fn grant_table(table: &TableName, role: &str, is_partitioned: bool) -> String {
    let rest = is_partitioned.then(|| format!(", {}", partitions::default_partition(table).quoted()));
    format!(
        "-- SELECT is for snapshot=initial, `outbox status` and `outbox republish`. DELETE is for `outbox prune`; to drop
-- partitions, run it as the table's owner. `dead-letter replay` needs all three. Omit those that you do not need.
GRANT SELECT, INSERT, DELETE ON {}{} TO {};",
        table.quoted(),
        rest.unwrap_or_default(),
        identifier(role)
    )
}

pub(super) fn create_inbox(table: &TableName) -> String {
    format!(
        "-- The inbox table, in the consumer's database. In the transaction that handles an event, insert its `id` header
-- here with ON CONFLICT DO NOTHING. If no row is inserted, the event was already handled. Rows can be deleted once
-- their events can no longer be redelivered: DELETE ... WHERE processed_at < now() - interval '30 days'.
CREATE TABLE IF NOT EXISTS {table} (
  event_id     uuid        PRIMARY KEY,
  processed_at timestamptz NOT NULL DEFAULT now()
);",
        table = table.quoted()
    )
}

/// The slot's creation is recorded, so that a connector without progress can tell a new slot from one that somebody else
/// has read from. The record is the publication's comment, if we own the publication and the comment is not somebody
/// else's; otherwise it is a message in the slot's own stream, which needs no privilege.
///
/// Creating a slot is not undone with its transaction. So before PostgreSQL 17, the position of a temporary slot is
/// recorded first, and the slot is a copy of it: after any crash there is a recorded slot or none. That takes two
/// transactions, because one that has written cannot create a slot. A copy is never a failover slot, so from 17 the slot is
/// created and recorded in one statement; if the server crashes between the two, the connector asks for `--adopt-slot`.
///
/// The inner block is for PostgreSQL 15: where somebody alters a table meanwhile it comes back from making a slot with
/// another resource owner than the statement's, and calls that an internal error. The block's is the one that it comes
/// back with.
pub(super) fn create_slot(source: &Source) -> [String; 2] {
    let (slot, publication) = (literal(&source.slot), literal(&source.publication));
    let note = literal(&creation_note(&source.slot));
    let record = record_start(source);
    let create = format!(
        "DECLARE
  begins pg_lsn;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {slot}) THEN
    BEGIN
      IF current_setting('server_version_num')::int >= 170000 THEN
        SELECT lsn INTO begins FROM pg_create_logical_replication_slot({slot}, 'pgoutput', failover => true);
      ELSE
        SELECT lsn INTO begins
          FROM pg_create_logical_replication_slot('pillion_begin_' || pg_backend_pid(), 'pgoutput', true);
      END IF;
{record}
    EXCEPTION
      WHEN OTHERS THEN
        RAISE;
    END;
  END IF;
END"
    );
    let copy = format!(
        "DECLARE
  model CONSTANT text := 'pillion_begin_' || pg_backend_pid();
  noted CONSTANT text := (SELECT obj_description(oid, 'pg_publication') FROM pg_publication
                          WHERE pubname = {publication} AND pg_has_role(pubowner, 'USAGE'));
BEGIN
  IF NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {slot}) THEN
    IF NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = model
                   AND (noted = {note} || confirmed_flush_lsn OR starts_with(noted, {note}) IS NOT TRUE)) THEN
      RAISE EXCEPTION 'slot % was not created: its two statements must run in the same session, with no other setup in between', {slot}
        USING HINT = 'Run both again in one session.';
    END IF;
    PERFORM pg_copy_logical_replication_slot(model, {slot}, false);
  END IF;
  PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = model;
END"
    );
    [
        format!(
            "-- The replication slot, which retains WAL until the connector has published it. From PostgreSQL 17 it is a
-- failover slot. Its start position is recorded so that the connector can detect an unused slot. This statement
-- waits for running transactions.\n{}",
            do_block(&create)
        ),
        format!(
            "-- Before PostgreSQL 17, the statement above created a temporary slot. Run this one in the same session to copy it.\n{}",
            do_block(&copy)
        ),
    ]
}

/// The session's setting that has the start position which it has just recorded.
pub(super) const START_SETTING: &str = "pillion.slot_start";

/// PL/pgSQL that records the position in the variable `begins` as the slot's start.
pub(super) fn record_start(source: &Source) -> String {
    format!(
        "      PERFORM set_config('{START_SETTING}', begins::text, false);
      {comment}
      ELSIF EXISTS (SELECT FROM pg_proc WHERE proname = 'pg_logical_emit_message' AND proargtypes[2] = 'text'::regtype
                    AND pronamespace = 'pg_catalog'::regnamespace AND has_function_privilege(oid, 'EXECUTE')) THEN
        PERFORM pg_logical_emit_message(true, 'pillion', {note} || begins);
      END IF;",
        comment = comment_start(source),
        note = literal(&creation_note(&source.slot))
    )
}

/// The statement with which the publication's owner records a start that the replication login has reported.
pub(super) fn record_start_as_owner(source: &Source, position: &str) -> String {
    let (position, comment) = (literal(position), comment_start(source));
    do_block(&format!("DECLARE\n  begins CONSTANT pg_lsn := {position};\nBEGIN\n{comment}\nEND IF;\nEND"))
}

/// An IF statement without its end.
fn comment_start(source: &Source) -> String {
    let (publication, note) = (literal(&source.publication), literal(&creation_note(&source.slot)));
    format!(
        "IF EXISTS (SELECT FROM pg_publication WHERE pubname = {publication} AND pg_has_role(pubowner, 'USAGE')
                 AND starts_with(coalesce(obj_description(oid, 'pg_publication'), {note}), {note})) THEN
        EXECUTE format('COMMENT ON PUBLICATION %I IS %L', {publication}, {note} || begins);"
    )
}
