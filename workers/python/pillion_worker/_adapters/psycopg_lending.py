# mypy: disable-error-code="import-not-found"
"""A handler's view of a connection of psycopg 3.

Each attempt gets its own, so that a statement of an earlier handler can be refused.
"""

import functools
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from string.templatelib import Interpolation, Template
from typing import Any, NoReturn

import psycopg

from .._guard import Guard
from .._statements import classify
from .cursors import guarded_cursor


def lend(connection: Any, guard: Guard) -> Any:
    is_async = isinstance(connection, psycopg.AsyncConnection)
    return (_LentAsync if is_async else _LentSync)(connection, guard)


class _Lent:
    """Its cursors are attached to this object, so the guard sees each of their uses."""

    def __init__(self, connection: Any, guard: Guard) -> None:
        self._lender = connection
        self.guard = guard
        self.row_factory = connection.row_factory
        self.cursor_factory = connection.cursor_factory
        self.server_cursor_factory = connection.server_cursor_factory

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """It passes `isinstance`, like the connection itself."""
        return type(self._lender)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._lender, name)
        # Only a method can reach the server.
        if callable(value):
            self.guard.check()
        return value

    @property
    def connection(self) -> Any:
        return self

    def cursor(
        self,
        name: str = "",
        *,
        binary: bool = False,
        row_factory: Any = None,
        **options: Any,
    ) -> Any:
        options["row_factory"] = row_factory or self.row_factory
        if name:
            cursor = self.server_cursor_factory(self, name, **options)
        else:
            translation = functools.partial(translate, self.guard)
            cursor = guarded_cursor(self.cursor_factory, translation, self, **options)
        if binary:
            cursor.format = psycopg.pq.Format.BINARY
        return cursor

    def execute(self, *arguments: Any, binary: bool = False, **options: Any) -> Any:
        return self.cursor(binary=binary).execute(*arguments, **options)

    def commit(self, *_: object) -> NoReturn:
        self.guard.refuse_end()

    rollback = close = commit


class _LentSync(_Lent):
    @contextmanager
    def transaction(self, *arguments: Any, **options: Any) -> Iterator[object]:
        self.guard.check()
        block = self._lender.transaction(*arguments, **options)
        with block as inner, self.guard.inner_block():
            yield inner

    # The end of such a block would commit.
    __enter__ = __exit__ = _Lent.commit


class _LentAsync(_Lent):
    @asynccontextmanager
    async def transaction(
        self, *arguments: Any, **options: Any
    ) -> AsyncIterator[object]:
        self.guard.check()
        async with self._lender.transaction(*arguments, **options) as inner:
            with self.guard.inner_block():
                yield inner

    __aenter__ = __aexit__ = _Lent.commit


def translate(guard: Guard, cursor: Any, query: Any) -> Any:
    """Passes a query of any of psycopg's kinds through the guard."""
    text = _text(query, cursor)
    if not isinstance(query, str | bytes) and classify(text).text != text:
        # A rewritten statement needs its values.
        text = psycopg.sql.as_string(query, cursor)
    translated = guard.translate(text)
    return query if translated == text else translated


def _text(query: Any, cursor: Any) -> str:
    """Leaves out the values, which psycopg quotes."""
    if isinstance(query, str):
        return query
    if isinstance(query, bytes):
        return query.decode(errors="replace")
    if isinstance(query, psycopg.sql.Literal):
        return "x"
    if isinstance(query, Interpolation):
        return _text(query.value, cursor) if query.format_spec == "q" else "x"
    if isinstance(query, Template | psycopg.sql.Composed):
        return "".join(_text(part, cursor) for part in query)
    return str(query.as_string(cursor))
