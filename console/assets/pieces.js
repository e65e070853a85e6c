// Divides a value's text into blocks that a browser lays out quickly. The functions are pure, and work only on demand.
//
// The time for laying out one paragraph grows with the square of its changes of script, so a block has a fixed size.

const BLOCK_LENGTH = 2_000;
// Deeper levels are not indented further, because the text would grow with the square of the depth.
const DEPTH_MAX = 32;
const JSON_TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s"{}[\],]+/g;
const characters = new Intl.Segmenter();

/** @typedef {{ text: string, kind?: "k" | "s" | "n" }} Piece A run of text. JSON's keys, strings and numbers have a kind. */

/**
 * Returns at most `length` UTF-16 units from the start of a text. It ends between two characters as a reader sees
 * them, or between two code points if the first character alone is longer.
 *
 * @param {string} text
 * @param {number} length
 * @returns {string}
 */
export function prefix(text, length) {
  if (text.length <= length) return text;
  const end = characters.segment(text.slice(0, length + 2)).containing(length).index;
  return text.slice(0, end || (text.codePointAt(length - 1) > 0xffff ? length - 1 : length));
}

/**
 * Groups pieces into blocks of at most BLOCK_LENGTH units. A block ends with a line, unless that line is too long.
 *
 * @param {Iterable<Piece>} pieces
 * @returns {Generator<Piece[]>}
 */
export function* blocks(pieces) {
  let block = [];
  let room = BLOCK_LENGTH;
  for (const piece of pieces) {
    let rest = piece.text;
    while (rest !== "") {
      const fitting = prefix(rest, room);
      const lineEnd = fitting.lastIndexOf("\n") + 1;
      const endsWithLine = lineEnd > 0 && room - lineEnd < BLOCK_LENGTH / 2;
      const text = endsWithLine ? fitting.slice(0, lineEnd) : fitting;
      // The end of a block may be too short for the next character, which then begins the next block.
      const isSplit = !endsWithLine && fitting.length < rest.length && block.length > 0 && room < BLOCK_LENGTH / 2;
      if (!isSplit) {
        block.push({ text, kind: piece.kind });
        room -= text.length;
        rest = rest.slice(text.length);
      }
      if (endsWithLine || rest !== "") {
        yield block;
        block = [];
        room = BLOCK_LENGTH;
      }
    }
  }
  if (block.length > 0) yield block;
}

/**
 * Indents valid JSON. It changes only the white space between tokens, because parsing and printing would round
 * numbers, reorder integer keys, drop duplicate keys and rewrite escapes.
 *
 * @param {string} json
 * @returns {Generator<Piece>}
 */
export function* jsonPieces(json) {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  for (const [token, string, colon] of json.matchAll(JSON_TOKEN)) {
    if (colon) {
      yield { text: `${string}: `, kind: "k" };
    } else if (string) {
      yield { text: string, kind: "s" };
    } else if (token === "{" || token === "[") {
      depth++;
      yield { text: token + newLine() };
    } else if (token === "}" || token === "]") {
      depth--;
      yield { text: newLine() + token };
    } else if (token === ",") {
      yield { text: token + newLine() };
    } else if ("{[".includes(token[0])) {
      yield { text: token[0] + token.at(-1) };
    } else {
      yield { text: token, kind: "n" };
    }
  }
}

/**
 * Lists bytes in lines with their offset, their hexadecimal digits and their ASCII characters.
 *
 * @param {Uint8Array} bytes
 * @param {number} bytesPerLine
 * @returns {Generator<Piece>}
 */
export function* hexPieces(bytes, bytesPerLine) {
  for (let start = 0; start < bytes.length; start += bytesPerLine) {
    const line = [...bytes.subarray(start, start + bytesPerLine)];
    const digits = line.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(bytesPerLine * 3);
    const text = line.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    yield { text: `${start.toString(16).padStart(6, "0")}  ${digits}${text}\n` };
  }
}
