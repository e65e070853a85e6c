// The shell: routes, the clock that keeps views live, keyboard, and whether pillion answers.

import { access } from "./access.js";
import { broker } from "./broker.js";
import { connector, connectors } from "./connectors.js";
import { topicLetters } from "./deadletters.js";
import { h, heading, href, setText } from "./dom.js";
import { isRetried, showFreshness } from "./freshness.js";
import { group, groups } from "./groups.js";
import { login, redeemTicket, showUser } from "./login.js";
import { messages } from "./messages.js";
import { overview } from "./overview.js";
import { message } from "./record.js";
import { replicas } from "./replicas.js";
import { saga, sagas } from "./sagas.js";
import { Refusal, Unreachable, fetchJson, probe } from "./server.js";
import { subscription, subscriptions } from "./subscriptions.js";
import { timeline } from "./timeline.js";
import { topicConfiguration, topicConsumers, topicPartitions } from "./topic.js";
import { topics } from "./topics.js";
import { traces } from "./traces.js";
import { trace } from "./waterfall.js";

const PROBE_INTERVAL_MS = 2_000;
const RETRY_DELAY_MS = 2_000;
const HIDDEN_INTERVAL_MS = 30_000;
// An update of a live view that takes longer than this leaves the view stale.
const SLOW_UPDATE_MS = 5_000;

const main = document.getElementById("view");
const [ready, keys, lookup] = ["ready", "keys", "lookup"].map((id) => document.getElementById(id));

// What the first answer says of what may be done here.
export const settings = { allowWrites: false, allowEventActions: false, traceUrl: null, hasTraces: false, user: null };

function find([name = "", ...rest], query) {
  const one = rest[0];
  if (name === "" && settings.user?.isMonitor === false) return ["topics", topics(query, settings)];
  if (name === "") return ["overview", overview()];
  if (name === "topics") return ["topics", topics(query, settings)];
  if (name === "topic" && rest[1] === "dead-letters") return ["topics", topicLetters(one, settings)];
  if (name === "topic" && rest[1] === "consumers") return ["topics", topicConsumers(one, settings)];
  if (name === "topic" && rest[1] === "partitions") return ["topics", topicPartitions(one, settings)];
  if (name === "topic" && rest[1] === "configuration") return ["topics", topicConfiguration(one, settings)];
  if (name === "topic" && one != null && rest[1] === "message") return ["topics", message(one, rest[2], rest[3], settings)];
  if (name === "topic" && one != null) return ["topics", messages(one, query, settings)];
  if (name === "timeline" && one) return ["", timeline(one, settings)];
  if (name === "groups") return ["groups", groups(query, settings)];
  if (name === "group" && one != null) return ["groups", group(one, settings)];
  if (name === "connectors") return ["connectors", connectors()];
  if (name === "connector" && one != null) return ["connectors", connector(one, settings)];
  if (name === "subscriptions") return ["subscriptions", subscriptions()];
  if (name === "subscription" && one != null) return ["subscriptions", subscription(one, settings)];
  if (name === "traces") return ["traces", one ? trace(one, query) : traces(query)];
  if (name === "sagas") return ["sagas", sagas(query, settings)];
  if (name === "saga" && one != null) return ["sagas", saga(one, settings)];
  if (name === "access") return ["access", access()];
  if (name === "broker") return ["broker", broker()];
  if (name === "replicas") return ["replicas", replicas()];
  const element = h("div", {}, heading("Page not found"), h("p", { class: "empty" }, h("a", { href: "#/" }, "Go to the overview")));
  return ["", { title: "Page not found", element, update: async () => {}, every: null }];
}

let [view, timer, turn] = [null, null, 0];
let slowTimer = null;
// The process and readiness for which `settings` and the navigation were read.
let describedState = null;
const freshness = { isReachable: true, isSlow: false, shownAtMs: null, error: null, truncated: null };

function setFreshness(changes) {
  showFreshness(Object.assign(freshness, changes));
}

function forgetView() {
  clearTimeout(timer);
  clearTimeout(slowTimer);
  slowTimer = null;
  turn++;
  setFreshness({ isSlow: false, shownAtMs: null, error: null, truncated: null });
}

function decode(part) {
  try { return decodeURIComponent(part); } catch { return part; }
}

// Replaces the view with the login form, once.
function requireLogin() {
  if (document.body.classList.contains("anonymous")) return;
  document.body.classList.add("anonymous");
  forgetView();
  const form = login();
  view = null;
  document.title = `${form.title} · pillion`;
  main.replaceChildren(form.element);
  main.dataset.state = "shown";
  form.focus();
}

function route() {
  if (document.body.classList.contains("anonymous") || describedState == null) return;
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  const parts = path === "" ? [] : path.split("/").map(decode);
  const [name, found] = find(parts, new URLSearchParams(query));
  view = found;
  forgetView();
  document.title = `${view.title} · pillion`;
  for (const anchor of document.querySelectorAll("nav a")) {
    if (anchor.dataset.view === name) anchor.setAttribute("aria-current", "page");
    else anchor.removeAttribute("aria-current");
  }
  // The link that was followed disappears, and the keyboard continues in the new view.
  if (main.contains(document.activeElement)) main.focus({ preventScroll: true });
  main.replaceChildren(view.element);
  if (settings.user && ["overview", "topics", "groups"].includes(name)) main.append(h("p", { class: "soft" }, "Only the topics and groups that the ACLs let you describe are shown."));
  main.dataset.state = "loading";
  window.scrollTo(0, 0);
  // A link may name a section, which has its place only after the first update.
  tick().then(() => view === found && document.getElementById(new URLSearchParams(query).get("show"))?.scrollIntoView());
}

// The reason why a response of the current update is incomplete.
let truncated = null;
addEventListener("pillion:truncated", (event) => { truncated = event.detail; });

async function tick() {
  if (!view) return;
  clearTimeout(timer);
  const [mine, current] = [++turn, view];
  truncated = null;
  if (current.every) slowTimer ??= setTimeout(() => setFreshness({ isSlow: true }), SLOW_UPDATE_MS);
  // A view cancels a request only to send a newer one.
  const error = await current.update().then(() => null, (reason) => (reason.name === "AbortError" ? null : reason));
  // A later update has replaced this one, and reports its own result.
  if (mine !== turn) return;
  clearTimeout(slowTimer);
  slowTimer = null;
  if (error && !(error instanceof Refusal || error instanceof Unreachable)) console.error(error);
  setFreshness(error ? { isSlow: false, error } : { isSlow: false, error, truncated, shownAtMs: Date.now() });
  main.dataset.state = "shown";
  const delay = isRetried(error) ? RETRY_DELAY_MS : current.every;
  if (delay) timer = setTimeout(tick, document.hidden ? HIDDEN_INTERVAL_MS : delay);
}

// Lists only the views that have content and that the user may open.
function showNavigation(seen) {
  const isMonitor = seen.user?.isMonitor ?? true;
  const listed = {
    overview: isMonitor, broker: isMonitor, connectors: seen.connectors.length > 0, subscriptions: seen.subscriptions.length > 0,
    traces: seen.hasTraces || seen.hasTraceAdvice, sagas: seen.hasSagas, access: seen.hasUsers, replicas: seen.hasReplicaSet,
  };
  for (const [name, isShown] of Object.entries(listed)) document.querySelector(`nav a[data-view=${name}]`).hidden = !isShown;
}

// Reads what the user may do, and shows the view again if that has changed.
async function describe(state) {
  const seen = await fetchJson("api/overview");
  // A proxy that adds no header hides itself from the server, which still refuses this page's origin.
  const isProxied = !seen.user && !seen.settings.allowWrites && !["localhost", "127.0.0.1", "[::1]"].includes(location.hostname);
  const before = JSON.stringify(settings);
  Object.assign(settings, seen.settings, { allowEventActions: seen.allowEventActions && !isProxied, hasTraces: seen.hasTraces, user: seen.user });
  showNavigation(seen);
  if (seen.user && describedState == null) showUser(seen.user);
  describedState = state;
  if (!view || (JSON.stringify(settings) !== before && !main.querySelector("dialog"))) route();
}

function showReadiness({ isReady, isCritical, reasons }) {
  ready.dataset.state = !isReady ? "no" : isCritical ? "critical" : "yes";
  const parts = `${reasons[0]?.part ?? "unknown"}${reasons.length > 1 ? ` and ${reasons.length - 1} more` : ""}`;
  setText(ready, !isReady ? `Not ready: ${parts}` : isCritical ? "Critical problem" : "Ready");
  ready.title = reasons.map((reason) => `${reason.part}: ${reason.reason}`).join("\n");
}

// Runs beside the view's updates, so a stuck process is noticed on every page, also during a long search.
async function watchServer() {
  const health = await probe().catch(() => null);
  setFreshness({ isReachable: health != null });
  if (health) {
    showReadiness(health);
    // A process that has started or restarted may have other parts and settings.
    const state = `${health.process} ${health.isReady}`;
    if (state !== describedState && !document.body.classList.contains("anonymous")) {
      await describe(state).catch((error) => { if (!view && error.status !== 401) setFreshness({ error }); });
    }
  } else {
    ready.dataset.state = "";
    setText(ready, "Not responding");
  }
  setTimeout(watchServer, PROBE_INTERVAL_MS);
}

const places = { o: "#/", t: "#/topics", g: "#/groups", c: "#/connectors", u: "#/subscriptions", r: "#/traces", s: "#/sagas", b: "#/broker" };

const isListed = (place) => !document.querySelector(`nav a[href="${place}"]`).hidden;

function showShortcuts() {
  for (const term of keys.querySelectorAll("dt")) {
    const place = places[term.textContent];
    term.hidden = Boolean(place) && !isListed(place);
    term.nextElementSibling.hidden = term.hidden;
  }
  keys.showModal();
}

function press(event) {
  const isTyping = event.target.closest?.("input, textarea, select, dialog[open]");
  if (event.key === "Escape" && isTyping && !event.target.closest("dialog")) return event.target.blur();
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "/") {
    const search = [...main.querySelectorAll("input[type=search]")].find((field) => field.checkVisibility());
    event.preventDefault();
    if (search) search.focus();
    else location.hash = "#/topics?focus=1";
  } else if (event.key === "k") {
    event.preventDefault();
    lookup.term.focus();
    lookup.term.select();
  } else if (event.key === "?") {
    showShortcuts();
  } else if (places[event.key] && isListed(places[event.key])) {
    location.hash = places[event.key];
  }
}

lookup.addEventListener("submit", (event) => {
  event.preventDefault();
  const target = href("timeline", lookup.term.value.trim() || lookup.term.value);
  if (location.hash === target) tick();
  else location.hash = target;
});
addEventListener("hashchange", route);
addEventListener("pillion:refresh", tick);
addEventListener("pillion:unauthorized", requireLogin);
addEventListener("keydown", press);
document.addEventListener("visibilitychange", () => { if (!document.hidden && (view?.every || freshness.error)) tick(); });
// The link's fragment is not a route.
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
document.getElementById("help").addEventListener("click", showShortcuts);
setText(document.getElementById("zone"), `Times are in your time zone, ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`);

// The trace receiver redirects /traces/ID#SPAN to ?trace=ID#SPAN.
const redirected = new URLSearchParams(location.search).get("trace");
if (redirected) {
  const span = location.hash.length > 1 ? `?span=${location.hash.slice(1)}` : "";
  history.replaceState(null, "", `${location.pathname}#/traces/${encodeURIComponent(redirected)}${span}`);
}

// A link that is pasted into an open tab changes only the fragment.
addEventListener("hashchange", () => location.hash.startsWith("#ticket=") && location.reload());

redeemTicket().then(watchServer);
