// Pillion's worker for Node.js, version 4. It sends and handles events, and worker.d.mts documents its functions.
// If `pillion generate worker` has written this file and the folder pillion-worker, do not edit them.
export { batch, typed } from "./pillion-worker/handlers.mjs";
export { Discard, RetryAfter } from "./pillion-worker/outcomes.mjs";
export { cancel, emit, schedule, shareTraceContext } from "./pillion-worker/sending.mjs";
export { serve, start } from "./pillion-worker/serving.mjs";
