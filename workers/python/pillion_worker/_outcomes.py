"""The ways in which an attempt can end without a commit."""

import math
from dataclasses import dataclass
from datetime import timedelta


class RetryAfter(Exception):
    """A handler raises this to roll back, and get its event again after a delay.

    It does not count as a failure. With `whole_type`, no worker takes any event of
    this type during the delay.
    """

    def __init__(self, seconds: float | timedelta, *, whole_type: bool = False) -> None:
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        self.seconds = float(seconds)
        self.whole_type = whole_type
        if not math.isfinite(self.seconds):
            raise ValueError("expected a finite number of seconds")
        super().__init__(f"retry after {self.seconds:g} s")


class Discard(Exception):
    """A handler raises this to roll back, and discard its event.

    An operator can see the reason, and redeliver the event.
    """


@dataclass(frozen=True)
class Outcome:
    """The last three arguments of the SQL function `_report`."""

    name: str
    reason: str = ""
    delay_seconds: float | None = None


def outcome_of(error: BaseException, event_count: int) -> Outcome:
    # A task group wraps the outcomes of its tasks. The longest delay applies.
    while (
        isinstance(error, ExceptionGroup)
        and error.split((RetryAfter, Discard))[1] is None
    ):
        error = max(error.exceptions, key=lambda it: getattr(it, "seconds", -math.inf))
    if isinstance(error, RetryAfter):
        name = "paused" if error.whole_type else "postponed"
        return Outcome(name, delay_seconds=error.seconds)
    if isinstance(error, Discard) and event_count == 1:
        return Outcome("discarded", str(error))
    return Outcome("failed", repr(error))
