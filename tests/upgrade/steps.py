"""The changelog's steps from release 0.5.0, in its order, and the message that follows if one is skipped."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from deployment import SERVICES, Deployment, Node
from service import WORKER_LACKS_SQL, query


class Step(NamedTuple):
    name: str
    # It gets the deployment, the new binary and, in a step for each machine, that machine.
    take: Callable[..., None]
    # The text that pillion or a worker prints if only this step is skipped.
    message: str


def install_binary(_: Deployment, pillion: str, node: Node) -> None:
    node.program = pillion


def edit_file(_: Deployment, __: str, node: Node) -> None:
    node.file.write_text(re.sub(r"(?m)^(defaults|on\.error) = .*\n", "", node.file.read_text()))


def use_service_logins(deployment: Deployment, _: str, node: Node) -> None:
    if deployment.is_project:
        node.variables |= deployment.service_urls()


def add_replication_login(deployment: Deployment, _: str, node: Node) -> None:
    if deployment.is_project:
        node.variables["PILLION_POSTGRES_REPLICATION_URL"] = deployment.url("relay", "").removesuffix("/")


def name_protocol(deployment: Deployment, _: str, node: Node) -> None:
    if deployment.consumer:
        node.variables["PILLION_LISTENERS"] = f"PLAINTEXT://{node.address}"


def restart(deployment: Deployment, _: str, node: Node) -> None:
    node.stop()
    deployment.wait_for_writes()
    node.start()
    node.wait_until_ready_or_ended()


def repeat_single_login_setup(deployment: Deployment, _: str) -> None:
    if not deployment.is_project:
        deployment.run_own_setup(deployment.nodes[0])


def revoke_grants(deployment: Deployment, _: str) -> None:
    if deployment.is_project:
        for name in SERVICES:
            sql = f"DROP OWNED BY relay; GRANT CONNECT ON DATABASE {', '.join(SERVICES)} TO relay"
            query(deployment.url("postgres", name), sql)


def deploy_workers(deployment: Deployment, pillion: str) -> None:
    for receiver in deployment.receivers:
        receiver.deploy(pillion)


def track_commit_times(deployment: Deployment, _: str) -> None:
    deployment.restart_postgres_with_commit_times()


def report(node: Node) -> str:
    """The output of pillion's checks, or its log if it has ended."""
    if node.process.is_alive():
        return node.output("config check") + node.output("doctor")
    return Path(node.process.log).read_text(encoding="utf-8")


RESTART = Step("restart", restart, WORKER_LACKS_SQL)
SINGLE_LOGIN_SETUP = Step("setup", repeat_single_login_setup, "has the SQL of an earlier release")
ON_EACH_MACHINE = [
    Step("binary", install_binary, "PILLION_POSTGRES_REPLICATION_URL is unknown"),
    Step("file", edit_file, 'remove that release\'s line on.error = "dead-letter"'),
    Step("service-logins", use_service_logins, "Use the login of"),
    Step("replication-login", add_replication_login, "lacks the replication privilege. Set postgres.replication.url"),
    Step("listener", name_protocol, "Kafka clients have used this data directory without one"),
    RESTART,
]
AFTERWARDS = [
    SINGLE_LOGIN_SETUP,
    Step("grants", revoke_grants, "has objects or grants"),
    Step("workers", deploy_workers, "so it is older than the current version"),
    Step("commit-times", track_commit_times, "track_commit_timestamp is off"),
]
