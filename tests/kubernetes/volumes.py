"""The accidents of a broker's volume: it fills up, is damaged, or is deleted."""

from contextlib import contextmanager

from cluster import POSTGRES_IMAGE, error_of, eventually, expect
from harness import Failed

# Some clouds have no volume smaller than 1 GiB.
LARGEST_VOLUME_MIB = 1100
FULL = "produce requests are rejected"


def claim_of(broker):
    return broker.namespace.get(f"pod/{broker.pod}", ".spec.volumes[*].persistentVolumeClaim.claimName")


@contextmanager
def mounted(broker):
    """A container with a shell, and the broker's volume at /data. It fails unless that volume is safe to fill."""
    namespace = broker.namespace
    volume = {"persistentVolumeClaim": {"claimName": claim_of(broker)}}
    node = namespace.get(f"pod/{broker.pod}", ".spec.nodeName")
    shell = namespace.start_pod("volume", POSTGRES_IMAGE, ["sleep", "3600"], volume=volume, node=node)
    size = int(shell.run("df", "-Pm", "/data").splitlines()[1].split()[1])
    if size > LARGEST_VOLUME_MIB:
        raise Failed(
            f"the volume's file system has {size} MiB and may be the node's disk, so the test does not fill it. "
            "Use a default StorageClass that enforces sizes, as tests/kubernetes/kind.sh does."
        )
    yield shell
    namespace.kubectl("delete", "pod/volume")


def expect_full(broker):
    eventually("a full volume", lambda: expect(FULL, broker.trouble()), 90)


@contextmanager
def full_of_records(broker, clients):
    """Produces until the broker refuses. Afterwards, `clients` shorten the retention, which must free the space."""
    with mounted(broker) as shell:
        broker.pillion("topic create ballast --config file.delete.delay.ms=0")
        ten_mib = ("x" * 128 * 1024 + "\n") * 80
        for _ in range(LARGEST_VOLUME_MIB // 10):
            # A producer that waits for acknowledgements would retry the last records for minutes.
            if error_of(lambda: broker.pillion("produce ballast --acks 0", ten_mib)) or FULL in broker.trouble():
                break
        # A restart frees a few blocks, which must not lift the volume above the broker's floor again.
        shell.run("dd", "if=/dev/zero", "of=/data/margin", "bs=1M", "count=5")
    expect_full(broker)
    yield
    expect_full(broker)
    for client in clients:
        client.pillion("topic alter ballast --set retention.ms=3600000")
    broker.pillion("topic alter ballast --set retention.ms=1")
    eventually("free space", lambda: broker.pillion("health --part broker"), 360)


@contextmanager
def without_a_free_byte(broker):
    """Fills the volume with another program's file."""
    with mounted(broker) as shell:
        fill = ["dd", "if=/dev/zero", "of=/data/ballast", "bs=4096", f"count={LARGEST_VOLUME_MIB * 256}"]
        expect("No space left", error_of(lambda: shell.run(*fill)))
        expect_full(broker)
        yield
        shell.run("rm", "/data/ballast")


@contextmanager
def unreadable(broker):
    """Damages a file that only a start reads."""
    with mounted(broker) as shell:
        shell.run("sh", "-c", "cp /data/meta.properties /data/meta.saved && echo damaged > /data/meta.properties")
        yield
        shell.run("mv", "/data/meta.saved", "/data/meta.properties")


def delete(broker):
    """Deletes the volume and the pod, and waits until the StatefulSet has created a new claim."""
    namespace = broker.namespace
    claim = f"pvc/{claim_of(broker)}"
    old = namespace.get(claim, ".metadata.uid")
    namespace.kubectl("delete", claim, "--wait=false")
    namespace.kubectl("delete", "pod", broker.pod)

    def check_replaced():
        if namespace.get(claim, ".metadata.uid") == old:
            raise Failed(f"{claim} is still the old one")

    eventually("a new claim", check_replaced)


@contextmanager
def waiting_for_restore(broker, bucket):
    """Deletes the volume while the bucket is down, so the broker takes no last backup, and its restore must wait."""
    broker.pillion("topic create only-in-the-backup")
    broker.pillion("backup now")
    with bucket.down():
        delete(broker)
        eventually("a waiting restore", lambda: expect("was empty", broker.trouble()))
        yield
    eventually("the restore", lambda: expect("only-in-the-backup", broker.pillion("topic list")), 240)
