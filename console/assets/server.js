// The console's requests. Each has a time limit, and ends with a result, a Refusal or an Unreachable.

// The server gives up after 30 seconds, and its message is more useful than the browser's.
const TIMEOUT_MS = 35_000;
const PROBE_TIMEOUT_MS = 5_000;
const UNKNOWN_RESULT = "pillion did not respond, so the change may or may not have been made. Submit this form again to see the result. The change then takes effect only once.";

// Makes the view update at once.
export const refresh = () => dispatchEvent(new Event("pillion:refresh"));

// The server responded with an error.
export class Refusal extends Error {
  constructor(status, message, leaderHost = null) {
    super(message);
    this.status = status;
    this.leaderHost = leaderHost;
  }

  // Whether the same request may succeed a moment later.
  get isTemporary() {
    return [429, 502, 503, 504].includes(this.status);
  }
}

// No complete response arrived within the time limit.
export class Unreachable extends Error {}

// The server's process and its number of changes, as of the latest response.
let epoch = "";

export async function fetchJson(path, parameters = {}, signal = null) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== "" && value != null));
  return result(await request(query.size ? `${path}?${query}` : path, { signal }));
}

// Sends a request that can safely be repeated, such as a login or a preview.
export async function post(path, body) {
  return result(await request(path, { body: JSON.stringify(body) }));
}

// Returns the function with which one form sends its changes. Until the result of a change is known, an equal one from
// that form is a repetition, which the server does not run again. An equal change from a later form is a new one.
export function changeSender() {
  // The changes whose result is unknown, by their path and body.
  const unanswered = new Map();
  return async (path, body) => {
    const text = JSON.stringify(body);
    const identity = `${path} ${text}`;
    const earlier = unanswered.get(identity);
    const sent = earlier ?? { key: crypto.getRandomValues(new Uint32Array(4)).join("-"), epoch };
    unanswered.set(identity, sent);
    const headers = { "idempotency-key": sent.key, ...(earlier && { "x-pillion-first-sent": earlier.epoch }) };
    const response = await request(path, { body: text, headers }).catch(() => {
      throw new Unreachable(UNKNOWN_RESULT);
    });
    // A refusal without the key did not come from the change itself, so it says nothing about an earlier attempt.
    if (response.headers.has("idempotency-key") || !earlier) unanswered.delete(identity);
    return result(response);
  };
}

// Reads /readyz, which responds at once unless the process is stuck. `process` changes with each start.
export async function probe() {
  const { text, headers } = await request("readyz", { timeoutMs: PROBE_TIMEOUT_MS });
  const { ready, reasons = [] } = parseJson(text) ?? {};
  return { isReady: ready, reasons, isCritical: headers.get("x-pillion-problems") === "critical", process: epoch.split("-")[0] };
}

async function request(url, { body, headers, signal, timeoutMs = TIMEOUT_MS }) {
  const options = {
    method: body ? "POST" : "GET",
    // The header proves that the request comes from this page, because a page of another origin cannot set it.
    headers: { "x-pillion-console": "1", ...(body && { "content-type": "application/json" }), ...headers },
    body,
    signal: AbortSignal.any([AbortSignal.timeout(timeoutMs), signal].filter(Boolean)),
  };
  let response;
  let text;
  try {
    response = await fetch(url, options);
    text = await response.text();
  } catch (error) {
    if (signal?.aborted) throw signal.reason;
    throw new Unreachable("pillion is not responding.", { cause: error });
  }
  // A response without this header comes from a proxy that could not reach pillion.
  if (!response.headers.has("x-pillion-epoch")) throw new Unreachable("pillion is not responding.");
  epoch = response.headers.get("x-pillion-epoch");
  return { status: response.status, isOk: response.ok, headers: response.headers, text };
}

// Members in which a client or a service can put any 64-bit integer. One that a number would round stays a string.
const INTEGERS = new Set(["offset", "committed", "timestampMs", "quantity", "amountCents"]);
const exact = (name, value, context) => (INTEGERS.has(name) && Math.abs(value) > Number.MAX_SAFE_INTEGER ? context?.source ?? value : value);

function result({ status, isOk, text }) {
  if (isOk) {
    const body = JSON.parse(text, exact);
    if (body.truncated) dispatchEvent(new CustomEvent("pillion:truncated", { detail: body.truncated }));
    return body;
  }
  if (status === 401) dispatchEvent(new Event("pillion:unauthorized"));
  const body = parseJson(text);
  const reason = body?.error ?? text.trim();
  throw new Refusal(status, reason || `The request failed with status ${status}.`, body?.leaderHost);
}

// Returns null for a reason in plain text.
function parseJson(text) {
  try { return JSON.parse(text); } catch { return null; }
}
