"""Finds out whether a proxy shares its sessions between its clients.

A pooler in transaction mode does, so each attempt must reset its session. Any other
proxy does not, and a reset would remove the settings of the pool's hooks.
"""

ROUNDS = 20
PAUSE_SECONDS = 0.01


class Pooler:
    """Before the first take, the handlers' slots and the heartbeat's take turns to ask
    for their session's id. With shared sessions, they soon get each other's, or a third.
    """

    def __init__(self) -> None:
        self.shares_sessions = False
        self.is_heartbeats_turn = False
        self._rounds = 0

    @property
    def is_known(self) -> bool:
        return self.shares_sessions or self._rounds >= ROUNDS

    def note_sample(self, is_heartbeat: bool, has_own_session: bool) -> None:
        if not has_own_session:
            self.shares_sessions = True
        if is_heartbeat and self.is_heartbeats_turn:
            self._rounds += 1
        self.is_heartbeats_turn = not is_heartbeat
