import contextvars

import pytest

from pillion_worker._guard import Guard


def test_inner_transactions_become_savepoints():
    guard = Guard(lambda: True)
    texts = ["BEGIN", "BEGIN READ ONLY", "ROLLBACK", "COMMIT"]
    assert [guard.translate(text) for text in texts] == [
        "SAVEPOINT pillion_1",
        "SAVEPOINT pillion_2; SET TRANSACTION READ ONLY",
        "ROLLBACK TO pillion_2",
        "RELEASE pillion_1",
    ]
    guard.finish()
    assert guard.is_intact


def test_a_refused_statement_fails_the_attempt_even_if_it_is_caught():
    guard = Guard(lambda: True)
    for call in [lambda: guard.translate("COMMIT"), guard.check, guard.finish]:
        with pytest.raises(RuntimeError, match="must not commit"):
            call()


def test_no_statement_runs_outside_the_transaction_or_after_the_attempt():
    with pytest.raises(RuntimeError, match="must not commit"):
        Guard(lambda: False).translate("SELECT 1")
    guard = Guard(lambda: True)
    guard.finish()
    with pytest.raises(RuntimeError, match="attempt has ended"):
        guard.translate("SELECT 1")


def test_a_rollback_that_undoes_another_tasks_statement_fails_the_attempt():
    guard = Guard(lambda: True)
    other_task = contextvars.copy_context()
    guard.translate("BEGIN")
    other_task.run(guard.translate, "SELECT 1")
    guard.translate("ROLLBACK")
    with pytest.raises(RuntimeError, match="ran beside it"):
        guard.finish()


def test_it_notes_only_a_setting_that_may_last():
    guard = Guard(lambda: True)
    guard.translate("SET app.tenant = 'a'")
    assert not guard.may_have_changed_session
    guard.translate("RESET ALL")
    assert guard.may_have_changed_session
