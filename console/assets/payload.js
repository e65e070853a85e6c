// Shows a user's value, such as a record's key, value or header. A value that is not shown whole says so.

import { h, setText } from "./dom.js";
import { bytes } from "./format.js";
import { blocks, hexPieces, jsonPieces, prefix } from "./pieces.js";

const SHORT_LENGTH = 300;
const SHORT_HEX_DIGITS = 96;
// The blocks that are shown at first, and that each click on "Show more" adds.
const BLOCKS_PER_STEP = 32;
// The width in pixels that a line of 16 bytes needs.
const WIDE_HEX_WIDTH = 580;

/**
 * @typedef {object} Payload
 * @property {number} bytes The size of the whole value.
 * @property {string} [text] The value or its beginning, if it is text.
 * @property {string} [hex] The value or its beginning, if it is binary.
 * @property {boolean} [cut] Whether `text` or `hex` is only the beginning.
 * @property {string} [decoded] The value as JSON, if it is Avro or has a schema.
 * @property {boolean} [decodedCut] Whether `decoded` is only the beginning.
 * @property {string} [undecoded] The reason why a value that looks like Avro was not decoded.
 */

/**
 * Returns one line for a list. It ends with an ellipsis if the value is longer.
 *
 * @param {Payload | null} payload
 * @returns {string}
 */
export function short(payload) {
  if (payload == null) return "null";
  if (payload.hex != null && payload.decoded == null) {
    return `0x${payload.hex.slice(0, SHORT_HEX_DIGITS)}${payload.bytes * 2 > SHORT_HEX_DIGITS || payload.cut ? "…" : ""}`;
  }
  const isCut = payload.decoded == null ? payload.cut : payload.decodedCut;
  const line = wholeCharacters(payload.decoded ?? payload.text, isCut).replaceAll(/\s+/g, " ");
  return prefix(line, SHORT_LENGTH) + (isCut || line.length > SHORT_LENGTH ? "…" : "");
}

/**
 * Returns an element with the value, and a choice of views.
 *
 * @param {Payload | null} payload
 * @param {object} [options]
 * @param {string} [options.download] The URL of the whole value.
 * @param {boolean} [options.isCompact] Whether a short text is shown by itself, without the choice of views.
 * @returns {HTMLElement}
 */
export function show(payload, { download, isCompact } = {}) {
  if (payload == null || payload.bytes === 0) {
    return h(isCompact ? "span" : "p", { class: isCompact ? "soft" : "empty" }, payload ? "Empty (0 bytes)" : "null");
  }
  const isPlain = payload.text?.length <= SHORT_LENGTH && !payload.cut && payload.decoded == null;
  return isCompact && isPlain ? h("code", { class: "value" }, payload.text) : viewer(payload, download);
}

function viewer(payload, download) {
  const views = viewsOf(payload);
  const tabs = views.map((view) => h("button", { type: "button", onclick: () => choose(view) }, view.name));
  const copy = h("button", { type: "button", class: "quiet", hidden: !navigator.clipboard, onclick: copyView });
  const content = h("pre", { tabindex: "0" });
  const more = h("button", { type: "button", onclick: showMore }, "Show more");
  const note = h("span", { role: "status" });
  const footer = h("p", { class: "more" }, more, note);
  let current;
  let remaining;
  let upcoming;
  let bytesPerLine = 16;

  function choose(view) {
    current = view;
    tabs.forEach((tab, index) => tab.setAttribute("aria-pressed", String(views[index] === view)));
    setText(copy, view.isCut ? "Copy the beginning" : "Copy");
    content.classList.toggle("hex", view.name === "Hex");
    content.replaceChildren();
    remaining = blocks(view.pieces(bytesPerLine));
    upcoming = remaining.next();
    showMore();
  }

  function showMore() {
    for (let added = 0; added < BLOCKS_PER_STEP && !upcoming.done; added++) {
      content.append(blockElement(upcoming.value));
      upcoming = remaining.next();
    }
    if (upcoming.done && document.activeElement === more) content.focus();
    more.hidden = upcoming.done;
    footer.hidden = upcoming.done && !current.isCut;
    const fix = download ? " Download has all of it." : "";
    setText(note, footer.hidden ? "" : `Shortened: this is the beginning of ${bytes(payload.bytes)}.${fix}`);
  }

  async function copyView() {
    const copied = await navigator.clipboard.writeText(current.whole()).then(() => true, () => false);
    setText(copy, !copied ? "Copying failed" : current.isCut ? "Copied the beginning" : "Copied");
  }

  new ResizeObserver(() => {
    const fitting = content.offsetWidth < WIDE_HEX_WIDTH ? 8 : 16;
    if (fitting === bytesPerLine || content.offsetWidth === 0) return;
    bytesPerLine = fitting;
    // Changing the element's height within the observer would be reported as an error.
    if (current.name === "Hex") requestAnimationFrame(() => choose(current));
  }).observe(content);
  choose(views[0]);
  const actions = h("span", { class: "value-actions" }, copy, download && h("a", { href: download }, "Download"));
  return h("div", { class: "payload" }, h("div", { class: "tabs small" }, tabs, actions), content, footer, schemaNote(payload));
}

// Each view has its `pieces` for the page, and its `whole` text for the clipboard.
function viewsOf({ text, hex, cut, decoded, decodedCut }) {
  const views = [];
  if (decoded != null) views.push(textView("Decoded", decoded, decodedCut, !decodedCut && isJson(decoded)));
  if (text != null && !cut && isJson(text)) views.push(textView("JSON", text, false, true));
  if (text != null) views.push(textView("Text", text, cut, false));
  const raw = () => (hex == null ? new TextEncoder().encode(text) : Uint8Array.fromHex(hex));
  views.push({ name: "Hex", isCut: cut, pieces: (bytesPerLine) => hexPieces(raw(), bytesPerLine), whole: () => hex ?? raw().toHex() });
  return views;
}

function textView(name, received, isCut, isIndented) {
  const text = wholeCharacters(received, isCut);
  return { name, isCut, pieces: () => (isIndented ? jsonPieces(text) : [{ text }]), whole: () => text };
}

// The server cuts between code points, so the last character may lack its combining marks or the rest of an emoji.
const wholeCharacters = (text, isCut) => (isCut && text.length > 1 ? prefix(text, text.length - 1) : text);

const blockElement = (block) => h("span", { class: "block" }, block.map(({ text, kind }) => (kind ? h("span", { class: kind }, text) : text)));

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

// Confluent's framing is a zero byte and a 32-bit schema id. A big-endian 64-bit integer may start in the same way.
function schemaNote({ hex, bytes: size, undecoded }) {
  const id = undecoded && hex?.startsWith("0000") && size > 5 && size !== 8 ? parseInt(hex.slice(2, 10), 16) : 0;
  return id > 0 && h("p", { class: "more" }, `This looks like Avro or another schema registry format, with schema id ${id}. It was not decoded: ${undecoded}.`);
}
