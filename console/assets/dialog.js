// Modal forms for the changes that the settings permit.

import { sentence, withCode } from "./command.js";
import { h, setChildren, setText } from "./dom.js";
import { changeSender, refresh } from "./server.js";

export const field = (label, input) => h("label", {}, label, input);

export const button = (text, onclick, kind) => h("button", { type: "button", class: kind, onclick }, text);

export const readOnly = (reason = "Set ui.allow.writes=true to make changes here") => h("span", { class: "tag", title: reason }, "Read-only");

export const NO_EVENT_ACTIONS = "This needs ui.allow.event.actions=true, and a login if other machines can reach the console";

// Opens a form. `submit(send)` makes its change with `send(path, body)`, which takes effect once. If it returns a message,
// the form stays open to show it, and cannot be submitted again until a field is edited. An error is shown in the form.
export function openForm({ title, content, action, isDangerous, submit }) {
  const status = h("p", { role: "status" });
  const confirm = h("button", { class: isDangerous ? "main danger" : "main" }, action);
  const cancel = button("Cancel", () => dialog.close());
  const form = h("form", { class: "fields" }, content, status, h("div", { class: "actions" }, cancel, confirm));
  const dialog = h("dialog", { "aria-label": title, onclose: closed }, h("h2", {}, title), form);
  const sendChange = changeSender();
  const openerParents = [document.activeElement.closest(".scroll"), document.querySelector("main")].filter(Boolean);
  let isSending = false;

  // The change may have removed the button that opened the form, so the keyboard continues in its list.
  function closed() {
    dialog.remove();
    if (document.activeElement === document.body) openerParents.find((one) => one.isConnected && one.checkVisibility())?.focus({ preventScroll: true });
  }

  function report(text, kind) {
    setChildren(status, withCode(sentence(text)));
    status.className = kind;
  }

  // The dialog stays open while a change is in progress, because its result could not be shown otherwise.
  function setSending(value) {
    isSending = value;
    confirm.disabled = value;
    cancel.disabled = value;
    dialog.setAttribute("closedby", value ? "none" : "closerequest");
  }

  async function send() {
    const focused = document.activeElement;
    setSending(true);
    report("Sending…", "soft");
    try {
      const message = await submit(sendChange);
      setSending(false);
      if (!message) return dialog.close();
      report(message, "good");
      confirm.disabled = true;
    } catch (error) {
      setSending(false);
      report(error.message, "bad");
      // A conflict means that the page no longer shows the current state.
      if (error.status === 409) refresh();
    }
    setText(cancel, "Close");
    (form.contains(focused) && !focused.disabled ? focused : cancel).focus();
  }

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (!confirm.disabled) send();
  });
  form.addEventListener("input", () => { confirm.disabled = isSending; });
  document.querySelector("main").append(dialog);
  dialog.showModal();
  if (!form.querySelector("input, textarea, select")) cancel.focus({ preventScroll: true });
  return { form, report };
}

// Splits lines of the form `name<separator>value` into pairs. A line without the separator is an error.
export function pairs(text, separator) {
  return text.split("\n").filter((line) => line.trim() !== "").map((line) => {
    const [name, ...rest] = line.split(separator);
    if (rest.length === 0) throw new Error(`The line “${line.trim()}” must have the form name${separator}value.`);
    return [name.trim(), rest.join(separator).trim()];
  });
}
