"""The Kubernetes clusters of clusters/run.py: real API servers on one etcd, with endpoints that are written by hand."""

import json
import os
import shlex
import shutil
import subprocess
import sys

from harness.waiting import wait_until
from netns.network import ID, ROOT, documented, run

CONTROL = "10.202.0.1"
GUIDE = "docs/guides/several-clusters.md"
PROGRAMS = f"{sys.executable} {ROOT}/tests/system/netns/clusters/programs.py"
CONTROLLER = "tradewind.dev/controller"
GATEWAY_GROUP = "gateway.networking.k8s.io"
ONE_WAY_MS = 20

KEYS = f"""
openssl genrsa -out account.key 2048
openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /CN=test -days 2
openssl req -newkey rsa:2048 -nodes -keyout server.key -out server.csr -subj /CN=server
openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -out server.crt -days 2 \\
    -extfile <(echo subjectAltName=IP:{CONTROL})
echo admin-token,admin,1,system:masters > tokens.csv
"""


def start_etcd(control):
    assert control.tries(KEYS) is not None, control.said
    control.starts("etcd --data-dir etcd --unsafe-no-fsync")


def far_away(number):
    """Puts a machine behind a long link, and returns the process that delays its packets."""
    switch = ["ip", "-n", f"{ID}-switch", "link"]
    run(*switch, "add", "near-port", "type", "veth", "peer", "name", "near-end")
    run(*switch, "set", "near-port", "master", "bridge", "up")
    run(*switch, "set", "near-end", "up")
    run(*switch, "set", f"port{number}", "nomaster")
    distance = [sys.executable, f"{ROOT}/tests/system/netns/distance.py", "near-end", f"port{number}", str(ONE_WAY_MS)]
    return subprocess.Popen(["ip", "netns", "exec", f"{ID}-switch", *distance])


class Cluster:
    """An API server on the control machine, and the machine of its region with pods, a node and `sync`."""

    def __init__(self, region, machine, control, port):
        self.region, self.machine, self.control = region, machine, control
        self.url = f"https://{CONTROL}:{port}"
        self.pods, self.conditions, self.next_pod, self.sync = {}, {}, 10, None
        control.starts(
            f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --etcd-prefix=/{region} --secure-port={port} "
            f"--advertise-address={CONTROL} --tls-cert-file=server.crt --tls-private-key-file=server.key "
            "--authorization-mode=RBAC --token-auth-file=tokens.csv --endpoint-reconciler-type=none "
            "--service-account-issuer=https://localhost --service-account-key-file=account.key "
            "--service-account-signing-key-file=account.key --service-cluster-ip-range=10.99.0.0/16 "
            "--disable-admission-plugins=ServiceAccount"
        )
        os.makedirs(f"{machine.home}/.kube")
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": f"{control.home}/ca.crt"}}],
            "users": [{"name": "test", "user": {"token": "admin-token"}}],
        }
        with open(f"{machine.home}/.kube/config", "w") as file:
            json.dump(config, file)

    def call(self, path, more=""):
        """The body of a successful response of the API server."""
        return self.control.tries(f"curl -sS --fail-with-body --cacert ca.crt -H 'authorization: Bearer admin-token' {more} '{self.url}{path}'")

    def apply(self, version, kind, name, namespace=None, metadata=None, **fields):
        """Creates or changes an object."""
        body = {"apiVersion": version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}
        group = "/api/v1" if version == "v1" else f"/apis/{version}"
        scope = f"/namespaces/{namespace}" if namespace else ""
        plural = kind.lower() + ("es" if kind.endswith("s") else "s")
        path = f"{group}{scope}/{plural}/{name}?fieldManager=test&force=true"
        patch = f"-X PATCH -H 'content-type: application/apply-patch+yaml' -d {shlex.quote(json.dumps(body))}"
        # A kind that was just defined is not served at once.
        wait_until(f"the {kind} {name} in {self.region}", lambda: self.call(path, patch))

    def define_gateway_kinds(self):
        """The kinds of the Gateway API as far as they matter here: any content, with a status."""
        for kind, plural in [("GatewayClass", "gatewayclasses"), ("Gateway", "gateways"), ("HTTPRoute", "httproutes")]:
            schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
            spec = {
                "group": GATEWAY_GROUP,
                "names": {"kind": kind, "plural": plural},
                "scope": "Cluster" if kind == "GatewayClass" else "Namespaced",
                "versions": [{"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}, "schema": schema}],
            }
            approved = {"annotations": {"api-approved.kubernetes.io": "https://github.com/kubernetes-sigs/gateway-api"}}
            self.apply("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.{GATEWAY_GROUP}", metadata=approved, spec=spec)
        self.apply(f"{GATEWAY_GROUP}/v1", "GatewayClass", "edge", spec={"controllerName": CONTROLLER})

    def deploy(self, ingresses):
        """The Service `shop` with two pods, and an Ingress for each name with its annotations."""
        wait_until("an API server", lambda: self.call("/readyz") and self.call("/api/v1/namespaces/default"), 300)
        self.define_gateway_kinds()
        self.apply("networking.k8s.io/v1", "IngressClass", "tradewind", spec={"controller": CONTROLLER})
        self.apply("v1", "Service", "shop", "default", spec={"ports": [{"port": 80}]})
        for name, annotations in ingresses.items():
            path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "shop", "port": {"number": 80}}}}
            spec = {"ingressClassName": "tradewind", "rules": [{"host": f"{name}.example.com", "http": {"paths": [path]}}]}
            self.apply("networking.k8s.io/v1", "Ingress", name, "default", {"annotations": annotations}, spec=spec)
        self.add_pod()
        self.add_pod()

    def add_pod(self):
        """Starts a ready pod, and returns its name. Both regions count their addresses from the same one."""
        name, address = f"{self.region}-{self.next_pod}", f"10.244.0.{self.next_pod}"
        self.next_pod += 1
        run("ip", "-n", self.machine.name, "address", "add", f"{address}/32", "dev", "lo")
        self.pods[name] = self.machine.starts(f"{PROGRAMS} pod {address} {name}")
        wait_until(f"the pod {name}", lambda: self.machine.tries(f"curl -sf http://{address}:9000/"))
        self.set_conditions([name], ready=True)
        return name

    def set_conditions(self, names, **conditions):
        self.conditions.update(dict.fromkeys(names, conditions))
        self.write_endpoints()

    def remove_pods(self, names):
        for name in names:
            process = self.pods.pop(name)
            process.kill()
            process.wait()
            del self.conditions[name]
        self.write_endpoints()

    def write_endpoints(self):
        endpoints = [
            {"addresses": [f"10.244.0.{name.split('-')[1]}"], "conditions": conditions}
            for name, conditions in self.conditions.items()
        ]
        labels = {"labels": {"kubernetes.io/service-name": "shop"}}
        fields = {"addressType": "IPv4", "ports": [{"name": "", "port": 9000}], "endpoints": endpoints}
        self.apply("discovery.k8s.io/v1", "EndpointSlice", "shop-1", "default", labels, **fields)

    def documented(self, mark):
        return documented(mark, GUIDE).replace("fra", self.region)

    def join(self):
        """Runs the commands of the guide."""
        self.control.does(self.documented("cluster tokens"))
        for token in (f"{self.region}1.token", "sync.token"):
            shutil.move(f"{self.control.home}/{token}", self.machine.home)
        self.machine.starts(self.documented("cluster node"))
        self.start_sync()

    def start_sync(self):
        self.sync = self.machine.starts(self.documented("cluster sync"))

    def get(self, name, more=""):
        """The body of a successful response of this region's node."""
        return self.machine.tries(f"curl -sf -m 10 -H 'host: {name}.example.com' {more} http://127.0.0.1:8080/")
