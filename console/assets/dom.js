// Elements, and tables that change without being made anew. Text reaches the page as text only: payloads are hostile.

export const h = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

export const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value == null || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value") element.value = value;
    // The content security policy forbids style attributes, but not the CSS object model.
    else if (name === "style") for (const [property, text] of Object.entries(value)) element.style.setProperty(property, text);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child != null && child !== false));
  return element;
}

export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

// Keeps the old children while their text is the same, so that a selection or the focus survives an update.
export function setChildren(element, children) {
  if (element.textContent !== children.map((child) => child.textContent ?? child).join("")) element.replaceChildren(...children);
}

export const isSelected = (element) => !getSelection().isCollapsed && getSelection().containsNode(element, true);

// Returns a function that shows items in `parent`, and keeps the element of each item's `key`.
// `create(item)` returns { element, update(item) }.
export function keyedList(parent, create) {
  let views = new Map();
  return (items) => {
    views = new Map(items.map((item) => [item.key, views.get(item.key) ?? create(item)]));
    arrange(parent, [...views.values()].map((view) => view.element));
    for (const item of items) views.get(item.key).update(item);
  };
}

// Moving an element would end a selection in it, so the others move around it.
function arrange(parent, elements) {
  const wanted = new Set(elements);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  let place = parent.firstChild;
  for (const element of elements) {
    if (element === place || (element.parentNode === parent && isSelected(element))) place = element.nextSibling;
    else parent.insertBefore(element, place);
  }
}

export const href = (...path) => "#/" + path.map(encodeURIComponent).join("/");

export const link = (text, ...path) => h("a", { href: href(...path) }, text);

// A name whose lines break after its separators or before a capital letter rather than within a word.
export function breakable(name) {
  const parts = name.split(/(?<=[._:,/])|(?<=\p{Ll}{3})(?=\p{Lu}\p{Ll})/u);
  const hasLongWord = parts.some((part) => /[^._:,/ -]{16}/.test(part));
  return h("span", { class: hasLongWord ? null : "words" }, parts.flatMap((part) => [part, h("wbr")]));
}

export const nameLink = (view, name) => link(breakable(name), view, name);

// Members have the same settings, so the leader's console differs only in its host.
export function leaderLink(host, text) {
  const url = new URL(location.href);
  url.hostname = host;
  return h("a", { href: url.href }, text ?? url.host);
}

// A view's title, with a link to its parent above it and actions beside it.
export function heading(title, { parent, actions } = {}) {
  parent?.classList.add("crumb");
  return h("div", { class: "heading" }, h("div", {}, parent, title instanceof Node ? title : h("h1", {}, breakable(title))), actions);
}

export const stats = (pairs) => h("p", { class: "stats" }, pairs.filter(([, value]) => value).map(([name, value]) => h("span", {}, `${name} `, h("b", {}, value))));

export const tag = (text, kind = "") => h("span", { class: `tag ${kind}` }, text);

// A page elsewhere. Nothing but http: the address comes from a setting, the id from a record.
export function outside(text, url) {
  return /^https?:\/\//.test(url) ? h("a", { href: url, target: "_blank", rel: "noopener noreferrer" }, text) : h("span", {}, text);
}

export function facts(pairs) {
  const list = h("dl", { class: "facts" });
  for (const [name, value] of pairs) {
    if (value != null && value !== "") list.append(h("dt", {}, name), h("dd", {}, value));
  }
  return list;
}

// Columns: { title, hint, text(row), node(row), class }. A node is made with its row; a text is set whenever it changes.
// With `details(row)`, a click on a row shows that element under it. It follows the row's changes.
export class Table {
  constructor(columns, { key, empty, label, details }) {
    Object.assign(this, { columns, key, details, rows: new Map(), highlightsNewRows: false });
    this.body = h("tbody");
    const head = h("tr", {}, details && h("th", { class: "toggle", "aria-label": "Details" }), columns.map((column) => h("th", { class: column.class, scope: "col", title: column.hint }, column.title)));
    this.frame = h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": label }, h("table", {}, h("thead", {}, head), this.body));
    this.empty = h("p", { class: "empty" }, empty);
    const hasOptionalColumns = columns.some((column) => column.class?.includes("optional"));
    this.element = h("div", {}, hasOptionalColumns && columnSwitch(this.frame), this.frame, this.empty);
    this.frame.hidden = this.empty.hidden = true;
  }

  update(rows, empty) {
    this.frame.hidden = rows.length === 0;
    this.empty.hidden = rows.length > 0;
    if (empty) setChildren(this.empty, [empty].flat());
    const kept = new Map();
    for (const row of rows) {
      const key = this.key(row);
      const known = this.rows.get(key) ?? this.make(row);
      if (known.details && JSON.stringify(row) !== JSON.stringify(known.row)) this.updateDetails(known.details.firstChild, row);
      known.row = row;
      kept.set(key, known);
      known.cells.forEach((cell, index) => {
        const { text, update } = this.columns[index];
        if (text) setText(cell, text(row) ?? "–");
        if (update) update(cell, row);
      });
    }
    arrange(this.body, [...kept.values()].flatMap((known) => [known.element, known.details]).filter(Boolean));
    this.rows = kept;
  }

  updateDetails(cell, row) {
    if (!isSelected(cell)) setChildren(cell, [...h("div", {}, this.details(row)).childNodes]);
  }

  make(row) {
    const cells = this.columns.map((column) => h("td", { class: column.class }, column.node ? column.node(row) : null));
    const known = { element: h("tr", { class: this.highlightsNewRows && "fresh" }, cells), cells, details: null };
    if (this.details) this.makeExpandable(known);
    return known;
  }

  makeExpandable(known) {
    const chevron = h("button", { type: "button", class: "chevron", "aria-label": "Details", "aria-expanded": "false" });
    known.element.prepend(h("td", { class: "toggle" }, chevron));
    known.element.classList.add("expandable");
    known.element.addEventListener("click", (event) => {
      if (event.target.closest("a, .actions")) return;
      const isOpen = known.element.classList.toggle("open");
      chevron.setAttribute("aria-expanded", String(isOpen));
      known.details?.remove();
      const visibleColumns = [...known.element.cells].filter((cell) => cell.offsetParent).length;
      known.details = isOpen ? h("tr", { class: "details" }, h("td", { colspan: visibleColumns }, this.details(known.row))) : null;
      if (isOpen) known.element.after(known.details);
    });
  }
}

// A phone omits the optional columns until this button shows them, in a table that scrolls sideways.
function columnSwitch(frame) {
  const onclick = () => button.setAttribute("aria-pressed", String(frame.classList.toggle("all-columns")));
  const button = h("button", { type: "button", class: "quiet column-switch", "aria-pressed": "false", onclick }, "All columns");
  return button;
}

export class Tiles {
  constructor(titles) {
    this.tiles = new Map(titles.map((title) => [title, { value: h("b", {}, "–"), note: h("i") }]));
    this.element = h("div", { class: "tiles", style: { "--count": Math.min(titles.length, 6) } }, titles.map((title) =>
      h("div", { class: "tile" }, h("span", {}, title), this.tiles.get(title).value, this.tiles.get(title).note)));
  }

  set(title, value, note = "", kind = "") {
    const tile = this.tiles.get(title);
    setText(tile.value, value);
    setText(tile.note, note);
    tile.value.className = kind;
  }
}
