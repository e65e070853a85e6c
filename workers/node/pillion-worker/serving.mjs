// Starts and stops a worker, in the background or as the process's main job.
import process from "node:process";
import { setTimeout } from "node:timers";
import { attempts } from "./current.mjs";
import { validate } from "./options.mjs";
import { HEARTBEAT_MS, Supervisor } from "./supervisor.mjs";
import { within } from "./timing.mjs";
import { killIfFrozen } from "./watchdog.mjs";

const SIGNALS = ["SIGINT", "SIGTERM"];

/** @type {typeof import("../worker.mjs").serve} */
export async function serve(handlers, options) {
  const supervisor = new Supervisor(validate(handlers, options));
  const stop = () => supervisor.beginStop();
  for (const signal of SIGNALS) process.on(signal, stop);
  process.on("exit", failIfHandlerExits);
  const stopWatching = killIfFrozen(supervisor.options.timeLimitMs / 1000 + 10);
  try {
    await supervisor.done;
  } finally {
    stopWatching();
    for (const signal of SIGNALS) process.off(signal, stop);
    process.off("exit", failIfHandlerExits);
    // A hanging handler may keep the process alive.
    setTimeout(() => {
      if (supervisor.abandoned.size > 0) process.exit(supervisor.error ? 1 : undefined);
    }, 1000).unref();
  }
}

/** @type {typeof import("../worker.mjs").start} */
export async function start(handlers, options) {
  const supervisor = new Supervisor(validate(handlers, options));
  await within(HEARTBEAT_MS, supervisor.ready.promise);
  if (supervisor.error) await supervisor.done;
  const stop = () => {
    supervisor.beginStop();
    return supervisor.done;
  };
  return { stop, done: supervisor.done, [Symbol.asyncDispose]: stop };
}

/** A handler's `process.exit` cannot be caught, but its status can make the platform restart the worker. */
function failIfHandlerExits() {
  if (attempts.getStore()?.guard.isOpen) process.exitCode ||= 1;
}
