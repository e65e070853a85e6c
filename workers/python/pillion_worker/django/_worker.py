# mypy: disable-error-code="import-untyped"
"""The worker for Django, and its management command."""

import asyncio
import functools
import inspect
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import DEFAULT_DB_ALIAS
from django.utils.module_loading import import_string

from .._adapters.django import DjangoConnection
from .._attempt import current_attempt, without_exit
from .._event import Event
from .._handlers import Batch, Routes
from .._lifecycle import BaseWorker
from .._options import Options
from .._supervisor import Supervisor

type Handler = Callable[[Event], object]


class Worker(BaseWorker):
    """Handles events in the background between `start` and `stop`, or in a block.

    `handlers` has a function or its dotted path for each event type. The models of the
    database `using` share the event's transaction. The settings EVENT_HANDLERS,
    EVENTS_SCHEMA and EVENTS_GIVEN_UP are the defaults of the options with those names.
    """

    def __init__(
        self,
        handlers: Mapping[Any, Handler | Batch | str] | None = None,
        *,
        using: str = DEFAULT_DB_ALIAS,
        schema: str | None = None,
        concurrency: int = 1,
        time_limit: float = 60,
        stop_timeout: float = 8,
        given_up: Collection[str] = (),
        ends_process: bool = False,
    ) -> None:
        if handlers is None:
            handlers = getattr(settings, "EVENT_HANDLERS", None)
        if not handlers:
            raise ValueError(
                "there are no handlers. Set EVENT_HANDLERS, as in "
                '{"OrderPlaced": "shop.handlers.charge"}'
            )
        if using not in settings.DATABASES:
            raise ValueError(f"the setting DATABASES has no alias {using!r}")
        options = Options(
            Routes({name: _synchronous(it) for name, it in handlers.items()}),
            is_async=False,
            schema=schema or getattr(settings, "EVENTS_SCHEMA", None),
            concurrency=concurrency,
            time_limit=time_limit,
            stop_timeout=stop_timeout,
            given_up=given_up or getattr(settings, "EVENTS_GIVEN_UP", ()),
        )
        super().__init__(
            Supervisor(options, lambda: DjangoConnection(using)),
            ends_process=ends_process,
        )


class Command(BaseCommand):
    help = "Handles received events until SIGINT or SIGTERM."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--database",
            default=DEFAULT_DB_ALIAS,
            help="the alias of the service's database",
        )
        parser.add_argument(
            "--concurrency",
            type=int,
            default=1,
            help="the number of keys that are handled at once",
        )
        parser.add_argument(
            "--time-limit",
            type=float,
            default=60,
            help="the seconds that an attempt may take",
        )
        parser.add_argument(
            "--stop-timeout",
            type=float,
            default=8,
            help="the seconds that a stop waits for handlers",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            Worker(
                using=options["database"],
                concurrency=options["concurrency"],
                time_limit=options["time_limit"],
                stop_timeout=options["stop_timeout"],
            )._serve(self._announce)
        except ValueError as error:
            raise CommandError(error) from error

    def _announce(self) -> None:
        self.stdout.write("The worker is waiting for events")
        self.stdout.flush()


def _synchronous(handler: Any) -> Any:
    """An async handler's ORM calls run in the slot's thread, and so in its transaction."""
    if isinstance(handler, str):
        return _synchronous(import_string(handler))
    if isinstance(handler, Batch):
        return replace(handler, handler=_synchronous(handler.handler))
    if not inspect.iscoroutinefunction(handler):
        return handler

    async def run_cancellably(argument: object) -> None:
        attempt, task = current_attempt.get(), asyncio.current_task()
        assert attempt and task

        def cancel_task() -> None:
            # The loop is closed once the handler has returned.
            with suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(task.cancel)

        attempt.cancel = cancel_task
        await without_exit(handler(argument))

    # The wrapper keeps the handler's annotations.
    @functools.wraps(handler, updated=())
    def run(argument: object) -> None:
        # One object of `async_to_sync` must not serve several threads at once.
        async_to_sync(run_cancellably)(argument)

    return run
