"""Pillion's worker for Python, version 4. It sends and handles events.

If `pillion generate worker` has written this folder, do not edit it.
"""

from ._event import Event
from ._handlers import Batch, Handler, Handlers
from ._outcomes import Discard, RetryAfter
from ._plain import (
    AsyncDatabase,
    Database,
    connect,
    share_trace_context,
    transaction,
)
from ._sending import cancel, emit, schedule
from ._trace_context import trace_context
from ._worker import Worker, serve

__all__ = [
    "AsyncDatabase",
    "Batch",
    "Database",
    "Discard",
    "Event",
    "Handler",
    "Handlers",
    "RetryAfter",
    "Worker",
    "cancel",
    "connect",
    "emit",
    "schedule",
    "serve",
    "share_trace_context",
    "trace_context",
    "transaction",
]
