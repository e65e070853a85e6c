from pillion_worker._pooler import ROUNDS, Pooler


def test_sessions_are_private_only_after_both_connections_have_taken_turns():
    pooler = Pooler()
    for is_heartbeat in [False] * ROUNDS + [True] * ROUNDS:
        pooler.note_sample(is_heartbeat, has_own_session=True)
    assert not pooler.is_known

    for is_heartbeat in [False, True] * ROUNDS:
        pooler.note_sample(is_heartbeat, has_own_session=True)
    assert pooler.is_known
    assert not pooler.shares_sessions


def test_one_other_session_shows_that_they_are_shared():
    pooler = Pooler()
    pooler.note_sample(False, has_own_session=False)
    pooler.note_sample(True, has_own_session=True)
    assert pooler.is_known
    assert pooler.shares_sessions
