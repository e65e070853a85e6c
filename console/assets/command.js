// Commands that a user can copy and run as they are shown.

import { h } from "./dom.js";

export const quoted = (word) => (/^[\w.,:/@+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

// The last argument of a command, which must not be taken for a flag.
export const operand = (word) => (word.startsWith("-") ? "-- " : "") + quoted(word);

export function command(text) {
  const code = h("code", {}, text);
  const copy = () => {
    getSelection().selectAllChildren(code);
    // Without access to the clipboard, the user copies the selection.
    navigator.clipboard?.writeText(text).catch(() => {});
  };
  return h("span", { class: "command" }, code, h("button", { type: "button", "aria-label": "Copy the command", onclick: copy }));
}

// A backtick is an ordinary character in a command's quoted argument, and in users' text, which is in double quotes.
const SPANS = /("(?:\\.|[^"\\])*"|`pillion (?:'[^']*'|\\.|[^`'\\])*`|`[^`]+`)/;

// Shows the parts of a message that are in backticks as code.
export function withCode(message) {
  return message.split(SPANS).map((part, index) => {
    if (index % 2 === 0 || part.startsWith('"')) return part;
    const text = part.slice(1, -1);
    return text.startsWith("pillion ") ? command(text) : h("code", {}, text);
  });
}

export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

// The server's messages are written for a terminal, without a capital letter or a full stop. A leading name keeps its case.
export const sentence = (text) => (/^(?!pillion\b)[a-z]+ /.test(text) ? capitalized(text) : text) + (/[\p{L}\d)]$/u.test(text) ? "." : "");

export const notices = (messages) => messages.map((text) => h("p", { class: "notice bad" }, withCode(capitalized(text))));
