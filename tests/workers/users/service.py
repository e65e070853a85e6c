"""A user's code that mypy must accept. In strict mode, each ignored line must also have its error."""

from dataclasses import dataclass
from typing import assert_type

from events import Batch, Database, Event, Worker, cancel, emit
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker


@dataclass
class Order:
    total: int


def charge(db: Database, event: Event[Order]) -> None:
    assert_type(event["data"].total, int)
    assert_type(event["is_redelivery"], bool)
    assert_type(cancel(db, "payment", event["key"], "TimedOut"), bool)
    print(event["kye"])  # type: ignore[typeddict-item]
    print(event["data"].amount)  # type: ignore[attr-defined]


async def count(session: AsyncSession, events: list[Event]) -> None:
    await emit(session, "view", 1, "Counted", len(events))
    emit(session, "view", 1, "Forgotten", {})  # type: ignore[unused-coroutine]


HANDLERS = {"OrderPlaced": charge}
Worker(HANDLERS)
Worker({"OrderPlaced": charge, "Viewed": Batch(count)}, sessions=async_sessionmaker())
