"""A group's member keeps running while the broker loses its volume and restores itself, and skips no record."""

import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "peers"))

import harness
from member import Member
from waiting import wait_for

TOPIC = "events"


def check_restore(program):
    pillion, port = os.environ["PILLION"], harness.free_ports(1)[0]
    bootstrap = f"127.0.0.1:{port}"

    def read(name, count):
        wanted = {f"{name}-{number}" for number in range(count)}
        wait_for(f"the records {name}", lambda: len(wanted - {each.id for each in member.records}), member.check)
        wait_for("their commits", lambda: member.uncommitted, member.check)

    with tempfile.TemporaryDirectory() as folder:
        settings = {"backup.url": f"{folder}/backups", "backup.restore": "if-empty", "ui.listen": "none"}
        with harness.pillion_broker(pillion, folder, settings, port=port) as broker:
            program.create(bootstrap, TOPIC, 2)
            member = Member(program, bootstrap, TOPIC, "readers")
            try:
                program.produce(bootstrap, TOPIC, "kept", 0, 20)
                read("kept", 20)
                # A frozen member finds other records at its old position. Otherwise that is beyond the log's end.
                for name in ("running", "frozen"):
                    harness.run([pillion, "backup", "now", "--data-dir", f"{folder}/data"])
                    program.produce(bootstrap, TOPIC, f"lost-{name}", 0, 40)
                    read(f"lost-{name}", 40)
                    broker.kill()
                    if name == "frozen":
                        os.killpg(member.process.pid, signal.SIGSTOP)
                    shutil.rmtree(f"{folder}/data")
                    # After a whole minute, the member would rejoin merely because its session has expired.
                    heartbeat = Path(folder, "backups/heartbeat")
                    heartbeat.write_text(heartbeat.read_text().replace('"timeoutMs":60000', '"timeoutMs":1'))
                    broker.start()
                    program.produce(bootstrap, TOPIC, name, 0, 120)
                    os.killpg(member.process.pid, signal.SIGCONT)
                    read(name, 120)
            finally:
                member.stop()
