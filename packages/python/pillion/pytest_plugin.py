"""pytest fixtures that give each test its own broker. pytest loads them when the wheel is installed."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from pillion import Broker


@pytest.fixture
def pillion_settings() -> dict[str, object]:
    """The settings of `pillion_broker` and `pillion_outbox`. Override this fixture to change them."""
    return {}


@pytest.fixture
def pillion_broker(pillion_settings: dict[str, object]) -> Iterator[Broker]:
    """An empty broker at `.bootstrap_servers`."""
    yield from _run(Broker(settings=pillion_settings))


@pytest.fixture
def pillion_outbox(pillion_settings: dict[str, object]) -> Iterator[Broker]:
    """The project in the current folder, on a new PostgreSQL. `.url(service)` is the database of each service."""
    yield from _run(Broker(postgres=True, settings=pillion_settings))


def _run(broker: Broker) -> Iterator[Broker]:
    with broker:
        yield broker
        # pytest shows captured output only for a test that failed.
        print(broker.log())
