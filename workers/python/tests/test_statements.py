import json
from pathlib import Path

import pytest

from pillion_worker._statements import classify

CASES = json.loads((Path(__file__).parents[2] / "statements.json").read_text())
del CASES["description"]


@pytest.mark.parametrize(
    ("kind", "case"), [(kind, case) for kind in CASES for case in CASES[kind]]
)
def test_a_statement_is_classified_as_in_the_other_languages(kind, case):
    sql, rewritten = case if isinstance(case, list) else (case, case)
    statement = classify(sql)
    assert statement.kind == kind
    if kind in ("plain", "session"):
        assert statement.text == rewritten
