"""Lets one piece of logic serve synchronous and async drivers.

The logic is written as coroutines. With a synchronous driver they never suspend.
"""

import inspect
from collections.abc import Coroutine
from typing import Any, cast


async def resolved(value: Any) -> Any:
    """Returns the result of a driver's call, which is awaitable if it is async."""
    return await value if inspect.isawaitable(value) else value


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends.

    It needs no event loop, so a handler can start its own.
    """
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    raise TypeError("an async connection was used like a synchronous one")
