// The types of pillion's worker for Node.js, version 4. If `pillion generate worker` has written this file, do not edit it.
/// <reference lib="esnext.disposable" />
import type pg from "pg";

/** A value whose type the service has not declared. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
type Untyped = any;

/**
 * A received event. Each event of an outbox has an id, a type and a key. Only a Kafka producer's record can lack them, and
 * then has null. The worker sets every field, and the optional ones can be left out of a test's own event.
 */
export interface Event<Data = Untyped> {
  id: string;
  type: string | null;
  topic: string;
  key: string;
  /** The parsed payload, or undefined if it is not JSON. An integer that a number would round is a bigint. */
  data: Data;
  /** The payload as text. */
  payload: string | null;
  /** The time at which the event was sent. */
  sentAt: Date;
  /** The number of earlier failures. */
  attempts?: number;
  /** The reason of the last failure. */
  error?: string | null;
  /** Whether an operator has had the event delivered again. */
  isRedelivery?: boolean;
  /** It is aborted when the worker has ended the attempt, so pass it to calls such as `fetch`. */
  signal?: AbortSignal;
  headers?: { key: string; value: string | null }[];
  /** It is `base64` if the record's key and payload are binary. */
  encoding?: "utf8" | "base64";
  tracingspancontext: string | null;
  seq: string;
  partition?: number;
  record_offset?: string;
}

/** A schema of any library that implements Standard Schema, such as Zod, Valibot or ArkType. */
export interface StandardSchema<Output = unknown> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
  };
}

type Validation<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly { readonly message: string; readonly path?: readonly (PropertyKey | { key: PropertyKey })[] | undefined }[] };

/** Only queries on `db` share the event's transaction. A transaction that they begin becomes a savepoint. */
export type Handler<Data = Untyped, Db = pg.Client> = (db: Db, event: Event<Data>) => unknown;

/** A handler that takes several events at once. `batch` creates it. */
export interface BatchHandler<Data = Untyped, Db = pg.Client> {
  handler(db: Db, events: Event<Data>[]): unknown;
  size: number;
}

/**
 * A handler for each event type, or for the topic of events without a type. Events of other types are set aside until a
 * worker has a handler for them. `Payloads` can give each type's payload, as in `Handlers<{ OrderPlaced: Order }>`.
 * Only `typed` makes the worker check a payload.
 */
export type Handlers<Payloads = Record<string, Untyped>, Db = pg.Client> = {
  [Type in keyof Payloads]: Handler<Payloads[Type], Db> | BatchHandler<Payloads[Type], Db>;
};

/** The caller's transaction: a client of node-postgres, TypeORM's manager, or the one that Prisma or Drizzle passes to its callback. */
export type Database =
  | { query(sql: string, values: Untyped[]): Promise<unknown> }
  | { $queryRawUnsafe(sql: string, ...values: Untyped[]): Promise<unknown> }
  | { execute(query: Untyped): PromiseLike<unknown> };

/** A key becomes text, so 42 and "42" are the same key. */
export type Key = string | number | bigint | Date;

export interface SendOptions {
  /** The service's schema. The default is the worker's in a handler, and otherwise EVENTS_SCHEMA or `pillion`. */
  schema?: string;
}

export interface ScheduleOptions extends SendOptions {
  /** Whether the event starts a trace of its own, and keeps only the current baggage. */
  newTrace?: boolean;
}

export interface WorkerOptions<Db = pg.Client> {
  /** The service's database. The default is DATABASE_URL. */
  url?: string;
  /** The service's pool, instead of `url`. The worker opens connections of its own with the pool's options and hooks. */
  pool?: pg.Pool;
  /**
   * Creates the object that handlers get as `db`, as in `(pool) => drizzle({ client: pool })`. It is called once for each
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

export interface RunningWorker extends AsyncDisposable {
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

/**
 * Checks each payload before it calls the handler, which gets the schema's output as `event.data`. A payload that does not
 * fit fails the attempt, and the error names its field.
 */
export function typed<Data, Db = pg.Client>(schema: StandardSchema<Data>, handler: Handler<NoInfer<Data>, Db>): Handler<unknown, Db>;

/**
 * Lets a handler take up to `size` events of its type in one transaction, with each key's events in order. The default size
 * is 100. With a `schema`, each payload is checked as by `typed`.
 */
export function batch<Data = Untyped, Db = pg.Client>(
  handler: (db: Db, events: Event<Data>[]) => unknown,
  options?: { size?: number; schema?: StandardSchema<Data> },
): {
  // TypeScript infers `Db` from the option `orm` only if the result is a function.
  (db: Db, events: Event<Data>[]): unknown;
  handler(db: Db, events: Event<Data>[]): unknown;
  size: number;
};

/**
 * Publishes an event to the topic outbox.event.<aggregate> if the caller's transaction commits. It rejects a pool, and a
 * client outside a transaction. It throws at once for invalid Unicode, and for a value that JSON cannot represent, such as NaN.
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
export function serve<Db = pg.Client>(handlers: Handlers<Record<string, Untyped>, NoInfer<Db>>, options?: WorkerOptions<Db>): Promise<void>;

/**
 * Like `serve`, but for a process that has other work. It ignores signals. It resolves once the worker has reached its
 * database, or after five seconds, and the worker keeps trying either way.
 */
export function start<Db = pg.Client>(handlers: Handlers<Record<string, Untyped>, NoInfer<Db>>, options?: WorkerOptions<Db>): Promise<RunningWorker>;

/**
 * Makes the current span the parent of the events that this transaction sends or schedules without `emit`. Outside a
 * handler, call it after BEGIN.
 */
export function shareTraceContext(db: Database): Promise<void>;

// Without this line, the types above that lack `export` would be exported too.
export {};
