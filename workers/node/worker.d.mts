// The types of pillion's worker for Node.js, version 2. `pillion generate worker node` writes this file, so do not edit it.
import type pg from "pg";

/** A received event. `payload` is text, so parse it with `JSON.parse`. */
export interface Event {
  seq: string;
  topic: string;
  id: string | null;
  type: string | null;
  key: string | null;
  payload: string | null;
  tracingspancontext: string | null;
  /** The number of earlier failures. */
  attempts?: number;
  /** It is aborted when the worker has ended the attempt, so pass it to calls such as `fetch`. */
  signal?: AbortSignal;
}

/** Only queries on `db` share the event's transaction. */
export type Handler = (db: pg.Client, event: Event) => Promise<unknown>;

/**
 * A handler for each event type, or for the topic of events without a type. Events of other types are set aside until a
 * worker has a handler for them.
 */
export type Handlers = Record<string, (db: pg.Client, event: Event) => unknown>;

/** The caller's transaction: a client of node-postgres, TypeORM's manager, or the client that Prisma's `$transaction` passes. */
export type Database =
  | { query(sql: string, values: any[]): Promise<any> }
  | { $queryRawUnsafe(sql: string, ...values: any[]): Promise<any> };

export interface SendOptions {
  /** The service's schema. The default is the worker's in a handler, and otherwise EVENTS_SCHEMA or `pillion`. */
  schema?: string;
}

export interface WorkerOptions {
  /** The service's database. The default is DATABASE_URL. */
  url?: string;
  /** The service's schema. The default is EVENTS_SCHEMA, or else `pillion`. */
  schema?: string;
  /** The number of keys that are handled at once. Each needs a connection. The default is 1. */
  concurrency?: number;
  /** The time after which an attempt is rolled back and counts as a failure. The default is 60 seconds. */
  timeLimitMs?: number;
  /** The time for which a stop waits for running handlers, before it rolls them back. The default is 8 seconds. */
  stopTimeoutMs?: number;
}

export interface RunningWorker {
  /** Stops taking events, and waits for the running handlers. */
  stop(): Promise<void>;
  /** Resolves after a stop. It rejects if ten handlers hang, which ends the process unless you catch the error. */
  done: Promise<void>;
}

/** Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits. */
export function emit(db: Database, aggregate: string, key: string | null, type: string, payload: unknown, options?: SendOptions): Promise<void>;

/** Like `emit`, but publishes the event at a time, or after a delay such as "15 minutes". */
export function schedule(
  db: Database,
  aggregate: string,
  key: string | null,
  type: string,
  payload: unknown,
  when: Date | string,
  options?: SendOptions,
): Promise<void>;

/** Deletes a key's scheduled events of this type. Returns false if there are none, as after they were sent. */
export function cancel(db: Database, aggregate: string, key: string | null, type: string, options?: SendOptions): Promise<boolean>;

/** Handles events until SIGINT or SIGTERM. */
export function serve(handlers: Handlers, options?: WorkerOptions): Promise<void>;

/**
 * Like `serve`, but for a process that has other work. It ignores signals. It resolves once the worker has reached its
 * database, or after five seconds, and the worker keeps trying either way.
 */
export function start(handlers: Handlers, options?: WorkerOptions): Promise<RunningWorker>;

/**
 * Makes the current span the parent of the events that this transaction sends or schedules without `emit`. Outside a
 * handler, call it after BEGIN.
 */
export function shareTraceContext(db: Database): Promise<void>;
