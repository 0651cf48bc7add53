#!/usr/bin/env python3
"""Kubernetes clusters with a real kubelet, for `helm.py`, for `kubelet.py`, and for trials by hand:

    tests/system/helm_cluster.py target/release/tradewind [COMMAND…]

This runs COMMAND, or a shell, beside a cluster that ends with it. The cluster has the images
local.test/tradewind:new and local.test/busybox:1. All traffic stays in network namespaces of the test.

Needs root, helm, kubectl, the servers and the kubelet of Kubernetes, etcd, containerd, runc, the CNI plugins
(in /usr/lib/cni or CNI_PATH), iptables, dnsmasq, a static busybox, openssl and iproute2.
"""

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile

from harness.checks import require
from harness.waiting import timed_wait
from machine import images

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
CHART = REPOSITORY / "packaging/helm/tradewind"
IMAGE = "image.repository=local.test/tradewind,image.tag=new,image.pullPolicy=Never"
# The address at which pods reach the test's own servers.
HOST = "10.77.0.254"
UNSHARE = ["unshare", "--net", "--uts", "--ipc", "--pid", "--fork", "--mount-proc", "--kill-child"]
GATEWAY_KINDS = [
    ("GatewayClass", "gatewayclasses", "Cluster", "v1"),
    ("Gateway", "gateways", "Namespaced", "v1"),
    ("HTTPRoute", "httproutes", "Namespaced", "v1"),
    ("ReferenceGrant", "referencegrants", "Namespaced", "v1beta1"),
]


def attempt(*command, stdin=None):
    command = [str(part) for part in command]
    return subprocess.run(command, check=False, input=stdin, text=True, capture_output=True)


def run(*command, stdin=None):
    done = attempt(*command, stdin=stdin)
    require(done.returncode == 0, f"{command}: {done.stdout}{done.stderr}")
    return done.stdout


def make(version, kind, name, **fields):
    """An object; `name` may begin with a namespace."""
    namespace, _, name = name.rpartition("/")
    metadata = {"name": name, **fields.pop("metadata", {})}
    if namespace:
        metadata["namespace"] = namespace
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def apply(*objects):
    items = {"apiVersion": "v1", "kind": "List", "items": objects}
    run("kubectl", "apply", "--server-side", "--force-conflicts", "-f", "-", stdin=json.dumps(items))


def get(kind, name):
    namespace, name = name.split("/")
    return json.loads(run("kubectl", "get", kind, name, "-n", namespace, "-o", "json"))


def certificate(file, names, days=30):
    """Writes a self-signed certificate to FILE.crt and FILE.key."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test"
    run(
        *request.split(),
        *["-keyout", f"{file}.key", "-out", f"{file}.crt", "-days", days],
        *["-addext", "subjectAltName=" + ",".join(names), "-addext", "basicConstraints=CA:FALSE"],
    )


def custom_resource(kind, plural, scope, version):
    """A kind of the Gateway API as far as it matters here: any content, with a status."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = {"name": version, "served": True, "storage": True, "schema": schema}
    spec = {
        "group": "gateway.networking.k8s.io",
        "names": {"kind": kind, "plural": plural},
        "scope": scope,
        "versions": [{**served, "subresources": {"status": {}}}],
    }
    metadata = {"annotations": {"api-approved.kubernetes.io": "unapproved, for a test"}}
    name = f"{plural}.gateway.networking.k8s.io"
    return make("apiextensions.k8s.io/v1", "CustomResourceDefinition", name, metadata=metadata, spec=spec)


def spawn(log, *command, cwd=None):
    with open(f"{log}.log", "a") as file:
        return subprocess.Popen([str(part) for part in command], stdout=file, stderr=file, cwd=cwd)


def pods(part, namespace="tradewind"):
    selector = f"app.kubernetes.io/component={part}"
    return json.loads(run("kubectl", "get", "pods", "-n", namespace, "-l", selector, "-o", "json"))["items"]


def wait_for_rollout(part, namespace="tradewind"):
    """Waits until the new pods of a Deployment are available, and the old ones are gone."""
    selector = f"app.kubernetes.io/component={part}"
    run("kubectl", "rollout", "status", "deployment", "-n", namespace, "-l", selector, "--timeout=5m")

    def are_gone():
        return not any("deletionTimestamp" in pod["metadata"] for pod in pods(part, namespace))

    timed_wait(f"{part} has only its newest pods", are_gone, interval=1)


def in_orchestrator(*arguments, pod="tradewind/tradewind-orchestrator-0"):
    """The command that runs the program in the pod of an orchestrator."""
    namespace, name = pod.split("/")
    return ["kubectl", "exec", "-n", namespace, name, "--", "tradewind", *arguments]


def tradewind(*arguments):
    return run(*in_orchestrator(*arguments))


@contextlib.contextmanager
def isolated(**programs):
    """Restarts the script in namespaces whose processes end with it, and enters an empty directory.

    The arguments are the programs for the tags of the image.
    """
    if os.getpid() != 1:
        os.execvp("unshare", [*UNSHARE, sys.executable, *sys.argv])
    require(run("ip", "route") == "", "the test has no network namespace of its own")
    os.umask(0o022)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    for line in ["link set lo up", "link add switch type bridge", f"address add {HOST}/24 dev switch"]:
        run("ip", *line.split())
    # Without a fixed address, a bridge takes that of a port that is added later.
    run("ip", "link", "set", "switch", "address", "02:00:00:00:00:fe", "up")
    run("ip", "route", "add", "10.244.0.0/24", "via", "10.77.0.1")
    pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    programs = {tag: os.path.abspath(program) for tag, program in programs.items()}
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(scratch)
        os.environ["HOME"] = scratch
        images.write_busybox()
        for tag, program in programs.items():
            images.write_tradewind(tag, program)
        yield


class Cluster:
    """Runs during a `with` statement, at 10.77.0.NUMBER. The test reaches the pods of cluster 1."""

    def __init__(self, number=1):
        self.number = number
        self.address = f"10.77.0.{number}"
        self.directory = pathlib.Path(f"cluster{number}").absolute()

    def __enter__(self):
        self.directory.mkdir()
        self.write_credentials()
        self.select()
        script = REPOSITORY / "tests/system/machine/start.sh"
        self.process = spawn(self.directory / "start", *UNSHARE, script, self.number, cwd=self.directory)
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.connect()
            timed_wait("the kubelet is ready", self.is_ready, 300, interval=2)
            apply(*map(self.volume, range(3)), *[custom_resource(*kind) for kind in GATEWAY_KINDS])
            on_failure.pop_all()
        return self

    def __exit__(self, failure, *_):
        if failure:
            for log in sorted([*self.directory.glob("*.log"), *self.directory.glob("root/var/log/pods/*/*/*.log")]):
                print(f"--- {log}", *log.read_text().splitlines()[-12:], sep="\n", file=sys.stderr)
        # The first process takes all others with it, and `unshare` ends once they are gone.
        attempt("kill", "-KILL", *self.children())
        self.process.wait()

    def select(self):
        """Makes helm and kubectl use this cluster."""
        os.environ["KUBECONFIG"] = str(self.directory / "admin.conf")

    def write_credentials(self):
        certificate(self.directory / "api", [f"IP:{self.address}", "IP:10.99.0.1"])
        server = {"server": f"https://{self.address}:6443", "certificate-authority": "api.crt"}
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": "admin-token"}}],
        }
        (self.directory / "admin.conf").write_text(json.dumps(config))
        (self.directory / "admin.conf").chmod(0o600)

    def children(self):
        return pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()

    def connect(self):
        timed_wait("the machine has its namespaces", self.children)
        link = f"machine{self.number}"
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "lan", "netns", self.process.pid)
        run("ip", "link", "set", link, "master", "switch", "up")
        run("ip", "route", "add", f"10.78.{self.number}.0/24", "via", self.address)

    def is_ready(self):
        require(self.children(), "start.sh has ended")
        return " Ready " in attempt("kubectl", "get", "nodes").stdout

    def volume(self, number):
        path = self.directory / f"volume{number}"
        path.mkdir()
        anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        spec = {
            "capacity": {"storage": "2Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }
        return make("v1", "PersistentVolume", path.name, spec=spec)


def main():
    require(len(sys.argv) > 1, __doc__)
    directory = os.getcwd()
    with isolated(new=sys.argv[1]), Cluster():
        print(f"KUBECONFIG={os.environ['KUBECONFIG']}")
        print(f"helm install tradewind {CHART} -n tradewind --create-namespace --wait --set {IMAGE}", flush=True)
        return subprocess.call(sys.argv[2:] or ["bash"], cwd=directory)


if __name__ == "__main__":
    sys.exit(main())
