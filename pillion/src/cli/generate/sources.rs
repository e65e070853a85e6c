//! The sources that `pillion generate worker` writes. The packages in `workers/` are built from the same files.

/// A file's path below its library's folder, and its contents.
pub(super) type Source = (&'static str, &'static str);

macro_rules! sources {
    ($folder:literal: $($name:literal),+ $(,)?) => {
        &[$(($name, include_str!(concat!("../../../../workers/", $folder, "/", $name)))),+]
    };
}

pub(super) const PYTHON: &[Source] = sources!("python/pillion_worker":
    "__init__.py",
    "_adapters/__init__.py",
    "_adapters/asyncpg.py",
    "_adapters/base.py",
    "_adapters/cursors.py",
    "_adapters/dbapi.py",
    "_adapters/psycopg.py",
    "_adapters/psycopg2.py",
    "_adapters/psycopg_lending.py",
    "_adapters/sqlalchemy.py",
    "_adapters/sqlalchemy_sender.py",
    "_adapters/sqlalchemy_steps.py",
    "_attempt.py",
    "_coroutines.py",
    "_decoding.py",
    "_encoding.py",
    "_event.py",
    "_guard.py",
    "_handlers.py",
    "_handling.py",
    "_heartbeat.py",
    "_idle.py",
    "_internals.py",
    "_lifecycle.py",
    "_log.py",
    "_options.py",
    "_outbox.py",
    "_outcomes.py",
    "_plain.py",
    "_pooler.py",
    "_process.py",
    "_sending.py",
    "_slot.py",
    "_sql.py",
    "_statements.py",
    "_supervisor.py",
    "_telemetry.py",
    "_trace_context.py",
    "_watchdog.py",
    "_worker.py",
);

/// The modules that Django needs beside those of [`PYTHON`].
pub(super) const DJANGO: &[Source] = sources!("python/pillion_worker":
    "_adapters/django.py",
    "django/__init__.py",
    "django/_defaults.py",
    "django/_sending.py",
    "django/_testing.py",
    "django/_worker.py",
);

/// It takes the place of the installed package's app, whose name Django needs to know.
pub(super) const DJANGO_COMMAND: &[Source] = sources!("python/generated": "handle_events.py");

pub(super) const NODE: &[Source] = sources!("node":
    "worker.mjs",
    "worker.d.mts",
    "pillion-worker/adapters/drizzle.mjs",
    "pillion-worker/adapters/index.mjs",
    "pillion-worker/adapters/pg.mjs",
    "pillion-worker/adapters/prisma7.mjs",
    "pillion-worker/adapters/prisma8.mjs",
    "pillion-worker/adapters/shared.mjs",
    "pillion-worker/adapters/typeorm.mjs",
    "pillion-worker/attempt.mjs",
    "pillion-worker/connection.mjs",
    "pillion-worker/current.mjs",
    "pillion-worker/encoding.mjs",
    "pillion-worker/event.mjs",
    "pillion-worker/guard.mjs",
    "pillion-worker/handlers.mjs",
    "pillion-worker/idle.mjs",
    "pillion-worker/internals.mjs",
    "pillion-worker/lending.mjs",
    "pillion-worker/options.mjs",
    "pillion-worker/outbox.mjs",
    "pillion-worker/outcomes.mjs",
    "pillion-worker/pooler.mjs",
    "pillion-worker/queue.mjs",
    "pillion-worker/sending.mjs",
    "pillion-worker/serving.mjs",
    "pillion-worker/slot.mjs",
    "pillion-worker/statements.mjs",
    "pillion-worker/supervisor.mjs",
    "pillion-worker/telemetry.mjs",
    "pillion-worker/timing.mjs",
    "pillion-worker/trace-context.mjs",
    "pillion-worker/unfinished.mjs",
    "pillion-worker/watchdog.mjs",
);

pub(super) const GO: &[Source] = sources!("go": "events/events.go");

pub(super) const JAVA: &[Source] = sources!("java": "pillion/Events.java");
