// Classifies the text of a handler's statement. The expressions know nothing of quotes, so they err on the safe side.
// The cases in workers/statements.json keep them equal in all languages.

const BEGIN = /^\s*(?:begin(?:\s+(?:work|transaction))?|start\s+transaction)\b([\w\s,]*)(?:;\s*)?$/i;
const END = /^\s*(?:(commit|end)|rollback|abort)(?:\s+(?:work|transaction))?\s*(?:;\s*)?$/i;
/** PostgreSQL itself refuses every kind of commit, but it cannot refuse a rollback. */
const MAY_END = /(?:^|[;\r\n]|\*\/)[ \t\f\v]*(?:commit|rollback|abort)(?:\s+(?:work|transaction))?\s*(?:;|$|and\b|--|\/\*)/i;

const COMMENTS = String.raw`(?:\s|--[^\n]*\n|/\*(?:[^*]|\*(?!/))*\*/)*`;
const PLAIN_SET = new RegExp(
  String.raw`^(${COMMENTS})set\s+(?!(?:session\s+)?(?:local|transaction|constraints|characteristics)\b)` +
    String.raw`(?:session\s+(?!\s|authorization\b))?(?=[\w"])`,
  "i",
);
const PLAIN_RESET = /^\s*reset\s+(?!all\b)([\w.]+)[\s;]*$/i;
const SET_CONFIG_CALL = String.raw`(?:pg_catalog\.)?set_config\s*\((?:[^()]|\(\w+\))*\)(?:\s+as\s+\w+)?`;
const LAST_PARAMETER = /,\s*((?:\$\d+|%(?:\(\w+\))?s)(?:::\w+)?)\s*\)/g;
const PLAIN_SET_CONFIG = new RegExp(String.raw`^${COMMENTS}select\s+${SET_CONFIG_CALL}(?:\s*,\s*${SET_CONFIG_CALL})*[\s;]*$`, "i");
const MAY_CHANGE_SESSION = new RegExp(
  String.raw`(?:^|;)${COMMENTS}(?:reset\b|set\b(?!\s+(?:local|transaction|constraints)\b))` +
    String.raw`|\bset_config\b(?!\s*\((?:[^()]|\([^()]*\))*(?:,|\sor\b)\s*true\s*\))` +
    String.raw`|^${COMMENTS}do\b[\s\S]*\b(?:re)?set\b(?!\s+local\b)`,
  "i",
);
/** Most statements have none of these words, or only the SET of an UPDATE. */
const KEYWORD = /set|begin|start|commit|end|rollback|abort/i;

/**
 * @typedef {object} Statement
 * @property {"begin" | "commit" | "rollback" | "refused" | "session" | "plain"} kind A statement of the kind `session` may
 *   change a setting beyond its transaction.
 * @property {string} text The statement to run. For `begin`, it has the transaction's modes.
 */

/**
 * @param {string} sql
 * @returns {Statement}
 */
export function classify(sql) {
  if (!KEYWORD.test(sql)) return { kind: "plain", text: sql };
  const begin = BEGIN.exec(sql);
  if (begin) return { kind: "begin", text: begin[1].trim() };
  const end = END.exec(sql);
  if (end) return { kind: end[1] ? "commit" : "rollback", text: "" };
  if (MAY_END.test(sql)) return { kind: "refused", text: "" };

  let text = sql.replace(PLAIN_SET, "$1SET LOCAL ").replace(PLAIN_RESET, "SET LOCAL $1 TO DEFAULT");
  if (PLAIN_SET_CONFIG.test(text)) text = text.replace(LAST_PARAMETER, ", $1 OR true)").replace(/,\s*false\s*\)/gi, ", true)");
  return { kind: MAY_CHANGE_SESSION.test(text) ? "session" : "plain", text };
}
