/// <reference lib="esnext.disposable" />

export interface Options {
  /** Runs `pillion dev`, which adds a PostgreSQL server and runs the project. */
  postgres?: boolean;
  /** The project's file or folder. The default is the current folder. */
  project?: string;
  /** Settings, as `pillion config keys` lists them. */
  settings?: Record<string, string | number | boolean>;
  /** Further command-line flags. */
  args?: string[];
  /** The longest time that the start may take, in milliseconds. The default is two minutes. */
  timeout?: number;
}

export interface Broker extends AsyncDisposable {
  /** The broker's address, such as `127.0.0.1:41234`. */
  bootstrapServers: string;
  /** The URL of the database. It is empty without `postgres`. */
  postgresUrl: string;
  /** Returns the URL of a service's database. */
  url(service: string): string;
  /** Returns the schema of a service's outbox and received events, which differs if services share a database. */
  schema(service: string): string;
  /**
   * Waits until these services, or all of them, have handled every event, including those that handlers send. After
   * `timeout` milliseconds, 30 seconds by default, it rejects with an unfinished event and its handler's error.
   */
  waitUntilHandled(services?: string | string[], options?: { timeout?: number }): Promise<void>;
  /**
   * Makes the scheduled events with this type and key due, or all of them. That includes the next run of each such
   * recurring event. Resolves to their number.
   */
  makeDue(type?: string, key?: string): Promise<number>;
  /** Returns the end of the broker's log. */
  log(): string;
  /** Stops the broker and deletes its data. Rejects, with the log, if it had failed. */
  stop(): Promise<void>;
}

/** Starts a broker on a free port of 127.0.0.1. It stops with this process at the latest. */
export function start(options?: Options): Promise<Broker>;

/** Returns the path of the `pillion` program for this platform. */
export function executable(): string;
