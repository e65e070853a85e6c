# ruff: noqa: UP037 (Users also write annotations as strings.)
import enum
import json
import math
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Literal, TypedDict
from uuid import UUID

import pydantic
import pytest

from pillion_worker import Event
from pillion_worker._decoding import InvalidPayload, decode
from pillion_worker._encoding import to_json
from pillion_worker._handlers import declared_payload_type

if TYPE_CHECKING:
    from fractions import Fraction


class Size(enum.Enum):
    SMALL = "s"


class Customer(pydantic.BaseModel):
    number: int = pydantic.Field(alias="customerNumber")


class Note(TypedDict):
    text: str


@dataclass
class Line:
    product: UUID
    price: Decimal
    size: Size | None = None


@dataclass
class Order:
    id: int
    lines: list[Line]
    customer: Customer
    due: date
    placed_at: datetime
    state: Literal["new", "paid"] = "new"
    place: tuple[float, float] = (0.5, 1)
    notes: dict[int, Note] = field(default_factory=dict)
    replaces: "Order | None" = None


ORDER = Order(
    id=1970670598291982290,
    lines=[Line(UUID(int=7), Decimal("9.90"), Size.SMALL)],
    customer=Customer(customerNumber=3),
    due=date(2027, 3, 1),
    placed_at=datetime(2027, 3, 1, 12, 0, 0, 123456, UTC),
    notes={1: {"text": "gift"}},
)


def changed(**fields):
    return json.dumps(json.loads(to_json(ORDER)) | fields)


def test_a_dataclass_arrives_as_it_was_sent():
    order = replace(ORDER, replaces=ORDER)
    assert decode(to_json(order), Order) == order


def test_unknown_fields_are_ignored():
    assert decode(changed(coupon="SPRING"), Order) == ORDER


def test_numbers_keep_their_digits():
    price = "12345678901234567890.12"
    line = decode(f'{{"product": "{UUID(int=7)}", "price": {price}}}', Line)
    assert line.price == Decimal(price)
    assert decode(changed(id=str(ORDER.id)), Order).id == ORDER.id


def test_a_models_decimal_keeps_its_digits():
    class Charge(pydantic.BaseModel):
        total: Decimal
        rate: float

    total = "1234567890.123456789012"
    payload = f'{{"total": {total}, "rate": 0.1}}'
    expected = Charge(total=Decimal(total), rate=0.1)
    assert decode(payload, Charge) == expected
    assert decode(f"[{payload}]", list[Charge]) == [expected]


def test_a_union_takes_the_dataclass_that_knows_the_most_fields():
    @dataclass
    class Cancelled:
        id: int

    @dataclass
    class Refunded(Cancelled):
        refund: Decimal

    for sent in [Cancelled(1), Refunded(1, Decimal(5))]:
        assert decode(to_json(sent), Cancelled | Refunded) == sent


def test_generic_dataclasses_and_enums_arrive_as_they_were_sent():
    class Floor(enum.IntEnum):
        GROUND = 0

    @dataclass
    class Page[T]:
        items: list[T]
        by_floor: dict[Floor, T]
        size: Literal[Size.SMALL]

    page = Page([UUID(int=7)], {Floor.GROUND: UUID(int=8)}, Size.SMALL)
    assert decode(to_json(page), Page[UUID]) == page


@pytest.mark.parametrize(
    ("fields", "name"),
    [
        ({"id": "secret"}, "id"),
        ({"id": 1.5}, "id"),
        ({"id": True}, "id"),
        ({"id": None}, "id"),
        ({"lines": [{"product": str(UUID(int=7))}]}, "lines.0.price"),
        ({"lines": [{"product": "secret", "price": 1}]}, "lines.0.product"),
        ({"customer": {"customerNumber": "secret"}}, "customer.customerNumber"),
        ({"state": "secret"}, "state"),
        ({"place": [1]}, "place"),
        ({"notes": {"1": {}}}, "notes.1.text"),
        ({"replaces": {}}, "replaces.id"),
    ],
)
def test_an_error_names_the_field_but_not_its_value(fields, name):
    with pytest.raises(InvalidPayload, match=f"the field {name} of") as error:
        decode(changed(**fields), Order)
    assert "secret" not in str(error.value)
    assert error.value.__context__ is None


@pytest.mark.parametrize("declared", [Order, Customer])
@pytest.mark.parametrize("payload", [None, "[]", "not JSON"])
def test_a_payload_of_another_kind_is_refused(declared, payload):
    with pytest.raises(InvalidPayload, match=r"^the payload is invalid"):
        decode(payload, declared)


@pytest.mark.parametrize("value", [math.nan, [math.inf], object()])
def test_a_value_that_json_cannot_hold_is_refused(value):
    with pytest.raises((TypeError, ValueError)):
        to_json({"total": value})


type Placed = Event[Order]


def test_a_handlers_annotation_declares_its_payload():
    def plain(db: Fraction, event: Event[Order]): ...
    def quoted(db: "Fraction", event: "Event[Order]"): ...
    def aliased(db, event: Placed): ...
    def of_batch(db, events: list[Event[Order]]): ...
    def annotated(db, event: Annotated[Event[Order], "note"]): ...
    def with_state(state: list[Line], db, event: Event[Order]): ...

    for handler in [
        plain,
        quoted,
        aliased,
        of_batch,
        annotated,
        partial(with_state, []),
    ]:
        assert declared_payload_type(handler) is Order


def test_a_handler_need_not_declare_its_payload():
    def bare(db, event: Event): ...
    def unknown(db, event: "Fraction"): ...

    for handler in [bare, unknown, lambda db, event: None]:
        assert declared_payload_type(handler) is Any


def test_a_declared_type_that_does_not_exist_is_refused():
    def plain(db, event: Event[Fraction]): ...
    def quoted(db, event: "Event[Fraction]"): ...

    for handler in [plain, quoted]:
        with pytest.raises(TypeError, match="TYPE_CHECKING"):
            declared_payload_type(handler)
