"""The service's handlers, and the payload types that they declare."""

import annotationlib

# isort: split
import inspect
import typing
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from ._decoding import decode
from ._encoding import to_text
from ._event import Event, parse_untyped


@dataclass(frozen=True)
class Batch:
    """Lets a handler take a list of up to `size` events of its type at once.

    They share one transaction, and each key's events are in order.
    """

    handler: Callable[..., object]
    size: int = 100

    def __post_init__(self) -> None:
        if not 1 <= self.size <= 10_000:
            raise ValueError("the size of a batch must be between 1 and 10000")


type Handler = Callable[[Any, Event], object]
type Handlers = Mapping[Any, Handler | Batch] | Handler


class Route:
    """One handler, and the form in which it gets its events."""

    def __init__(self, handler: Callable[..., object] | Batch) -> None:
        self.is_batch = isinstance(handler, Batch)
        self.size = handler.size if isinstance(handler, Batch) else 1
        self.function = handler.handler if isinstance(handler, Batch) else handler
        if not callable(self.function):
            raise TypeError(f"a handler must be a function, but got {self.function!r}")
        self._payload_type = declared_payload_type(self.function)

    def argument(self, events: list[Event]) -> Event | list[Event]:
        """Parses the payloads. It raises if one does not fit the declared type."""
        for event in events:
            if self._payload_type is Any:
                event["data"] = parse_untyped(event)
            else:
                event["data"] = decode(event["payload"], self._payload_type)
        return events if self.is_batch else events[0]


class Routes:
    """The handler of each event type."""

    def __init__(self, handlers: Mapping[Any, Any] | Callable[..., object]) -> None:
        self._by_type: dict[str | None, Route]
        self.types: list[str | None] | None = None
        """It is None if one function handles every type."""
        if isinstance(handlers, Mapping):
            self._by_type = {
                to_text(name): Route(handler)
                for name, handler in handlers.items()
                if handler is not None
            }
            self.types = list(self._by_type)
        else:
            self._by_type = {None: Route(handlers)}
        routes = self._by_type.values()
        self.sizes = [route.size for route in routes] if self.types else []
        self.is_async = any(inspect.iscoroutinefunction(it.function) for it in routes)

    def __getitem__(self, event_type: str) -> Route:
        return self._by_type[None if self.types is None else event_type]


def declared_payload_type(function: Callable[..., object]) -> Any:
    """Returns `Order` for a parameter of the type `Event[Order]` or a list of those.

    Each annotation is evaluated alone, because another parameter's type may be imported
    only for the type checker.
    """
    lenient = annotationlib.Format.FORWARDREF
    signature = inspect.signature(function, annotation_format=lenient)
    owner = inspect.unwrap(getattr(function, "func", function))
    names = getattr(owner, "__globals__", None)
    for parameter in signature.parameters.values():
        annotation = parameter.annotation
        if isinstance(annotation, str):
            reference = annotationlib.ForwardRef(annotation)
            annotation = reference.evaluate(globals=names, format=lenient)
        declared = _payload_type(annotation)
        if isinstance(declared, annotationlib.ForwardRef):
            raise TypeError(
                f"the type of {parameter.name!r} in {function!r} is not defined at run "
                "time. Import it outside `if TYPE_CHECKING`, at the top of the module"
            )
        if declared is not Any:
            return declared
    return Any


def _payload_type(annotation: Any) -> Any:
    if isinstance(annotation, annotationlib.ForwardRef):
        return annotation if "Event[" in annotation.__forward_arg__ else Any
    if isinstance(annotation, typing.TypeAliasType):
        return _payload_type(annotation.__value__)
    arguments = typing.get_args(annotation)
    if typing.get_origin(annotation) is typing.Annotated:
        return _payload_type(arguments[0])
    if typing.get_origin(annotation) is Event:
        return arguments[0]
    return _payload_type(arguments[0]) if len(arguments) == 1 else Any
