// Asks pillion.

// Has the view look again at once.
export const refresh = () => dispatchEvent(new Event("pillion:refresh"));

export class Refusal extends Error {
  constructor(status, message, leaderHost = null) {
    super(message);
    this.status = status;
    this.leaderHost = leaderHost;
  }
}

export async function fetchJson(path, parameters = {}, signal = null) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== "" && value != null));
  return answer(await fetch(query.size ? `${path}?${query}` : path, { signal, headers: { "x-pillion-console": "1" } }));
}

// The header tells pillion that this page asks, and no other: another could not set it.
export async function post(path, body) {
  return answer(await fetch(path, {
    method: "POST",
    headers: { "content-type": "application/json", "x-pillion-console": "1" },
    body: JSON.stringify(body),
  }));
}

// Members in which a client or a service can put any 64-bit integer. One that a number would round stays a string.
const INTEGERS = new Set(["offset", "committed", "timestampMs", "quantity", "amountCents"]);
const exact = (name, value, context) => (INTEGERS.has(name) && Math.abs(value) > Number.MAX_SAFE_INTEGER ? context?.source ?? value : value);

async function answer(response) {
  const text = await response.text();
  if (response.ok) {
    const body = JSON.parse(text, exact);
    if (body.truncated) dispatchEvent(new CustomEvent("pillion:truncated", { detail: body.truncated }));
    return body;
  }
  if (response.status === 401) dispatchEvent(new Event("pillion:unauthorized"));
  let body = null;
  try { body = JSON.parse(text); } catch { /* The reason is plain text. */ }
  const reason = body?.error ?? text.trim();
  throw new Refusal(response.status, reason || `The request failed with status ${response.status}.`, body?.leaderHost);
}
