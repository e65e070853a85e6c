"""The scenarios for the Helm chart, with the file of `pillion init`."""

import base64
import re

import volumes
from cluster import DEPLOY, MEMORY, PILLION_IMAGE, VOLUME_SIZE, Container, error_of, eventually, expect, step
from load import Events, repeating
from manifests import BROKER_COMMANDS, COMMANDS, CONNECTOR_COMMANDS

CHART = DEPLOY / "helm/pillion"


class RemoteClient:
    """Runs commands in another pod, which connect through the chart's Service."""

    def __init__(self, container):
        self.container = container

    def pillion(self, command):
        return self.container.pillion(f"{command} --bootstrap pillion:9092 --command-config /data/client.properties")


def install(namespace, postgres, bucket, *options):
    """Follows the manual from `pillion init` to `helm install`. Returns a client."""
    # The image has nothing but pillion, so an unused broker keeps it running, and a second container reads its file.
    idle = ["pillion", "broker", "--data-dir=/data/unused", "--listen=127.0.0.1:0"]
    client = namespace.start_pod("client", PILLION_IMAGE, idle, with_shell=True)
    client.pillion("init orders payments --config /data/pillion.toml")
    text = Container(namespace, "client", "shell").run("cat", "/data/pillion.toml")
    file = namespace.folder / "pillion.toml"
    file.write_text(text.replace("\n# backup", "\nbackup"))

    urls = {f"{name.upper()}_DATABASE_URL": postgres.create(name) for name in ("orders", "payments", "cluster")}
    with_urls = re.sub(r"\$\{env:(\w+_DATABASE_URL)\}", lambda match: urls[match[1]], text)
    client.pillion("setup --apply --config /dev/stdin", with_urls)
    namespace.create_secret("shop", {**urls, "BACKUP_URL": bucket.url, **bucket.credentials})

    repository, tag = PILLION_IMAGE.rsplit(":", 1)
    image = f"--set-string=image.repository={repository},image.tag={tag}"
    sizes = f"--set=storage.size={VOLUME_SIZE},resources.limits.memory={MEMORY},antiAffinity=preferred"
    project = [f"--set-file=config={file}", "--set=envSecret=shop"]
    namespace.helm("install", "pillion", CHART, "--wait", "--timeout=4m", *project, image, sizes, *options)
    write_login(namespace, Container(namespace, "client", "shell"))
    return RemoteClient(client)


def write_login(namespace, shell):
    """Gives the client pod the login and the CA certificate that the chart has generated."""
    password, authority = (
        base64.b64decode(namespace.get("secret/pillion-security", f".data.{key}")).decode()
        for key in ("password", r"ca\.crt")
    )
    settings = "security.protocol=SASL_SSL\nssl.ca.location=/data/ca.crt\n"
    settings += f"sasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password={password}\n"
    shell.run("tee", "/data/ca.crt", text=authority)
    shell.run("tee", "/data/client.properties", text=settings)


def upgrade(namespace, values):
    namespace.helm("upgrade", "pillion", CHART, "--reuse-values", "--wait", "--timeout=4m", f"--set={values}")
    namespace.wait_for_rollout("statefulset/pillion")


def check_delivery(postgres, events, client):
    count = events.wait_for_delivery(client)
    # No handler takes them, so they stay in the subscription's table.
    sql = "SELECT payload FROM pillion.received_events ORDER BY seq"
    eventually("the subscription", lambda: events.check(postgres.query("payments", sql).split(), count))
    step(f"{count} events arrived once and in order")


def check_resize(namespace):
    """Follows the chart's instructions, except that the claim keeps its size, because few test clusters can grow one."""
    upgrade(namespace, "storage.size=0.125Gi,networkPolicy.enabled=false")
    expect("cannot shrink", error_of(lambda: upgrade(namespace, "storage.size=64Mi")))
    expect("--cascade=orphan", error_of(lambda: upgrade(namespace, "storage.size=256Mi")))
    pod = namespace.get("pod/pillion-0", ".metadata.uid")
    namespace.kubectl("delete", "statefulset/pillion", "--cascade=orphan")
    upgrade(namespace, "storage.size=256Mi,networkPolicy.enabled=null")
    expect(pod, namespace.get("pod/pillion-0", ".metadata.uid"))
    expect("false", namespace.get("statefulset/pillion", ".metadata.annotations.pillion/network-policy"))


def single_node(namespace, postgres, bucket):
    client = install(namespace, postgres, bucket)
    broker = Container(namespace, "pillion-0", "pillion")
    events = Events(postgres, "orders", "pillion.outbox")
    with repeating(events.write):
        step("commands without flags")
        events.wait_for_delivery(client)
        broker.check_commands(COMMANDS | CONNECTOR_COMMANDS | BROKER_COMMANDS)
        step("a rollout")
        upgrade(namespace, r"settings.log\.retention\.hours=100")
        delivered = events.wait_for_delivery(client)
        step("a volume full of records")
        with volumes.full_of_records(broker, [client, broker]):
            # `rollout restart` would change the template, and the pod would restart again in check_resize.
            namespace.kubectl("delete", "pod", broker.pod)
            namespace.wait_until_ready(broker.pod)
            eventually("a consumer", lambda: events.check(events.read(client), delivered))
        step("a deleted volume")
        events.wait_for_delivery(client)
        with volumes.waiting_for_restore(broker, bucket):
            expect("false", namespace.get("pod/pillion-0", ".status.containerStatuses[0].ready"))
        step("a larger storage.size")
        check_resize(namespace)
    check_delivery(postgres, events, client)


def replica_set(namespace, postgres, bucket):
    values = "--set=replicas=3,cluster.secret=shop,cluster.key=CLUSTER_DATABASE_URL"
    client = install(namespace, postgres, bucket, values)
    members = [Container(namespace, f"pillion-{ordinal}", "pillion") for ordinal in range(3)]
    events = Events(postgres, "orders", "pillion.outbox")

    def leader():
        return members[int(re.search(r"Leader\D+(\d)", members[0].pillion("cluster status"))[1])]

    with repeating(events.write):
        step("commands without flags")
        events.wait_for_delivery(client)
        for member in members:
            member.check_commands(COMMANDS | CONNECTOR_COMMANDS | {"cluster status": "Leader"})
        leader().check_commands(BROKER_COMMANDS)
        step("a rollout")
        upgrade(namespace, r"settings.log\.retention\.hours=100")
        events.wait_for_delivery(client)
        step("a deleted volume")
        volumes.delete(leader())
        for member in members:
            namespace.wait_until_ready(member.pod)
        delivered = events.wait_for_delivery(client)
        step("volumes full of records")
        with volumes.full_of_records(leader(), [client, *members]):
            eventually("a consumer", lambda: events.check(events.read(client), delivered))
    check_delivery(postgres, events, client)
