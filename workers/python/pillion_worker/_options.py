"""A worker's validated options."""

from collections.abc import Collection

from ._encoding import to_text
from ._handlers import Routes
from ._sql import default_schema, quoted_schema
from ._telemetry import Telemetry
from ._trace_context import HAS_OPENTELEMETRY


class Options:
    def __init__(
        self,
        routes: Routes,
        *,
        is_async: bool,
        schema: str | None,
        concurrency: int,
        time_limit: float,
        stop_timeout: float,
        given_up: Collection[str],
    ) -> None:
        if concurrency < 1 or not time_limit > 0 or not stop_timeout >= 0:
            raise ValueError(
                "concurrency and time_limit must be positive, and stop_timeout must "
                "not be negative"
            )
        self.given_up = [to_text(name) for name in given_up]
        handled = self.given_up if routes.types is None else routes.types
        if isinstance(given_up, str) or set(self.given_up) & set(handled):
            raise ValueError(
                "given_up must be a list of event types that have no handler"
            )
        self.schema = schema or default_schema()
        quoted_schema(self.schema)
        self.routes = routes
        self.is_async = is_async
        self.concurrency = concurrency
        self.time_limit = time_limit
        self.stop_timeout = stop_timeout
        self.telemetry = Telemetry() if HAS_OPENTELEMETRY else None
