// Converts an event's key and payload to text, and refuses what would change on the way.
import { types } from "node:util";

/**
 * Returns the three texts that identify an event.
 * @param {unknown} aggregate
 * @param {unknown} key
 * @param {unknown} type
 */
export function selector(aggregate, key, type) {
  const isName = (/** @type {unknown} */ value) => typeof value === "string" || typeof value === "number";
  if (!isName(aggregate) || !isName(type) || key === undefined || key === null) {
    throw new TypeError('expected an aggregate, a key and a type after the transaction, as in emit(tx, "order", 42, "OrderPlaced", payload)');
  }
  return [String(aggregate), keyText(key), String(type)];
}

/** @param {{}} key */
function keyText(key) {
  if (key.toString === Object.prototype.toString) {
    throw new TypeError("an object cannot be a key, because it has no text. Pass a string or a number");
  }
  if (typeof key === "number" && !(Math.abs(key) <= Number.MAX_SAFE_INTEGER)) {
    throw new RangeError("the key is a number that JavaScript cannot represent exactly. Pass a string or a bigint");
  }
  return key instanceof Date ? key.toISOString() : key.toString();
}

/**
 * @param {unknown} payload
 * @returns {string | null}
 */
export function toJson(payload) {
  return JSON.stringify(payload, jsonValue) ?? null;
}

/**
 * A text column would store half of a surrogate pair as U+FFFD, and `jsonb` would abort the transaction.
 * @param {unknown} value
 */
export function requireUnicode(value) {
  if (typeof value === "string" && !value.isWellFormed()) {
    throw new TypeError(
      "the event's aggregate, key, type or payload has half of a surrogate pair, which is invalid Unicode. Replace it with toWellFormed()",
    );
  }
}

/**
 * A bigint becomes a string, because many JSON parsers would round it.
 * @this {any} The object or array that has the value.
 * @param {string} name
 * @param {unknown} value It is the result of `toJSON` if the original has that method.
 */
function jsonValue(name, value) {
  const lost = describeLostValue(this, name, value);
  if (lost) {
    const place = name ? ` at ${JSON.stringify(name)}` : "";
    throw new TypeError(
      `the payload has ${lost}${place}, which JSON cannot represent. Convert it to null, a string, an array or a plain object`,
    );
  }
  requireUnicode(name);
  requireUnicode(value);
  return typeof value === "bigint" ? String(value) : value;
}

/**
 * Names a value that JSON.stringify would drop or alter without an error. An undefined property and a method are not data,
 * so they may be dropped.
 * @param {any} holder
 * @param {string} name
 * @param {unknown} value
 * @returns {string | undefined}
 */
function describeLostValue(holder, name, value) {
  if (value === null) return types.isDate(holder[name]) ? "an invalid Date" : undefined;
  switch (typeof value) {
    case "number":
      return Number.isFinite(value) ? undefined : String(value);
    case "undefined":
      return Array.isArray(holder) ? "undefined in an array" : undefined;
    case "function":
      return Array.isArray(holder) || name === "" ? "a function" : undefined;
    case "symbol":
      return "a symbol";
    case "object": {
      // The contents of a Map, a Set, an Error, a Promise and similar objects are not properties.
      const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
      return type === "Object" || type === "Array" ? undefined : `a value of the type ${type}`;
    }
    default:
      return undefined;
  }
}
