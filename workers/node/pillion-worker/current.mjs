// Lets code find the attempt whose handler has started it.
import { AsyncLocalStorage } from "node:async_hooks";

/** @import { Attempt } from "./attempt.mjs" */

/** @type {AsyncLocalStorage<Attempt>} */
export const attempts = new AsyncLocalStorage();
