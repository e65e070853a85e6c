"""Updates the Helm chart under Kubernetes' own StatefulSet controller: updates.py [EARLIER_CHART].

Needs etcd, kube-apiserver, kube-controller-manager, kubectl, helm and openssl. They listen on loopback. There is no
kubelet, so no pod runs, and this script sets each pod's readiness.
"""

import json
import os
import sys
import time
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parent.parent / "peers"))

from harness import Failed, Program, free_ports, run, scratch_folder, wait_for

CHART = str(Path(__file__).resolve().parents[2] / "deploy/helm/pillion")


def start_control_plane(folder: Path, programs: ExitStack) -> None:
    def start(name: str, *options: str) -> None:
        programs.callback(Program(name, [name, *options], folder / f"{name}.log").kill)

    etcd, peer, api = (f"127.0.0.1:{port}" for port in free_ports(3))
    key, config = folder / "accounts.key", folder / "kubeconfig"
    run(["openssl", "genrsa", "-out", key])
    (folder / "tokens").write_text("test,admin,1,system:masters\n")
    urls = [f"--{name}-client-urls=http://{etcd}" for name in ("listen", "advertise")]
    start("etcd", f"--data-dir={folder}/etcd", f"--listen-peer-urls=http://{peer}", *urls)
    options = [f"--etcd-servers=http://{etcd}", f"--cert-dir={folder}", f"--token-auth-file={folder}/tokens"]
    options += ["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={api.split(':')[1]}"]
    options += [f"--service-account-{name}-file={key}" for name in ("key", "signing-key")]
    options += ["--service-account-issuer=test", "--endpoint-reconciler-type=none", "--authorization-mode=RBAC"]
    start("kube-apiserver", *options)
    cluster = {"server": f"https://{api}", "certificate-authority": f"{folder}/apiserver.crt"}
    parts = {"cluster": cluster, "user": {"token": "test"}, "context": {"cluster": "test", "user": "test"}}
    named = {f"{kind}s": [{"name": "test", kind: part}] for kind, part in parts.items()}
    config.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "test", **named}))
    config.chmod(0o600)
    os.environ |= {"KUBECONFIG": str(config), "KUBECACHEDIR": f"{folder}/cache"}
    wait_for("the API server", lambda: not error_of("kubectl", "get", "--raw=/readyz"), pause=1)
    options = [f"--kubeconfig={config}", "--secure-port=0", "--leader-elect=false", "--use-service-account-credentials"]
    start("kube-controller-manager", *options, "--controllers=statefulset,serviceaccount")


def error_of(*command: str) -> str:
    try:
        run(command)
    except Failed as failure:
        return str(failure)
    return ""


def upgrade(values: str) -> str:
    return error_of("helm", "upgrade", "pillion", CHART, "--reuse-values", f"--set={values}")


def expect(tags: str, error: str = "") -> None:
    """Waits until pods 0 to 2 have these one-letter image tags, and checks that the controller leaves them so."""

    def current() -> str:
        pods = json.loads(run(["kubectl", "get", "pods", "--output=json"]))["items"]
        return "".join(pod["spec"]["containers"][0]["image"][-1] for pod in pods)

    if error:
        raise Failed(error)
    wait_for(f"the pods to be {tags}", lambda: current() == tags, 60)
    time.sleep(1.5)
    if (found := current()) != tags:
        raise Failed(f"the pods went on from {tags} to {found}")


def set_ready(*ordinals: int, ready: bool = True) -> None:
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
    for ordinal in ordinals:
        patch = json.dumps({"status": status})
        run(["kubectl", "patch", "pod", f"pillion-{ordinal}", "--subresource=status", "--patch", patch])


def finish_update(old: str, new: str) -> None:
    """Pod 2 has been replaced. Each other pod must wait for the readiness of the previous one."""
    for ordinal in (2, 1):
        set_ready(ordinal)
        expect(old * (ordinal - 1) + new * (4 - ordinal))
    set_ready(0)


def expect_policy(exists: bool, error: str = "") -> None:
    found = not error_of("kubectl", "get", "networkpolicy", "pillion")
    if error or found != exists:
        raise Failed(error or f"the release has {'a' if found else 'no'} NetworkPolicy")


def check(earlier_chart: str) -> None:
    print("All pods start together.")
    run(["helm", "install", "pillion", earlier_chart, "--set=replicas=3,cluster.secret=arbiter,image.tag=a"])
    expect("aaa")
    set_ready(0, 1, 2)
    had_policy = earlier_chart == CHART or not error_of("kubectl", "get", "networkpolicy", "pillion")
    expect_policy(had_policy)

    print("An update stops at a broken pod, and the next upgrade replaces that pod.")
    expect("aab", upgrade("image.tag=b,generateSecurity=true"))
    expect_policy(had_policy)
    expect("aac", upgrade("image.tag=c"))
    finish_update("a", "c")

    print("An upgrade is refused while a member is down, and can replace that member alone.")
    set_ready(0, ready=False)
    if "pillion-0 is not ready" not in upgrade("image.tag=d"):
        raise Failed("the upgrade was not refused")
    expect("ccc", upgrade("image.tag=d,updateStrategy=OnDelete"))
    run(["kubectl", "delete", "pod", "pillion-0"])
    expect("dcc")
    set_ready(0)
    expect("dcd", upgrade("updateStrategy=RollingUpdate,admissionPolicy=true"))
    set_ready(2)
    expect("ddd")
    set_ready(1)

    print("The admission policy holds an update when a member fails during it.")
    expect("dde", upgrade("image.tag=e"))
    set_ready(0, ready=False)
    set_ready(2)
    expect("dde")
    set_ready(0)
    expect("dee")

    print("It does not prevent the replacement of a broken pod.")
    expect("dee", upgrade("image.tag=f,updateStrategy=OnDelete"))
    run(["kubectl", "delete", "pod", "pillion-1"])
    expect("dfe")
    set_ready(1)
    expect("dff", upgrade("updateStrategy=RollingUpdate"))
    expect("dfg", upgrade("image.tag=g"))

    print("An upgrade neither adds nor removes the NetworkPolicy unless it is asked to.")
    values = "--set=replicas=3,cluster.secret=arbiter,updateStrategy=OnDelete"
    for enabled in (False, True):
        expect_policy(enabled, upgrade(f"updateStrategy=OnDelete,networkPolicy.enabled={enabled}"))
        expect_policy(enabled, error_of("helm", "upgrade", "pillion", CHART, "--reset-values", values))


if __name__ == "__main__":
    with scratch_folder() as scratch, ExitStack() as stack:
        start_control_plane(scratch, stack)
        check(sys.argv[1] if len(sys.argv) > 1 else CHART)
