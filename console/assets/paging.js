// Lists that can be searched and paged to their end.
//
// A request has `search`, `limit` and `resume`. Its response has the rows, `resume` for the next page or null after the
// last one, and optionally the `total` number of matches.

import { h, setText } from "./dom.js";
import { count } from "./format.js";
import { fetchJson, refresh } from "./server.js";

const LIMIT = 100;
const TYPING_DELAY_MS = 150;

/**
 * @typedef {{ search: string, limit: number, resume: string | null }} PageRequest
 * @typedef {{ resume?: string | null, total?: number }} PageResponse
 */

/**
 * Creates a list's search field and its buttons for paging. The caller places both, and calls `update` from its view's.
 * A change of the search or of the parameters returns to the first page.
 *
 * @param {object} options
 * @param {string} [options.path] The API's path.
 * @param {(request: PageRequest, signal: AbortSignal) => Promise<PageResponse>} [options.read] Reads a page, instead of `path`.
 * @param {() => object} [options.parameters] The request's other parameters. They may override `limit`.
 * @param {string} options.items The response's member that has the rows.
 * @param {(rows: object[], response: PageResponse, empty: string | undefined) => void} options.show Shows a page.
 *   `empty` is the text for a page without rows, unless the whole list is empty.
 * @param {() => void} [options.clear] Removes the rows of another page or search, when the requested one cannot be read.
 * @param {string} [options.search] The search field's label.
 * @param {number} [options.limit] The most rows on a page.
 * @param {number} [options.maxAgeMs] The age up to which `update` keeps the page, unless `invalidate` was called.
 * @returns {{ search: HTMLInputElement, pager: HTMLElement, update: () => Promise<void>, invalidate: () => void, restart: () => void }}
 */
export function pagedList({ path, read, parameters = () => ({}), items, show, clear, search: label = "Search", limit = LIMIT, maxAgeMs = 0 }) {
  const readPage = read ?? ((request, signal) => fetchJson(path, request, signal));
  const search = searchField(label);
  const back = h("button", { type: "button", onclick: () => turn(pages.slice(0, -1)) }, "Previous");
  const forward = h("button", { type: "button", onclick: () => turn([...pages, shown.next]) }, "Next");
  const position = h("span", { role: "status" });
  const pager = h("div", { class: "more pager", hidden: true }, back, forward, position);
  // The pages from the first to the requested one, each with its cursor and the number of rows before it.
  let pages = [];
  let filter = null;
  let shown = null;
  let running = null;

  function turn(wanted) {
    // The buttons belong to the page that is shown, so a click during a turn is ignored.
    if (shown?.page !== pages.at(-1)) return;
    pages = wanted;
    refresh();
  }

  async function update() {
    const wanted = { search: search.value.trim(), limit, ...parameters() };
    if (JSON.stringify(wanted) !== filter) pages = [{ resume: null, rowsBefore: 0 }];
    filter = JSON.stringify(wanted);
    const page = pages.at(-1);
    if (shown?.page === page && performance.now() - shown.atMs < maxAgeMs) return;
    running?.abort();
    running = new AbortController();
    const { signal } = running;
    const response = await readPage({ ...wanted, resume: page.resume }, signal).catch((error) => {
      if (!signal.aborted && shown?.page !== page) forget();
      throw error;
    });
    signal.throwIfAborted();
    const rows = response[items];
    const next = response.resume == null ? null : { resume: response.resume, rowsBefore: page.rowsBefore + rows.length };
    shown = { page, next, atMs: performance.now() };
    show(rows, response, emptyText(wanted.search, pages.length === 1, next != null));
    showPosition(page.rowsBefore, rows.length, response.total);
  }

  function forget() {
    shown = { page: pages.at(-1), next: null, atMs: -Infinity };
    clear?.();
    showPosition(0, 0);
  }

  function showPosition(rowsBefore, rowCount, total) {
    const focused = document.activeElement;
    back.disabled = pages.length === 1;
    forward.disabled = shown.next == null;
    pager.hidden = back.disabled && forward.disabled;
    if (focused === back && back.disabled) forward.focus();
    if (focused === forward && forward.disabled) back.focus();
    const range = `${count(rowsBefore + 1)} to ${count(rowsBefore + rowCount)}`;
    setText(position, rowCount === 0 ? "" : total == null ? range : `${range} of ${count(total)}`);
  }

  function invalidate() {
    if (shown) shown.atMs = -Infinity;
  }

  function restart() {
    filter = null;
  }

  return { search, pager, update, invalidate, restart };
}

/**
 * Cuts a page from rows that the browser already has, for the `read` of a paged list whose `items` are "rows".
 *
 * @template Row
 * @param {Row[]} rows
 * @param {PageRequest} request
 * @param {(row: Row) => string} text Returns the text that the search looks in.
 * @returns {PageResponse & { rows: Row[] }}
 */
export function pageOf(rows, { search, limit, resume }, text) {
  const matches = rows.filter((row) => text(row).toLowerCase().includes(search.toLowerCase()));
  const start = Number(resume);
  const end = start + limit;
  return { rows: matches.slice(start, end), total: matches.length, resume: end < matches.length ? String(end) : null };
}

/**
 * Adds a search and paging to a table whose rows the browser has all at once. A short list has no search field.
 *
 * @template Row
 * @param {import("./dom.js").Table} table
 * @param {string} label The search field's label.
 * @param {(row: Row) => string} text Returns the text that the search looks in.
 * @returns {{ element: HTMLElement, update: (rows: Row[], empty?: string | Array) => Promise<void> }}
 */
export function pagedTable(table, label, text) {
  const rowsWithoutSearch = 10;
  const defaultEmpty = [...table.empty.childNodes];
  let current = { rows: [] };
  const list = pagedList({
    read: async (request) => pageOf(current.rows, request, text),
    items: "rows",
    search: label,
    show: (rows, _, empty) => table.update(rows, empty ?? current.empty ?? defaultEmpty),
  });
  const bar = h("div", { class: "bar", hidden: true }, list.search);

  function update(rows, empty) {
    current = { rows, empty };
    bar.hidden = rows.length <= rowsWithoutSearch && list.search.value === "";
    return list.update();
  }
  return { element: h("div", {}, bar, table.element, list.pager), update };
}

function searchField(label) {
  const field = h("input", { type: "search", placeholder: label, "aria-label": label, autocomplete: "off", maxlength: 1_024 });
  let typing;
  field.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(refresh, TYPING_DELAY_MS);
  });
  return field;
}

function emptyText(search, isFirstPage, hasNextPage) {
  if (hasNextPage) return "Nothing was found on this page. The next page continues the search.";
  if (!isFirstPage) return "There are no more.";
  return search ? `Nothing matches “${search}”.` : undefined;
}
