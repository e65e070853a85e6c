"""Classifies the text of a handler's statement.

The expressions know nothing of quotes, so they err on the safe side. The cases in
`workers/statements.json` keep them equal in all languages.
"""

import re
from dataclasses import dataclass
from typing import Literal

_BEGIN = re.compile(
    r"\s*(?:begin(?:\s+(?:work|transaction))?|start\s+transaction)\b([\w\s,]*)(?:;\s*)?",
    re.IGNORECASE,
)
_END = re.compile(
    r"\s*(?:(commit|end)|rollback|abort)(?:\s+(?:work|transaction))?\s*(?:;\s*)?",
    re.IGNORECASE,
)
# PostgreSQL itself refuses every kind of commit, but it cannot refuse a rollback.
_MAY_END = re.compile(
    r"(?:^|[;\r\n]|\*/)[ \t\f\v]*(?:commit|rollback|abort)"
    r"(?:\s+(?:work|transaction))?\s*(?:;|$|and\b|--|/\*)",
    re.IGNORECASE,
)

_COMMENTS = r"(?:\s|--.*\n|/\*(?:[^*]|\*(?!/))*\*/)*"
_PLAIN_SET = re.compile(
    rf"^({_COMMENTS})set\s+"
    r"(?!(?:session\s+)?(?:local|transaction|constraints|characteristics)\b)"
    r'(?:session\s+(?!\s|authorization\b))?(?=[\w"])',
    re.IGNORECASE,
)
_PLAIN_RESET = re.compile(r"^\s*reset\s+(?!all\b)([\w.]+)[\s;]*$", re.IGNORECASE)
_SET_CONFIG_CALL = (
    r"(?:pg_catalog\.)?set_config\s*\((?:[^()]|\(\w+\))*\)(?:\s+as\s+\w+)?"
)
_LAST_PARAMETER = re.compile(r",\s*((?:\$\d+|%(?:\(\w+\))?s)(?:::\w+)?)\s*\)")
_PLAIN_SET_CONFIG = re.compile(
    rf"{_COMMENTS}select\s+{_SET_CONFIG_CALL}(?:\s*,\s*{_SET_CONFIG_CALL})*[\s;]*",
    re.IGNORECASE,
)
_MAY_CHANGE_SESSION = re.compile(
    rf"(?:^|;){_COMMENTS}(?:reset\b|set\b(?!\s+(?:local|transaction|constraints)\b))"
    r"|\bset_config\b(?!\s*\((?:[^()]|\([^()]*\))*(?:,|\sor\b)\s*true\s*\))"
    rf"|^{_COMMENTS}do\b[\s\S]*\b(?:re)?set\b(?!\s+local\b)",
    re.IGNORECASE,
)
# Most statements have none of these words, or only the SET of an UPDATE.
_KEYWORD = re.compile(r"set|begin|start|commit|end|rollback|abort", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Statement:
    kind: Literal["begin", "commit", "rollback", "refused", "session", "plain"]
    """A statement of the kind `session` may change a setting beyond its transaction."""
    text: str = ""
    """The statement to run. For `begin`, it has the transaction's modes."""


def classify(sql: str) -> Statement:
    if not _KEYWORD.search(sql):
        return Statement("plain", sql)
    if begin := _BEGIN.fullmatch(sql):
        return Statement("begin", begin[1].strip())
    if end := _END.fullmatch(sql):
        return Statement("commit" if end[1] else "rollback")
    if _MAY_END.search(sql):
        return Statement("refused")
    sql = _PLAIN_SET.sub(r"\1SET LOCAL ", sql)
    sql = _PLAIN_RESET.sub(r"SET LOCAL \1 TO DEFAULT", sql)
    if _PLAIN_SET_CONFIG.fullmatch(sql):
        sql = _LAST_PARAMETER.sub(r", \1 OR true)", sql)
        sql = re.sub(r",\s*false\s*\)", ", true)", sql, flags=re.IGNORECASE)
    return Statement("session" if _MAY_CHANGE_SESSION.search(sql) else "plain", sql)
