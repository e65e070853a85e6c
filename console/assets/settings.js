// The columns of a table of settings, with descriptions and units.

import { breakable, h, setChildren } from "./dom.js";
import { bytes, configSource, several } from "./format.js";

const UNIT_MS = { ms: 1, seconds: 1e3, minutes: 6e4, hours: 36e5 };
const PERIODS = [["day", 864e5], ["hour", 36e5], ["minute", 6e4], ["second", 1e3]];

// The value in a larger unit, or null if that adds nothing.
function readable({ name, value }) {
  if (value === "9223372036854775807" || (value === "-1" && /^(log\.)?retention\.(ms|bytes)$/.test(name))) return "unlimited";
  if (!/^[1-9]\d{0,14}$/.test(value)) return null;
  if (/\.bytes(\.|$)/.test(name)) return value >= 1024 ? bytes(Number(value)) : null;
  const ms = value * UNIT_MS[name.split(".").at(-1)];
  const period = PERIODS.find(([, length]) => ms % length === 0);
  return period ? several(ms / period[1], period[0]) : null;
}

function showValue(cell, setting) {
  const text = readable(setting);
  const exact = h("code", {}, setting.isSensitive ? "hidden" : breakable(setting.value || "–"));
  setChildren(cell, text ? [h("span", {}, text), h("small", {}, exact)] : [exact]);
}

export const settingColumns = [
  { title: "Setting", node: (one) => [h("code", {}, breakable(one.name)), h("small", {}, one.description)] },
  { title: "Value", class: "setting-value", update: showValue },
  { title: "Source", class: "words optional soft", text: (one) => configSource(one.source) },
];
