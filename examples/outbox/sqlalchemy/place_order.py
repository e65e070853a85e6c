"""Places an order in the database DATABASE_URL, and prints its event's id."""

import os

from models import Order, Outbox
from opentelemetry.sdk.trace import TracerProvider
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

engine = create_engine(os.environ["DATABASE_URL"])
with TracerProvider().get_tracer("example").start_as_current_span("place order"), Session(engine) as session:
    with session.begin():
        session.add(Order(id=42))
        session.flush()  # writes the state before the event
        event = Outbox(aggregatetype="order", aggregateid="42", type="OrderPlaced", payload={"order": 42})
        session.add(event)
    print(event.id)
