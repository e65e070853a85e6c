// Service colours. A colour depends only on the name, so it is the same in every trace and after a reload.

import { h } from "./dom.js";

// There is no red, which marks errors.
const PALETTE = [
  "#2f7de1", "#f08c1a", "#1fa971", "#9b5de5", "#e85fa8", "#12b3c7", "#c9a50a", "#a9714b", "#7cb518", "#5a5fd6", "#6f869c", "#0f8585",
];

export function serviceColour(name) {
  let hash = 1999999;
  for (const character of name) hash = Math.imul(hash ^ character.codePointAt(0), 16777619);
  return { "--service": PALETTE[(hash >>> 8) % PALETTE.length] };
}

export const serviceChips = (names) => h("span", { class: "chips" }, names.map((name) => h("span", { class: "chip", style: serviceColour(name) }, name)));
