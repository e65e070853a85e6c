"""A user's async tests with the installed library. run.py runs them beside a pytest.ini that names the project."""

import asyncio
from dataclasses import dataclass

import pytest
from pillion_worker import Event, Worker, connect, emit, transaction

import pillion


@dataclass
class Order:
    total: int


def test_an_async_test_awaits_its_handlers(pillion_outbox):
    totals = []

    async def charge(db, event: Event[Order]):
        await asyncio.sleep(0.2)
        totals.append(event["data"].total)

    async def place():
        async with Worker({"Placed": charge}, url=pillion_outbox.url("payments")):
            with connect(pillion_outbox.url("orders")) as db, transaction(db, "place order"):
                emit(db, "order", 42, "Placed", Order(30))
            await pillion_outbox.wait_until_handled("payments")
            assert totals == [30]

    asyncio.run(place())


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_wait_that_is_not_awaited_fails_the_test(pillion_project):
    async def forget(shop):
        shop.wait_until_handled()

    with (
        pytest.raises(pillion.PillionError, match="await"),
        pillion.Broker(postgres=True, project=pillion_project) as shop,
    ):
        asyncio.run(forget(shop))


def test_a_missing_project_is_named():
    with pytest.raises(pillion.PillionError, match=r"missing\.toml does not exist"):
        pillion.Broker(postgres=True, project="missing.toml")
