// Modal forms for the changes that the settings permit.

import { h, setText } from "./dom.js";

export const field = (label, input) => h("label", {}, label, input);

export const button = (text, onclick, kind) => h("button", { type: "button", class: kind, onclick }, text);

export const readOnly = (reason = "Set ui.allow.writes=true to make changes here") => h("span", { class: "tag", title: reason }, "Read-only");

export const NO_EVENT_ACTIONS = "This needs ui.allow.event.actions=true, and a login if other machines can reach the console";

// Opens a form. It closes when `submit` resolves, unless that returns a message to show. An error is shown in the form.
export function openForm({ title, content, action, isDangerous, submit }) {
  const status = h("p", { role: "status" });
  const confirm = h("button", { class: isDangerous ? "main danger" : "main" }, action);
  const cancel = button("Cancel", () => dialog.close());
  const form = h("form", { class: "fields" }, content, status, h("div", { class: "actions" }, cancel, confirm));
  const dialog = h("dialog", { "aria-label": title, onclose: () => dialog.remove() }, h("h2", {}, title), form);
  const report = (text, kind) => {
    setText(status, text);
    status.className = kind;
  };
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    try {
      const message = await submit();
      if (message) {
        report(message, "good");
        setText(cancel, "Close");
      } else dialog.close();
    } catch (error) {
      report(error.message, "bad");
    }
    confirm.disabled = false;
  });
  document.querySelector("main").append(dialog);
  dialog.showModal();
  return { form, report };
}

// Splits lines of the form `name<separator>value` into pairs.
export function pairs(text, separator) {
  return text.split("\n").filter((line) => line.trim() !== "").map((line) => {
    const [name, ...rest] = line.split(separator);
    return [name.trim(), rest.join(separator).trim()];
  });
}
