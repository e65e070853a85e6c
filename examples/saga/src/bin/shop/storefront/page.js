// The shop's page: places orders, and shows the saga of the order in the URL's fragment as a timeline.

const ACTIVE_POLL_MS = 250;
const IDLE_POLL_MS = 2000;
const REQUEST_TIMEOUT_MS = 10_000;

// The label and tone of each entry in the order service's saga log, by step and state.
const STEPS = {
  payment: {
    service: "Payment service",
    ASKED: ["Charging the payment", "waiting"],
    SUCCEEDED: ["Payment charged", "good"],
    FAILED: ["Payment declined", "bad"],
    UNDOING: ["Refunding the payment", "waiting"],
    UNDONE: ["Payment refunded", "warn"],
  },
  stock: {
    service: "Inventory service",
    ASKED: ["Reserving the stock", "waiting"],
    SUCCEEDED: ["Stock reserved", "good"],
    FAILED: ["Out of stock", "bad"],
    UNDOING: ["Releasing the stock", "waiting"],
    UNDONE: ["Stock released", "warn"],
  },
  mail: {
    service: "Mailer",
    ASKED: ["Sending the confirmation", "waiting"],
    SUCCEEDED: ["Confirmation sent", "good"],
    FAILED: ["Confirmation not delivered", "bad"],
  },
};

// For each state of the whole saga: its tag, and its entry in the timeline.
const SAGA_STATES = {
  STARTED: { tag: ["In progress", "waiting"], entry: ["Order placed", "good"] },
  COMPENSATING: { tag: ["Compensating", "warn"], entry: ["Compensation started", "warn"] },
  COMPLETED: { tag: ["Completed", "good"], entry: ["Order completed", "good"], ended: true },
  COMPENSATED: { tag: ["Compensated", "warn"], entry: ["Order cancelled", "bad", "all earlier steps were undone"], ended: true },
  ABORTED: { tag: ["Declined", "bad"], entry: ["Order cancelled", "bad", "there was nothing to undo"], ended: true },
};

const $ = (id) => document.getElementById(id);
const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const money = (cents) => (cents / 100).toLocaleString("en-US", { style: "currency", currency: "USD" });
const elapsed = (ms) => (ms < 1000 ? `+${ms} ms` : `+${(ms / 1000).toFixed(1)} s`);
const title = (order) => `${order.quantity} × ${capitalize(order.sku)}`;

let links = null;
let customerId = null;
let timer = null;
let latestRefresh = 0;

/** Creates an element. Strings become text nodes, never HTML. */
function element(name, properties, ...children) {
  const node = Object.assign(document.createElement(name), properties);
  node.append(...children);
  return node;
}

/** Replaces the children of `parent` only if they differ, so that polling keeps the focus and the selection. */
function render(parent, children) {
  const next = element("div", {}, ...children);
  if (next.innerHTML !== parent.innerHTML) parent.replaceChildren(...next.childNodes);
}

function notify(notice, message) {
  notice.hidden = !message;
  render(notice, [message]);
}

async function request(path, body) {
  const post = body && { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(path, { ...post, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
  const json = await response.json().catch(() => ({}));
  if (!response.ok) throw Object.assign(new Error(json.error ?? `HTTP ${response.status}`), { status: response.status });
  return json;
}

function tag(saga) {
  const [label, tone] = saga.isParked ? ["Stuck", "bad"] : SAGA_STATES[saga.state].tag;
  return element("span", { className: `tag ${tone}` }, label);
}

function describe(entry) {
  if (entry.step) return [...STEPS[entry.step][entry.state], entry.detail];
  // Retries and an operator's actions have only a detail.
  return entry.detail ? [capitalize(entry.detail), "waiting"] : SAGA_STATES[entry.saga].entry;
}

function timeline({ steps, saga }) {
  const start = Date.parse(steps[0]?.at);
  return steps.flatMap((entry, index) => {
    const [label, tone, detail] = describe(entry);
    // A pending step is replaced by its outcome.
    const superseded = SAGA_STATES[saga.state].ended || steps.slice(index + 1).some((later) => later.step === entry.step);
    if (entry.step && tone === "waiting" && superseded) return [];
    const service = STEPS[entry.step]?.service ?? "Order service";
    const text = element("div", {}, element("b", {}, label), element("small", {}, detail ? `${service}: ${detail}` : service));
    const time = element("time", { dateTime: entry.at, title: entry.at }, elapsed(Date.parse(entry.at) - start));
    return [element("li", { className: tone }, text, time)];
  });
}

function showSaga(order, placeholder) {
  render($("saga-title"), [order ? title(order) : "Saga timeline"]);
  render($("saga-state"), order ? [tag(order.saga)] : []);
  render($("saga-note"), [order ? `${money(order.amountCents)} · ${capitalize(order.saga.style)} saga` : placeholder]);
  render($("timeline"), order ? timeline(order) : []);
  const facts = [["Order ID", order?.orderId], ["Trace ID", order?.traceId]].filter(([, value]) => value);
  render($("facts"), facts.flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, element("code", {}, value))]));
  $("trace").hidden = !(order?.traceId && links.traceUrl);
  if (!$("trace").hidden) $("trace").href = links.traceUrl.replace("{traceId}", order.traceId);
}

function showOrders(orders, selectedId) {
  const row = (order) => {
    const details = element("small", {}, `${money(order.amountCents)} · ${capitalize(order.saga.style)}`);
    const link = { href: `#${order.orderId}`, ariaCurrent: order.orderId === selectedId ? "true" : null };
    return element("li", {}, element("a", link, element("div", {}, element("b", {}, title(order)), details), tag(order.saga)));
  };
  render($("orders"), orders.length ? orders.map(row) : [element("li", { className: "soft" }, "No orders yet.")]);
}

/** The points and the history are read models: other services build them from the saga's events. */
async function showAccount() {
  const [customer, { orders }] = await Promise.all([request(`/customers/${customerId}`), request(`/customers/${customerId}/orders`)]);
  const count = `${orders.length} ${orders.length === 1 ? "order" : "orders"}`;
  render($("account"), [`${customer.name} has ${customer.points} loyalty points and ${count} in the order history.`]);
}

/** Resolves to null if the order does not exist. */
function findOrder(id) {
  return request(`/orders/${encodeURIComponent(id)}`).catch((error) => {
    if (error.status === 400 || error.status === 404) return null;
    throw error;
  });
}

async function refresh() {
  clearTimeout(timer);
  const thisRefresh = ++latestRefresh;
  let delay = IDLE_POLL_MS;
  try {
    links ??= await request("/links");
    $("console").hidden = !links.consoleUrl;
    if (links.consoleUrl) $("console").href = links.consoleUrl;

    const { orders } = await request("/orders");
    const id = location.hash.slice(1) || orders[0]?.orderId;
    const order = id ? await findOrder(id) : null;
    if (thisRefresh !== latestRefresh) return;
    // The selected order was read last, so its state is newer than the list's.
    showOrders(orders.map((listed) => (listed.orderId === order?.orderId ? order : listed)), id);
    showSaga(order, id ? "This order does not exist." : "Place an order to see its steps here.");
    if (order && !SAGA_STATES[order.saga.state].ended && !order.saga.isParked) delay = ACTIVE_POLL_MS;
    if (customerId) await showAccount();
    notify($("offline"), "");
  } catch (error) {
    notify($("offline"), `This page may be out of date (${error.message}). Retrying.`);
  }
  document.querySelector("main").dataset.state = "shown";
  if (thisRefresh === latestRefresh) timer = setTimeout(refresh, delay);
}

function onSubmit(form, action) {
  const [button, notice] = [form.querySelector("button"), form.querySelector(".notice")];
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    button.disabled = true;
    try {
      await action(form.elements);
      notify(notice, "");
    } catch (error) {
      notify(notice, capitalize(error.message));
    }
    button.disabled = false;
  });
}

onSubmit($("order"), async (fields) => {
  const item = $("order").querySelector("[name=sku]:checked");
  const quantity = Number(fields.quantity.value);
  const amountCents = quantity * Number(item.dataset.cents);
  const order = { customer: customerId ?? "guest", sku: item.value, quantity, amountCents, style: fields.style.value };
  location.hash = (await request("/orders", order)).orderId;
});

onSubmit($("register"), async (fields) => {
  ({ customerId } = await request("/customers", { name: fields.customerName.value, email: fields.email.value }));
  await refresh();
});

addEventListener("hashchange", async () => {
  await refresh();
  // In the one-column layout, the timeline needs the whole screen to grow into.
  $("saga").scrollIntoView({ block: matchMedia("(max-width: 820px)").matches ? "start" : "nearest" });
});

// An address can be registered only once.
$("register").elements.email.value = `ada-${Date.now().toString(36)}@example.org`;
refresh();
