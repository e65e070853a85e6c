// Users and ACLs, read-only.

import { Table, breakable, h, heading, tag } from "./dom.js";
import { pagedList } from "./paging.js";
import { refresh } from "./server.js";

const words = (name) => name.toLowerCase().replaceAll("_", " ");

function resource({ resourceType, resourceName, patternType, host }) {
  const kind = words(resourceType) + (patternType === "PREFIXED" ? " prefix" : "");
  return [`${kind} `, resourceType !== "CLUSTER" && h("code", {}, breakable(resourceName)), host !== "*" && h("small", {}, `from ${host}`)];
}

// One of the two lists. `explain` gives the text for an empty response.
function list(name, label, search, columns, explain) {
  const table = new Table(columns, { key: JSON.stringify, label });
  const { pager, update } = pagedList({
    path: `api/${name}`,
    parameters: () => ({ search: search.value.trim() }),
    items: name,
    show: (rows, seen, empty) => table.update(rows, empty ?? explain(seen)),
  });
  return { elements: [h("h2", {}, label), table.element, pager], update };
}

export function access() {
  const search = h("input", { type: "search", placeholder: "Search users and resources", "aria-label": "Search users and resources", autocomplete: "off" });
  const users = list("users", "SCRAM users", search, [
    { title: "User", text: (user) => user.name },
    { title: "Mechanisms", class: "words", text: (user) => user.mechanisms.join(", ") },
  ], () => ["There are no SCRAM users. See ", h("code", {}, "pillion user --help")]);
  const acls = list("acls", "ACLs", search, [
    { title: "Principal", node: (acl) => breakable(acl.principal) },
    { title: "Operations", class: "words", node: (acl) => [tag(words(acl.permission), acl.permission === "ALLOW" ? "good" : "bad"), " ", acl.operations.map(words).join(", ")] },
    { title: "Resource", node: resource },
  ], (seen) => (seen.hasAuthorizer ? ["There are no ACLs. See ", h("code", {}, "pillion acl grant --help")] : "The broker has no authorizer, so every client may do everything."));
  search.addEventListener("input", refresh);
  const note = h("p", { class: "more" }, "Super users need no ACLs. Users with a PLAIN password, a certificate or a token appear only in ACLs.");
  const element = h("div", {}, heading("Users and ACLs"), h("div", { class: "bar" }, search), users.elements, acls.elements, note);
  return { title: "Users and ACLs", element, update: () => users.update().then(acls.update), every: 10_000 };
}
