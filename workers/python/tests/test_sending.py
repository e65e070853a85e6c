import asyncio
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from opentelemetry import baggage, context, propagate, trace
from opentelemetry.propagators.composite import CompositePropagator

from pillion_worker import emit, schedule
from pillion_worker._outcomes import Discard, Outcome, RetryAfter, outcome_of
from pillion_worker._trace_context import extract

TRACEPARENT = f"traceparent=00-{'1' * 32}-{'2' * 16}-01"


class Recorder:
    """A connection inside a transaction."""

    autocommit = False

    def execute(self, sql, parameters):
        self.sent = SimpleNamespace(sql=sql, parameters=parameters)


class AsyncRecorder(Recorder):
    async def execute(self, sql, parameters):
        super().execute(sql, parameters)
        await asyncio.sleep(0)


@pytest.fixture
def db():
    return Recorder()


@pytest.fixture
def attach():
    """Attaches a context in a service whose own propagator writes nothing."""
    earlier, tokens = propagate.get_global_textmap(), []
    propagate.set_global_textmap(CompositePropagator([]))
    yield lambda attached: tokens.append(context.attach(attached))
    context.detach(tokens[0])
    propagate.set_global_textmap(earlier)


def test_only_pillions_own_schemas_have_functions(db):
    emit(db, "order", 42, "Placed", {}, schema="pillion_orders")
    assert db.sent.sql.startswith('SELECT "pillion_orders".emit(')
    emit(db, "order", 42, "Placed", {}, schema="public")
    assert db.sent.sql.startswith('INSERT INTO "public".outbox')
    with pytest.raises(ValueError, match="schema"):
        emit(db, "order", 42, "Placed", {}, schema='a"; DROP')


def test_a_time_needs_its_zone(db):
    due = datetime(2027, 3, 1, tzinfo=UTC)
    with pytest.raises(ValueError, match="time zone"):
        schedule(db, "order", 42, "Late", {}, due.replace(tzinfo=None))
    schedule(db, "order", 42, "Late", {}, due)
    assert "2027-03-01T00:00:00+00:00" in db.sent.parameters


def test_the_context_does_not_depend_on_the_services_propagator(db, attach):
    lines = f"{TRACEPARENT}\ntracestate=a=b\nbaggage=tenant=blue"
    attach(extract(lines))
    assert trace.get_current_span().get_span_context().is_valid
    emit(db, "order", 42, "Placed", {})
    assert db.sent.parameters[-1] == lines
    schedule(db, "order", 42, "Late", {}, timedelta(1), new_trace=True)
    assert db.sent.parameters[-1] == "baggage=tenant=blue"


def test_baggage_needs_no_span(db, attach):
    attach(baggage.set_baggage("tenant", "blue"))
    emit(db, "order", 42, "Placed", {})
    assert db.sent.parameters[-1] == "baggage=tenant=blue"


def test_an_async_statement_starts_before_it_is_awaited():
    async def send():
        db = AsyncRecorder()
        sending = emit(db, "order", 42, "Placed", {})
        assert db.sent.parameters[:3] == ["order", "42", "Placed"]
        await sending

    asyncio.run(send())


def test_a_task_group_passes_on_its_outcome():
    group = ExceptionGroup("", [Discard("a"), RetryAfter(5), RetryAfter(9)])
    assert outcome_of(group, 1) == Outcome("postponed", delay_seconds=9)
    assert (
        outcome_of(ExceptionGroup("", [Discard("a"), KeyError()]), 1).name == "failed"
    )
    assert outcome_of(Discard("a"), 2).name == "failed"


def test_a_worker_refuses_to_start_under_gevent():
    program = """from gevent import monkey; monkey.patch_all()
import pillion_worker
pillion_worker.Worker({"Placed": lambda db, event: None}, url="host=127.0.0.1 port=1")"""
    ended = subprocess.run(
        [sys.executable, "-B", "-c", program],
        cwd=Path(__file__).parents[1],
        capture_output=True,
        text=True,
        check=False,
    )
    assert "RuntimeError: the worker cannot run after the monkey" in ended.stderr
