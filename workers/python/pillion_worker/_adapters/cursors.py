"""Passes the statements of a driver's cursors through the guard."""

import functools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

type Translation = Callable[[Any, Any], Any]
"""It takes a cursor and its query, and returns the query to run."""


def guarded_cursor(
    factory: type, translation: Translation, *arguments: Any, **options: Any
) -> Any:
    cursor = _subclass(factory)(*arguments, **options)
    cursor.translation = translation
    return cursor


@contextmanager
def guarded_cursors(
    connection: Any, factory: type, translation: Translation
) -> Iterator[None]:
    """Applies to the cursors that a connection of psycopg or psycopg2 creates."""
    original = connection.cursor_factory
    connection.cursor_factory = functools.partial(guarded_cursor, factory, translation)
    try:
        yield
    finally:
        connection.cursor_factory = original


@functools.cache
def _subclass(factory: type) -> Any:
    def translating(method: Any) -> Any:
        def run(self: Any, *arguments: Any, **options: Any) -> Any:
            query = arguments[0] if arguments else options.pop("query")
            query = self.translation(self, query)
            return method(self, query, *arguments[1:], **options)

        return run

    names = [it for it in ("execute", "executemany", "stream") if hasattr(factory, it)]
    methods = {name: translating(getattr(factory, name)) for name in names}
    return type(factory.__name__, (factory,), methods)
