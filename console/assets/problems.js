// The process's list of problems, folded by kind. The server decides what is wrong, so this file knows no code.

import { capitalized, withCode } from "./command.js";
import { button, openForm } from "./dialog.js";
import { h, href, isSelected, keyedList, link, setChildren, setText, tag } from "./dom.js";
import { several, subscriptionOfGroup } from "./format.js";
import { refresh } from "./server.js";

const VIEWS = new Set(["connector", "subscription", "group"]);
// More kinds would push the flow off the first screen.
const KINDS_SHOWN = 4;

function subjectText({ kind, name }) {
  if (name == null) return kind;
  const subscription = kind === "group" && subscriptionOfGroup(name);
  return subscription ? `subscription ${subscription}` : `${kind} ${name}`;
}

export function problemList() {
  const folds = h("div");
  const none = h("p", { class: "notice fine", hidden: true }, "No problems.");
  const checking = h("p", { class: "notice", hidden: true }, "Pillion has just started, and is still checking for problems.");
  const more = button("", () => element.classList.add("all"), "quiet");
  more.hidden = true;
  const element = h("section", { class: "problems", "aria-label": "Problems" }, none, checking, folds, more);
  const show = keyedList(folds, fold);

  function update({ problems, isChecking, settings, allowEventActions, user }) {
    const rights = { allowWrites: settings.allowWrites && (!user || user.isAdministrator), allowEventActions };
    const byKind = Map.groupBy(problems, (one) => `${one.severity} ${one.code}`);
    const kinds = [...byKind].map(([key, members], index) => ({ key, members, rights, isAlone: problems.length === 1, isExtra: index >= KINDS_SHOWN }));
    show(kinds);
    const extra = kinds.slice(KINDS_SHOWN).flatMap((kind) => kind.members);
    const critical = extra.filter((one) => one.severity === "critical").length;
    none.hidden = problems.length > 0 || isChecking;
    checking.hidden = problems.length > 0 || !isChecking;
    more.hidden = extra.length === 0;
    setText(more, `Show ${several(extra.length, "more problem")}${critical ? ` (${critical} critical)` : ""}`);
  }
  return { element, update };
}

function fold({ members: [{ code, severity, summary }], rights }) {
  const tone = severity === "critical" ? "bad" : "warn";
  const title = h("b");
  const subjects = h("span", { class: "soft" });
  const body = h("div");
  const element = h("details", { class: `notice problem ${tone}`, "data-code": code }, h("summary", {}, tag(severity, tone), title, subjects), body, h("small", { class: "soft" }, code));
  const show = keyedList(body, (problem) => entry(problem, rights));
  let isTouched = false;
  element.addEventListener("click", () => { isTouched = true; });

  function update({ members, isAlone, isExtra }) {
    if (!isTouched && !isSelected(element)) element.open = isAlone;
    element.classList.toggle("extra", isExtra);
    setText(title, capitalized(summary) + (members.length > 1 ? ` (${members.length})` : ""));
    const bySubject = Map.groupBy(members, (one) => subjectText(one.subject));
    setText(subjects, [...bySubject.keys()].join(", "));
    show([...bySubject].flatMap(([subject, own]) => own.map((one, index) => ({ ...one, key: one.lossId ?? `${index} ${subject}` }))));
  }
  return { element, update };
}

function entry({ subject, lossId, page }, rights) {
  const name = capitalized(subjectText(subject));
  const cause = h("p");
  const fix = h("p");
  const element = h("article", {}, h("b", {}, subject.name != null && VIEWS.has(subject.kind) ? link(name, subject.kind, subject.name) : name),
    cause, page != null && rights[page.needs] && pageLink(page), fix, lossId != null && rights.allowWrites && button("Dismiss", () => dismiss(lossId)));

  function update(problem) {
    // A cause may contain an age, which changes while the user is copying it.
    if (cause.firstChild && isSelected(element)) return;
    setChildren(cause, ["Cause: ", ...withCode(problem.detail)]);
    setChildren(fix, ["Fix: ", ...withCode(problem.fix)]);
  }
  return { element, update };
}

function pageLink({ text, path, section }) {
  return h("p", { class: "page" }, h("a", { href: href(...path) + (section ? `?show=${section}` : "") }, text));
}

function dismiss(id) {
  openForm({
    title: "Dismiss this loss?",
    content: h("p", {}, "This removes it from the list. It does not bring any record back."),
    action: "Dismiss",
    submit: async (send) => {
      await send("api/dismiss", { id });
      refresh();
    },
  });
}
