// Ends the process if a handler blocks the event loop, and with it the time limit and the signals.
import console from "node:console";
import { url as debuggerUrl } from "node:inspector";
import { clearInterval, setInterval } from "node:timers";
import { Worker as Thread } from "node:worker_threads";

/** The seconds since the event loop has last made progress. Another thread counts them. */
const silence = new Int32Array(new SharedArrayBuffer(4));

/** It is text, because a bundler would not copy a separate file. */
const WATCH = String.raw`
  const { silence, seconds } = require("node:worker_threads").workerData;
  setInterval(() => {
    if (Atomics.add(silence, 0, 1) < seconds) return;
    require("node:fs").writeSync(2, "exiting, because a handler has blocked the event loop for " + seconds + " s\n");
    process.kill(process.pid, "SIGKILL");
    // A container's first process ignores its own signals, but the inspector can interrupt its JavaScript.
    const session = new (require("node:inspector").Session)();
    session.connectToMainThread();
    session.post("Runtime.evaluate", { expression: "process.exit(1)" });
  }, 1000);`;

export function noteProgress() {
  // A debugger's breakpoint blocks the event loop too, and may do so for long.
  Atomics.store(silence, 0, debuggerUrl() ? -1_000_000 : 0);
}

/**
 * @param {number} seconds
 * @returns {() => void} A function that ends the watch.
 */
export function killIfFrozen(seconds) {
  const thread = new Thread(WATCH, { eval: true, workerData: { silence, seconds }, execArgv: [], env: {} });
  thread.on("error", (error) => console.error(`cannot watch the event loop: ${error}`));
  const timer = setInterval(noteProgress, 1000);
  return () => {
    clearInterval(timer);
    void thread.terminate();
  };
}
