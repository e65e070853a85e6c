// A key or a value: as JSON with colours, as text, or as bytes.

import { h } from "./dom.js";

const LINE = 16;
// Deeper levels are not indented further: the text would grow with the square of the depth.
const DEPTH_MAX = 32;

// One line of it.
export function short(payload) {
  if (payload == null) return "null";
  const text = payload.decoded ?? payload.text;
  if (text != null) return text.replaceAll(/\s+/g, " ").slice(0, 300);
  return `0x${payload.hex.slice(0, 96)}`;
}

// All of it that is here, with a choice of how.
export function show(payload) {
  if (payload == null) return h("p", { class: "empty" }, "null");
  if (payload.bytes === 0) return h("p", { class: "empty" }, "Empty (0 bytes)");
  const ways = [
    ...(payload.decoded == null ? [] : [["Decoded", () => (isJson(payload.decoded) ? coloured(indented(payload.decoded)) : [payload.decoded])]]),
    ...(payload.text != null && !payload.cut && isJson(payload.text) ? [["JSON", () => coloured(indented(payload.text))]] : []),
    ...(payload.text == null ? [] : [["Text", () => [payload.text]]]),
    ["Hex", () => [dump(payload)]],
  ];
  const block = h("pre", { tabindex: "0" });
  const buttons = ways.map(([name, content]) => h("button", { type: "button", onclick: (event) => choose(event.target, content) }, name));
  const copy = h("button", { type: "button", class: "quiet", onclick: () => navigator.clipboard?.writeText(block.textContent) }, "Copy");
  function choose(button, content) {
    for (const other of buttons) other.setAttribute("aria-pressed", String(other === button));
    block.replaceChildren(...content());
  }
  choose(buttons[0], ways[0][1]);
  const id = payload.decoded == null ? schemaId(payload) : null;
  const note = id != null && h("p", { class: "more" }, `This looks like Avro or another schema registry format, with schema id ${id}. It was not decoded: ${payload.undecoded}.`);
  return h("div", {}, h("div", { class: "tabs small" }, buttons, navigator.clipboard && copy), block, note);
}

// Confluent's framing is a zero byte and a 32-bit schema id. A big-endian 64-bit integer may start in the same way.
function schemaId({ hex, bytes }) {
  return hex?.startsWith("0000") && bytes > 5 && bytes !== 8 ? parseInt(hex.slice(2, 10), 16) || null : null;
}

function isJson(text) {
  try { JSON.parse(text); return true; } catch { return false; }
}

// Changes only the white space between the tokens of valid JSON. Parsing and printing it would round numbers, reorder
// integer keys, drop duplicate keys and rewrite escapes.
function indented(text) {
  let depth = 0;
  const newLine = (step) => `\n${"  ".repeat(Math.min(depth += step, DEPTH_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token[0] === '"') return token;
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    return token === ":" ? ": " : token.replace(/\s+/, "");
  });
}

// Pieces of JSON text, each a node of its own; a long one stays plain, for the page's sake.
function coloured(text) {
  if (text.length > 100_000) return [text];
  const pieces = text.split(/("(?:[^"\\]|\\.)*"(?:\s*:)?|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)/);
  return pieces.map((piece, place) => {
    if (place % 2 === 0) return piece;
    const kind = piece.endsWith(":") ? "k" : piece.startsWith('"') ? "s" : "n";
    return h("span", { class: kind }, piece);
  });
}

function dump(payload) {
  const all = payload.hex == null ? new TextEncoder().encode(payload.text) : Uint8Array.from(payload.hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
  const lines = [];
  for (let at = 0; at < Math.min(all.length, 64 * 1024); at += LINE) {
    const line = [...all.subarray(at, at + LINE)];
    const digits = line.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(LINE * 3);
    const text = line.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${digits} ${text}`);
  }
  return lines.join("\n");
}
