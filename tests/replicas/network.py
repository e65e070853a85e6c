"""Hosts in network namespaces. The harness's own private namespace is the router between them, and drops their packets
on request. The harness runs on the router, so it reaches every host."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from harness import run

# The prefix of a command that runs in private namespaces. Its processes and interfaces end with it, or with its parent.
PRIVATE = ["setpriv", "--pdeathsig=KILL", "unshare", "--kill-child"]
PRIVATE += ["--net", "--mount", "--ipc", "--pid", "--mount-proc"]


@dataclass(frozen=True)
class Host:
    name: str
    address: str

    def command(self, *words: object) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.name}", *map(str, words)]


class Network:
    """Must be created under `PRIVATE`."""

    def __init__(self) -> None:
        self._subnets, self._rules = count(1), count(1)
        run(["mount", "-t", "tmpfs", "tmpfs", "/run"])
        # A reverse path filter would make every cut symmetric.
        for setting, value in {"ip_forward": 1, "conf/all/rp_filter": 0, "conf/default/rp_filter": 0}.items():
            Path("/proc/sys/net/ipv4", setting).write_text(str(value))
        ip(["link set lo up"])

    def add(self, name: str) -> Host:
        subnet = f"10.0.{next(self._subnets)}"
        link = f"link add name {name} up type veth peer name eth0 netns {name}"
        ip([f"netns add {name}", link, f"address add {subnet}.1/24 dev {name}"])
        inside = [f"address add {subnet}.2/24 dev eth0", "link set eth0 up", f"route add default via {subnet}.1"]
        ip(["link set lo up", *inside], "-netns", name)
        return Host(name, f"{subnet}.2")

    @contextmanager
    def cut(self, directions: Iterable[tuple[Host, Host]]) -> Iterator[None]:
        """Silently drops the packets from the first host of each pair to the second. Cuts may overlap."""
        rules = [f"priority {next(self._rules)} from {a.address} to {b.address} blackhole" for a, b in directions]
        ip(f"rule add {rule}" for rule in rules)
        yield
        ip(f"rule delete {rule}" for rule in rules)


def both_ways(host: Host, others: Iterable[Host]) -> list[tuple[Host, Host]]:
    return [pair for other in others for pair in ((host, other), (other, host))]


def ip(commands: Iterable[str], *options: str) -> None:
    run(["ip", *options, "-batch", "-"], text="\n".join(commands) + "\n")
