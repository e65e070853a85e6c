"""The scenarios for deploy/kubernetes."""

import re
import secrets

import volumes
from cluster import (
    DEPLOY,
    MEMORY,
    PILLION_IMAGE,
    POSTGRES_IMAGE,
    SHOP_IMAGE,
    VOLUME_SIZE,
    Container,
    eventually,
    expect,
    step,
)
from harness import run
from load import Application, Events, repeating

COMMANDS = {"health": "", "status": Events.topic, "doctor": "", "topic list": Events.topic}
CONNECTOR_COMMANDS = {"outbox audit": " 0 missing", "recover": ""}
BROKER_COMMANDS = {"backup now": ""}


def manifest(name):
    """A shipped manifest with the test's images and sizes, and without cert-manager or a trace collector."""
    documents = (DEPLOY / "kubernetes" / name).read_text().split("\n---\n")
    text = "\n---\n".join(document for document in documents if "apiVersion: cert-manager" not in document)
    replacements = {
        r"image: pillion:.*": f"image: {PILLION_IMAGE}",
        r"image: pillion-saga:.*": f"image: {SHOP_IMAGE}",
        r"( +)image: (order|payment):.*\n +env:": (
            rf"\1image: {SHOP_IMAGE}\n\1args: [\2]\n\1env:\n\1  - {{ name: HTTP_LISTEN, value: '0.0.0.0:8080' }}"
        ),
        r"storage: \w+": f"storage: {VOLUME_SIZE}",
        r"limits: { memory: 64Mi }": f"limits: {{ memory: {MEMORY} }}",
        r".*OTEL_EXPORTER_OTLP_ENDPOINT.*\n": "",
    }
    for pattern, replacement in replacements.items():
        text = re.sub(pattern, replacement, text)
    return text


def backup_variables(bucket):
    return {"PILLION_BACKUP_URL": bucket.url, "PILLION_BACKUP_RESTORE": "if-empty", **bucket.credentials}


def check_second_replica(namespace):
    """It must not block a rollout, and must stay idle although the first pod was away."""
    namespace.kubectl("scale", "statefulset/order", "--replicas=2")
    namespace.wait_until_ready("order-1")
    namespace.roll("statefulset/order")
    expect("Keep one replica", Container(namespace, "order-1", "pillion").trouble())
    namespace.kubectl("scale", "statefulset/order", "--replicas=1")
    namespace.kubectl("wait", "--for=delete", "pod/order-1", "--timeout=90s")


def check_failed_start(broker, application):
    """The service of a new pod must start beside a data directory that pillion refuses, and outlast pillion's exit."""
    namespace = broker.namespace
    with volumes.unreadable(broker):
        namespace.kubectl("delete", "pod", broker.pod)
        eventually("a failed start", lambda: expect("the start failed", broker.trouble()))
        application.wait_for_start()
        with application.serving():
            exit_code = ".status.initContainerStatuses[0].lastState.terminated.exitCode"
            eventually("pillion's exit", lambda: expect("1", namespace.get(f"pod/{broker.pod}", exit_code)))


def crash_sidecar(namespace):
    """An image without pillion makes the container fail at each start, while the rest of the pod keeps running."""
    namespace.kubectl("set", "image", "pod/order-0", f"pillion={POSTGRES_IMAGE}")
    state = ".status.initContainerStatuses[0].state"
    eventually("a crash loop", lambda: expect("CrashLoopBackOff", namespace.get("pod/order-0", state)))
    namespace.kubectl("set", "image", "pod/order-0", f"pillion={PILLION_IMAGE}")
    namespace.wait_until_ready("order-0")


def sidecar(namespace, postgres, bucket):
    namespace.create_secret("order-database", {"url": postgres.create("orders")})
    namespace.create_secret("order-kafka", {"password": secrets.token_hex(12)})
    namespace.create_secret("order-backup", backup_variables(bucket))
    namespace.apply(manifest("sidecar.yaml"))
    broker = Container(namespace, "order-0", "pillion")
    events = Events(postgres, "orders")
    application = Application(postgres.container)
    application.wait_for_start()

    def roll():
        namespace.roll("statefulset/order")
        application.wait_for_start()

    with repeating(events.write):
        step("commands without flags")
        events.wait_for_delivery(broker)
        broker.check_commands(COMMANDS | CONNECTOR_COMMANDS | BROKER_COMMANDS)
        step("a second replica")
        check_second_replica(namespace)
        step("a failed start")
        check_failed_start(broker, application)
        step("a rollout")
        roll()
        step("a crashing container")
        with application.serving():
            crash_sidecar(namespace)
            delivered = events.wait_for_delivery(broker)
        step("a volume full of records")
        with volumes.full_of_records(broker, [broker]):
            application.place_order()
            roll()
            with application.serving():
                eventually("a consumer", lambda: events.check(events.read(broker), delivered))
        step("a deleted volume")
        events.wait_for_delivery(broker)
        with volumes.waiting_for_restore(broker, bucket):
            application.wait_for_start()
        with application.serving():
            events.wait_for_delivery(broker)
        step("a volume without a free byte")
        with volumes.without_a_free_byte(broker):
            application.place_order()
            roll()
    step(f"{events.wait_for_delivery(broker)} events arrived once and in order")
    broker.check_commands(CONNECTOR_COMMANDS)


def certificate(folder):
    """The contents of the Secret that cert-manager would create."""

    def create(name, *options):
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", folder / f"{name}.key"]
        run(["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", folder / f"{name}.crt", *options])

    create("ca")
    extensions = ["-addext", "subjectAltName=DNS:pillion-broker", "-addext", "basicConstraints=CA:FALSE"]
    create("tls", "-CA", folder / "ca.crt", "-CAkey", folder / "ca.key", *extensions)
    return {name: (folder / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")}


def shared_broker(namespace, postgres, bucket):
    users = ["admin", "order", "order-connector", "payment", "payment-connector"]
    namespace.create_secret("pillion-passwords", {user: secrets.token_hex(12) for user in users})
    namespace.create_secret("pillion-broker-tls", certificate(namespace.folder))
    namespace.create_secret("pillion-broker-backup", backup_variables(bucket))
    for service in ("order", "payment"):
        namespace.create_secret(f"{service}-database", {"url": postgres.create(f"{service}s")})
    namespace.apply(manifest("shared-broker.yaml"))
    namespace.kubectl("expose", "deployment/order", "--port=8080")
    namespace.kubectl("wait", "--for=condition=Complete", "job/pillion-acls", "--timeout=240s")
    for service in ("order", "payment"):
        namespace.wait_for_rollout(f"deployment/{service}")
    # Its commands connect through the Service.
    broker = Container(namespace, "pillion-broker-0", "broker")
    events = Events(postgres, "orders")
    application = Application(postgres.container)
    application.wait_for_start()

    def connectors(service):
        pods = namespace.get(f"pods --selector=app={service}", ".items[*].metadata.name").split()
        return [Container(namespace, pod, "connector") for pod in pods]

    def roll_application():
        old = [f"pod/{connector.pod}" for connector in connectors("order")]
        namespace.roll("deployment/order")
        namespace.kubectl("wait", "--for=delete", *old, "--timeout=90s")
        application.place_order()

    with repeating(events.write):
        step("commands without flags")
        events.wait_for_delivery(broker)
        broker.check_commands(COMMANDS | BROKER_COMMANDS)
        connectors("order")[0].check_commands(COMMANDS | CONNECTOR_COMMANDS)
        connectors("payment")[0].check_commands(dict.fromkeys(COMMANDS | CONNECTOR_COMMANDS, ""))
        step("a rollout")
        roll_application()
        with application.serving():
            namespace.roll("statefulset/pillion-broker")
            delivered = events.wait_for_delivery(broker)
            step("a volume full of records")
            with volumes.full_of_records(broker, [broker]):
                namespace.roll("statefulset/pillion-broker")
                eventually("a consumer", lambda: events.check(events.read(broker), delivered))
            events.wait_for_delivery(broker)
        step("a deleted volume")
        with volumes.waiting_for_restore(broker, bucket):
            roll_application()
        with application.serving():
            connectors("order")[0].check_commands({"recover --yes": ""})
    step(f"{events.wait_for_delivery(broker)} events arrived once and in order")
    connectors("order")[0].check_commands(CONNECTOR_COMMANDS)
    step("commands that log in to the console")
    broker.check_commands({"status": "last backup"})
