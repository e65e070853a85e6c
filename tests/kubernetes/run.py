"""Runs the manifests and the Helm chart on the cluster of KUBECONFIG: run.py [SCENARIO…].

It needs kubectl, helm, openssl, and a test cluster with Kubernetes 1.30 whose default StorageClass enforces sizes.
kind.sh creates one. The cluster must have or pull the images in IMAGE, SHOP_IMAGE, POSTGRES_IMAGE and RCLONE_IMAGE, whose
defaults are in cluster.py. MEMORY raises pillion's limit of 64Mi for an unoptimized build.

Each scenario deletes its namespace.
"""

import os
import shutil
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parent.parent / "peers"))

import chart
import manifests
from cluster import temporary_namespace
from harness import scratch_folder
from servers import Bucket, Postgres

SCENARIOS = {
    "sidecar": manifests.sidecar,
    "shared-broker": manifests.shared_broker,
    "chart": chart.single_node,
    "replica-set": chart.replica_set,
}


def main(names):
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"The scenarios are: {' '.join(SCENARIOS)}")
    # The default context may be a production cluster.
    if not os.environ.get("KUBECONFIG"):
        sys.exit("Set KUBECONFIG to a test cluster, or run: tests/kubernetes/kind.sh make test-kubernetes")
    for program in ("kubectl", "helm", "openssl"):
        if not shutil.which(program):
            sys.exit(f"{program} is not on PATH.")
    with scratch_folder() as folder:
        for name in names:
            print(name, flush=True)
            with temporary_namespace(folder / name) as namespace:
                SCENARIOS[name](namespace, Postgres(namespace), Bucket(namespace))
    print(f"passed: {' '.join(names)}")


if __name__ == "__main__":
    main(sys.argv[1:] or list(SCENARIOS))
