// Service colours. A colour depends only on the name, so it is the same in every trace and after a reload.

import { h } from "./dom.js";

// There is no red, which marks errors.
const PALETTE = [
  "#f08c1a", "#7cb518", "#9b5de5", "#e85fa8", "#6f869c", "#c9a50a", "#a9714b", "#5a5fd6", "#1fa971", "#0f8585", "#12b3c7", "#2f7de1",
];

export function serviceColour(name) {
  let hash = 104;
  for (const character of name) hash = Math.imul(hash ^ character.codePointAt(0), 16777619);
  return { "--service": PALETTE[(hash >>> 8) % PALETTE.length] };
}

export const serviceChips = (names) => h("span", { class: "chips" }, names.map((name) => h("span", { class: "chip", style: serviceColour(name) }, name)));
