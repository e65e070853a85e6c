"""Usage: place_orders.py URL

Waits for the order service, and places an order that is confirmed, one that is declined and one that times out.
"""

import socket
import sys
import time
from collections.abc import Callable
from urllib.parse import urlsplit
from urllib.request import urlopen

WAIT_SECONDS = 300


def wait_for(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"Waited {WAIT_SECONDS} seconds for {description}. Check the services' logs.")
        time.sleep(1)


def is_listening(url: str) -> bool:
    address = urlsplit(url)
    try:
        socket.create_connection((address.hostname, address.port or 80), timeout=5).close()
    except OSError:
        return False
    return True


def request(url: str, form: bytes | None = None) -> str:
    with urlopen(url, form, timeout=60) as response:
        return str(response.read(), "utf-8")


def place(url: str, customer: str, timeout_seconds: int) -> None:
    order = request(f"{url}/orders", f"customer={customer}&timeoutSeconds={timeout_seconds}".encode())
    status_url = f"{url}/orders/{order}"
    wait_for(f"the order of {customer}", lambda: request(status_url) != "pending")
    print(f"The order {order} of {customer} has ended: {request(status_url)}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    service = sys.argv[1]
    wait_for("the order service", lambda: is_listening(service))
    place(service, "alice", timeout_seconds=60)
    place(service, "bob", timeout_seconds=60)
    place(service, "carol", timeout_seconds=1)
