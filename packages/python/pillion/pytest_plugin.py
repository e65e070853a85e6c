"""pytest fixtures that give each test its own broker. pytest loads them when the wheel is installed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from pillion import Broker


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("pillion_project", "The project's pillion.toml or its folder, relative to this file.", type="paths")


@pytest.fixture(scope="session")
def pillion_project(pytestconfig: pytest.Config) -> Path | None:
    """The project's file or folder, from pytest's option of this name. With None, it is the current folder."""
    paths: list[Path] = pytestconfig.getini("pillion_project")
    return paths[0] if paths else None


@pytest.fixture
def pillion_settings() -> dict[str, object]:
    """The settings of `pillion_broker` and `pillion_outbox`. Override this fixture to change them."""
    return {}


@pytest.fixture
def pillion_broker(pillion_settings: dict[str, object]) -> Iterator[Broker]:
    """An empty broker at `.bootstrap_servers`."""
    yield from _run(Broker(settings=pillion_settings))


@pytest.fixture
def pillion_outbox(pillion_project: Path | None, pillion_settings: dict[str, object]) -> Iterator[Broker]:
    """The project, on a new PostgreSQL. `.url(service)` is the database of each service."""
    yield from _run(Broker(postgres=True, project=pillion_project, settings=pillion_settings))


def _run(broker: Broker) -> Iterator[Broker]:
    with broker:
        yield broker
        # pytest shows captured output only for a test that failed.
        print(broker.log())
