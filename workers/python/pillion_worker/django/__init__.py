"""Sends and handles events with Django's own connections.

Add this module to INSTALLED_APPS for the command `handle_events`.
"""

from .._event import Event
from .._handlers import Batch
from .._outcomes import Discard, RetryAfter
from ._sending import cancel, emit, schedule
from ._testing import captured_events
from ._worker import Command, Worker

__all__ = [
    "Batch",
    "Command",
    "Discard",
    "Event",
    "RetryAfter",
    "Worker",
    "cancel",
    "captured_events",
    "emit",
    "schedule",
]
