// The process's list of problems. The server decides what is wrong, so this file knows no code.

import { button, openForm } from "./dialog.js";
import { h, link, setChildren, tag } from "./dom.js";
import { post, refresh } from "./server.js";

const VIEWS = new Set(["connector", "subscription", "group"]);

export function showProblems(element, { problems, settings, user }) {
  const mayDismiss = settings.allowWrites && (!user || user.isAdministrator);
  setChildren(element, problems.length ? problems.map((problem) => notice(problem, mayDismiss)) : [h("p", { class: "notice fine" }, "No problems.")]);
}

function notice({ code, severity, subject: { kind, name }, summary, detail, fix, lossId }, mayDismiss) {
  const tone = severity === "critical" ? "bad" : "warn";
  const subject = capitalized(name == null ? kind : `${kind} ${name}`);
  return h("div", { class: `notice problem ${tone}`, "data-code": code },
    h("p", {}, tag(severity, tone), " ", h("b", {}, name != null && VIEWS.has(kind) ? link(subject, kind, name) : subject, `: ${summary}`), " ", h("small", {}, code)),
    h("p", {}, "Cause: ", detail),
    h("p", {}, "Fix: ", fix.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part))),
    lossId != null && mayDismiss && button("Dismiss", () => dismiss(lossId)));
}

const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

function dismiss(id) {
  openForm({
    title: "Dismiss this loss?",
    content: h("p", {}, "This removes it from the list. It does not bring any record back."),
    action: "Dismiss",
    submit: async () => {
      await post("api/dismiss", { id });
      refresh();
    },
  });
}
