"""The worker for psycopg and SQLAlchemy."""

from collections.abc import Callable, Collection
from functools import partial

from ._adapters.base import Connection
from ._handlers import Handlers, Routes
from ._lifecycle import BaseWorker
from ._options import Options
from ._supervisor import Supervisor


class Worker(BaseWorker):
    """Handles events in the background between `start` and `stop`, or in a block.

    In an `async with` block, async handlers run on the caller's event loop. The worker
    ignores signals.

    Args:
        handlers: A function for each event type, or for the topic of events without a
            type. Events of other types are set aside until a worker has a handler for
            them. Pass a single function to get every event.
        url: The service's database. The default is DATABASE_URL.
        sessions: SQLAlchemy's sessionmaker, instead of `url`. Handlers get a session.
        schema: The service's schema. The default is EVENTS_SCHEMA, or else `pillion`.
        concurrency: The number of keys or batches that are handled at once. Each needs
            a connection.
        time_limit: The seconds after which an attempt is rolled back, and fails.
        stop_timeout: The seconds for which a stop waits for running handlers.
        given_up: The types whose handlers were removed. Their events are ignored.
        ends_process: Whether the process gets SIGTERM if the worker ends by itself.
    """

    def __init__(
        self,
        handlers: Handlers,
        *,
        url: str | None = None,
        sessions: Callable[..., object] | None = None,
        schema: str | None = None,
        concurrency: int = 1,
        time_limit: float = 60,
        stop_timeout: float = 8,
        given_up: Collection[str] = (),
        ends_process: bool = False,
    ) -> None:
        routes = Routes(handlers)
        is_async, create_connection = _choose_library(routes, url, sessions)
        options = Options(
            routes,
            is_async=is_async,
            schema=schema,
            concurrency=concurrency,
            time_limit=time_limit,
            stop_timeout=stop_timeout,
            given_up=given_up,
        )
        super().__init__(
            Supervisor(options, create_connection), ends_process=ends_process
        )


def serve(
    service: str,
    handlers: Handlers,
    *,
    url: str | None = None,
    sessions: Callable[..., object] | None = None,
    schema: str | None = None,
    concurrency: int = 1,
    time_limit: float = 60,
    stop_timeout: float = 8,
    given_up: Collection[str] = (),
) -> None:
    """Runs a `Worker` until SIGINT or SIGTERM.

    Outside the main thread, it runs until the process ends.
    """
    worker = Worker(
        handlers,
        url=url,
        sessions=sessions,
        schema=schema,
        concurrency=concurrency,
        time_limit=time_limit,
        stop_timeout=stop_timeout,
        given_up=given_up,
    )
    worker._serve(lambda: print(f"{service} is waiting for events", flush=True))


def _choose_library(
    routes: Routes, url: str | None, sessions: Callable[..., object] | None
) -> tuple[bool, Callable[[], Connection]]:
    """Returns whether the library is async, and a function that creates a connection."""
    if sessions is None:
        from ._adapters.psycopg import PsycopgConnection, connection_options

        options = connection_options(url)
        return routes.is_async, partial(PsycopgConnection, options, routes.is_async)

    from ._adapters.sqlalchemy import SqlAlchemyConnection, engine_of

    if url:
        raise ValueError("pass either url or sessions, whose engine has the URL")
    engine = engine_of(sessions)
    if routes.is_async and not engine.dialect.is_async:
        raise ValueError("async handlers need an async_sessionmaker")
    return engine.dialect.is_async, partial(SqlAlchemyConnection, sessions, engine)
