// The types of pillion's worker for Node.js, version 3. `pillion generate worker node` writes this file, so do not edit it.
import type pg from "pg";

/** A received event. `Data` is the type of its parsed payload, which the worker does not check. */
export interface Event<Data = any> {
  seq: string;
  topic: string;
  /** Each event of an outbox has an id and a key. Only a Kafka producer's record can lack them, and then has null. */
  id: string;
  type: string | null;
  key: string;
  /** The parsed payload. It is undefined if the payload is not JSON. */
  data: Data;
  /** The payload as text. */
  payload: string | null;
  /** The time at which the event was sent. */
  sentAt: Date;
  tracingspancontext: string | null;
  /** The number of earlier failures. */
  attempts?: number;
  /** It is aborted when the worker has ended the attempt, so pass it to calls such as `fetch`. */
  signal?: AbortSignal;
}

/** Only queries on `db` share the event's transaction. A transaction that they begin becomes a savepoint. */
export type Handler<Data = any, Db = pg.Client> = (db: Db, event: Event<Data>) => unknown;

/** A handler that takes several events at once. `batch` creates it. */
export interface BatchHandler<Data = any, Db = pg.Client> {
  handler(db: Db, events: Event<Data>[]): unknown;
  size: number;
}

/**
 * A handler for each event type, or for the topic of events without a type. Events of other types are set aside until a
 * worker has a handler for them. `Payloads` can give each type's payload, as in `Handlers<{ OrderPlaced: Order }>`.
 */
export type Handlers<Payloads = Record<string, any>, Db = pg.Client> = {
  [Type in keyof Payloads]: Handler<Payloads[Type], Db> | BatchHandler<Payloads[Type], Db>;
};

/** The caller's transaction: a client of node-postgres, TypeORM's manager, or the one that Prisma or Drizzle passes to its callback. */
export type Database =
  | { query(sql: string, values: any[]): Promise<any> }
  | { $queryRawUnsafe(sql: string, ...values: any[]): Promise<any> }
  | { query: object; execute(query: any): PromiseLike<any> };

/** A key becomes text, so 42 and "42" are the same key. */
export type Key = string | number | bigint | Date;

export interface SendOptions {
  /** The service's schema. The default is the worker's in a handler, and otherwise EVENTS_SCHEMA or `pillion`. */
  schema?: string;
}

export interface ScheduleOptions extends SendOptions {
  /** Whether the event starts a trace of its own, instead of continuing the current one. */
  newTrace?: boolean;
}

export interface WorkerOptions<Db = pg.Client> {
  /** The service's database. The default is DATABASE_URL. */
  url?: string;
  /** The service's pool, instead of `url`. The worker opens connections of its own with the pool's options and hooks. */
  pool?: pg.Pool;
  /**
   * Creates the object that handlers get as `db`, as in `(pool) => drizzle(pool, { schema })`. It is called once for each
   * concurrent key, with a pool whose statements run in the current event's transaction.
   */
  orm?: (pool: pg.Pool) => Db | Promise<Db>;
  /** The service's schema. The default is EVENTS_SCHEMA, or else `pillion`. */
  schema?: string;
  /** The number of keys or batches that are handled at once. Each needs a connection. The default is 1. */
  concurrency?: number;
  /** The time after which an attempt is rolled back and counts as a failure. The default is 60 seconds. */
  timeLimitMs?: number;
  /** The time for which a stop waits for running handlers, before it rolls them back. The default is 8 seconds. */
  stopTimeoutMs?: number;
  /** The types whose handlers have been removed. Their events are ignored once no worker handles them. */
  givenUp?: readonly string[];
}

export interface RunningWorker {
  /** Stops taking events, and waits for the running handlers. */
  stop(): Promise<void>;
  /** Resolves after a stop. It rejects if the worker ends by itself, which ends the process unless you catch the error. */
  done: Promise<void>;
}

/** A handler throws this to roll back and get its event again after a delay. It does not count as a failure. */
export class RetryAfter extends Error {
  /** With `wholeType`, no worker takes any event of this type during the delay. */
  constructor(options: { seconds: number; wholeType?: boolean });
  seconds: number;
  wholeType: boolean;
}

/** A handler throws this to roll back and discard its event. An operator can see the reason, and redeliver the event. */
export class Discard extends Error {
  constructor(reason: string);
}

/** Lets a handler take up to `size` events of its type in one transaction, with each key's events in order. The default size is 100. */
export function batch<Data = any, Db = pg.Client>(
  handler: (db: Db, events: Event<Data>[]) => unknown,
  options?: { size?: number },
): BatchHandler<Data, Db>;

/**
 * Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits. It rejects a pool, a client
 * that is outside a transaction, invalid Unicode, and a payload with a value that JSON cannot represent, such as NaN or a Map.
 */
export function emit(db: Database, aggregate: string, key: Key, type: string, payload: unknown, options?: SendOptions): Promise<void>;

/** Like `emit`, but publishes the event at a time, or after a delay such as "15 minutes". */
export function schedule(
  db: Database,
  aggregate: string,
  key: Key,
  type: string,
  payload: unknown,
  when: Date | string,
  options?: ScheduleOptions,
): Promise<void>;

/** Deletes a key's scheduled events of this type. Returns false if there are none, as after they were sent. */
export function cancel(db: Database, aggregate: string, key: Key, type: string, options?: SendOptions): Promise<boolean>;

/** Handles events until SIGINT or SIGTERM. */
export function serve<Db = pg.Client>(handlers: Handlers<Record<string, any>, NoInfer<Db>>, options?: WorkerOptions<Db>): Promise<void>;

/**
 * Like `serve`, but for a process that has other work. It ignores signals. It resolves once the worker has reached its
 * database, or after five seconds, and the worker keeps trying either way.
 */
export function start<Db = pg.Client>(handlers: Handlers<Record<string, any>, NoInfer<Db>>, options?: WorkerOptions<Db>): Promise<RunningWorker>;

/**
 * Makes the current span the parent of the events that this transaction sends or schedules without `emit`. Outside a
 * handler, call it after BEGIN.
 */
export function shareTraceContext(db: Database): Promise<void>;
