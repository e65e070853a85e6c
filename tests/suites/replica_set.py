"""A replica set of three pillion brokers, with a PostgreSQL of its own as the arbiter."""

import json
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import Postgres, any_broker, wait_for

# A busy machine must not cause an election.
TIMEOUTS = {"cluster.session.timeout.ms": 20_000, "replica.lag.time.max.ms": 30_000}


def members_in_sync(program, url):
    command = [program, "cluster", "status", "--json", "--cluster", url]
    status = json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout or "{}")
    return sum(member["isInSync"] and not member["isSilent"] for member in status.get("members", []))


@contextmanager
def follower(program, folder, settings, port=None, **listener):
    """Like `any_broker`, but the broker is a follower. The leader and the other follower have the next two node ids."""
    with ExitStack() as stack:
        # PostgreSQL may run as another user, who cannot enter `folder`.
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pillion-test-")))
        scratch.chmod(0o755)
        postgres = Postgres(scratch)
        stack.callback(postgres.stop)
        shared = {**TIMEOUTS, **settings, "cluster.postgres": postgres.url, "cluster.listener": "127.0.0.1:0"}
        members = []
        for offset in (1, 2, 0):
            own = {**shared, "node.id": int(settings["node.id"]) + offset}
            home = folder / f"node-{own['node.id']}"
            members.append(
                stack.enter_context(any_broker(program, home, own, port=None if offset else port, **listener))
            )
            wait_for("a member to join", lambda: members_in_sync(program, postgres.url) == len(members))
        yield members[-1]
        for member in members:
            member.check()
