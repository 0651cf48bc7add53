#!/usr/bin/env python3
"""The Helm chart at a real API server, with its rendered arguments run as processes.

    tests/system/helm.py target/release/tradewind

Needs root, helm, kubectl, kube-apiserver, etcd, openssl and iproute2. No kubelet runs: `helm_cluster.py`
starts the pods, and the test writes endpoints and the address of the load balancer. All traffic stays in
network namespaces of the test.
"""

import base64
import http.client
import http.server
import json
import os
import pathlib
import socket
import ssl
import sys
import tempfile
import threading
import time

from helm_cluster import (
    ETCD,
    HOST,
    Cluster,
    apply,
    attempt,
    certificate,
    get,
    make,
    require,
    run,
    wait_for,
)

CHART = pathlib.Path(__file__).resolve().parents[2] / "packaging/helm/tradewind"
REQUIRED = "image.repository=tradewind,nodes.tokenSecret=node-token,sync.tokenSecret=sync-token"
VARIANTS = [
    "sync.secrets=true,sync.gatewayClass.create=true,sync.ingressClass.default=true,nodes.http3=true",
    "nodes.kind=DaemonSet,nodes.service.type=ClusterIP,orchestrator.enabled=false,orchestrators={http://a:7400}",
    "nodes.enabled=false,sync.publish.addresses={192.0.2.1,lb.example},sync.ingressClass.create=false",
    "orchestrator.service.enabled=true,orchestrator.advertise=o.example",
    "sync.enabled=false,orchestrator.replicas=3,orchestrator.store=etcd://etcd:2379,orchestrator.keysSecret=keys",
    "nodes.replicas=null,nodes.relay.enabled=true,nodes.relay.advertise=192.0.2.1:7600,image.pullSecrets={pull}",
]
ARGUMENTS = {
    "orchestrator.service.enabled=true,orchestrator.service.port=443,orchestrator.advertise=o": '"--advertise=o:443"',
    "orchestrator.service.enabled=true,orchestrator.advertise=o:30400": '"--advertise=o:30400"',
    "sync.ingressClass.create=false,sync.ingressClass.name=edge": '"--ingress-class=edge"',
}
MISTAKES = {
    "orchestrator.service.enabled=true": "needs orchestrator.advertise",
    "sync.ingressClass.name=": "sync.ingressClass.name is missing",
    "sync.pools=Prod": "pools",
    "image.repository=": "image.repository is missing",
    "nodes.tokenSecret=": "nodes.tokenSecret is missing",
    "nodes.replica=3": "replica",
    "nodes.enabled=false": "no address to publish",
    "orchestrator.replicas=2": "need orchestrator.store",
    "sync.via=region": "sync.via needs sync.region",
    "nodes.relay.enabled=true,nodes.relay.advertise=lb.example:7600": "advertise",
}
BALANCER = "192.0.2.1"
GATEWAY = "gateway.networking.k8s.io/v1"
NGINX = "nginx.ingress.kubernetes.io"
SHOP = "shop.example.com"


class Backend(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def namespace(name):
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ["enforce", "warn"]}
    apply(make("v1", "Namespace", name, metadata={"labels": labels}))


def check_rendering():
    namespace("dry")
    run("helm", "lint", "--strict", CHART, "--set", REQUIRED)
    dry_run = ["kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-f", "-"]
    for values in VARIANTS:
        rendered = run("helm", "template", "edge", CHART, "-n", "dry", "--set", f"{REQUIRED},{values}")
        run(*dry_run, stdin=rendered)
    unrestricted = attempt(*dry_run, stdin=rendered.replace("runAsNonRoot: true", "runAsNonRoot: false"))
    require(unrestricted.returncode != 0 and "PodSecurity" in unrestricted.stderr, "Pod Security is not checked")
    for values, argument in ARGUMENTS.items():
        rendered = run("helm", "template", "edge", CHART, "--set", f"{REQUIRED},{values}")
        require(argument in rendered, f"{values}: {argument} is missing")
    for values, message in MISTAKES.items():
        refused = attempt("helm", "template", "edge", CHART, "--set", f"{REQUIRED},{values}")
        require(refused.returncode != 0 and message in refused.stderr, f"{values}: {refused.stderr}")
    print("ok: the chart renders, passes the level `restricted`, and names wrong values")


def store_token(name, token):
    run("kubectl", "-n", "tradewind", "create", "secret", "generic", name, "--from-file=token=/dev/stdin", stdin=token)


def put_secret(name, hosts, days=30):
    """Stores a new certificate, and returns it in DER."""
    certificate("tls", [f"DNS:{host}" for host in hosts], days)
    data = {file: base64.b64encode(pathlib.Path(file).read_bytes()).decode() for file in ["tls.crt", "tls.key"]}
    apply(make("v1", "Secret", name, type="kubernetes.io/tls", data=data))
    return ssl.PEM_cert_to_DER_cert(pathlib.Path("tls.crt").read_text())


def ingress(name, host, secret=None, path="/", ingress_class="tradewind", annotations=None):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    paths = [{"path": path, "pathType": "Prefix" if path == "/" else "ImplementationSpecific", "backend": backend}]
    spec = {"ingressClassName": ingress_class, "rules": [{"host": host, "http": {"paths": paths}}]}
    if secret:
        spec["tls"] = [{"hosts": [host], "secretName": secret}]
    return make("networking.k8s.io/v1", "Ingress", name, metadata={"annotations": annotations or {}}, spec=spec)


def addresses(name):
    return [one["ip"] for one in get("ingress", name)["status"]["loadBalancer"].get("ingress", [])]


def set_address(kind, name, address):
    namespace, name = name.split("/")
    status = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
    run("kubectl", "patch", kind, name, "-n", namespace, "--subresource=status", "--type=merge", "-p", status)


def served(node, host):
    """The certificate that a node presents for a host, if any."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with socket.create_connection((node.address, node.port("https")), timeout=5) as plain:
        try:
            with context.wrap_socket(plain, server_hostname=host) as connection:
                return connection.getpeercert(binary_form=True)
        except ssl.SSLError:
            return None


def status(node, host, path="/"):
    connection = http.client.HTTPConnection(node.address, node.port("http"), timeout=5)
    try:
        connection.request("GET", path, headers={"host": host})
        return connection.getresponse().status
    finally:
        connection.close()


class Release:
    """The installation that docs/guides/helm.md describes, with the values for several clusters."""

    def __init__(self, cluster):
        self.cluster = cluster
        namespace("tradewind")
        values = (
            f"{REQUIRED},sync.secrets=true,sync.gatewayClass.create=true,sync.pools=prod,sync.region=fra,"
            "sync.via=region,sync.nodes={http://tradewind-peers.tradewind.svc:7500},"
            f"nodes.relay.enabled=true,nodes.relay.advertise={HOST}:7600"
        )
        run("helm", "install", "tradewind", CHART, "-n", "tradewind", "--set", values)
        [self.orchestrator] = cluster.start_pods("statefulset", "tradewind/tradewind-orchestrator")
        wait_for("the orchestrator is ready", lambda: self.orchestrator.passes("readinessProbe"))
        self.tradewind = self.orchestrator.exec
        group = "--group edge-fra --region fra --write kubernetes-"
        store_token("node-token", self.tradewind("join-token", *group.split()))
        rights = "--role writer --prefix kubernetes- --host * --pool prod/*"
        store_token("sync-token", self.tradewind("token", "kubernetes-sync", *rights.split()))
        self.nodes = cluster.start_pods("deployment", "tradewind/tradewind-nodes")
        self.syncs = cluster.start_pods("deployment", "tradewind/tradewind-sync")
        probes = [(node, probe) for node in self.nodes for probe in ["livenessProbe", "readinessProbe"]]
        wait_for("the nodes pass their probes", lambda: all(node.passes(probe) for node, probe in probes))
        for team in ["shop", "blog"]:
            namespace(team)
            slice_fields = {
                "metadata": {"labels": {"kubernetes.io/service-name": "web"}},
                "addressType": "IPv4",
                "ports": [{"name": "", "port": 8000}],
                "endpoints": [{"addresses": [HOST]}],
            }
            service = make("v1", "Service", f"{team}/web", spec={"ports": [{"port": 80}]})
            apply(service, make("discovery.k8s.io/v1", "EndpointSlice", f"{team}/web", **slice_fields))

    def all_serve(self, what, host, expected):
        return wait_for(what, lambda: all(served(node, host) == expected for node in self.nodes))

    def all_respond(self, what, host, path, expected):
        wait_for(what, lambda: all(status(node, host, path) == expected for node in self.nodes))

    def revision(self):
        return json.loads(self.tradewind("status", "-o", "json"))["revision"]

    def check_addresses(self):
        apply(ingress("shop/first", "first.example.com"), ingress("shop/foreign", "a.example", ingress_class="other"))
        self.all_respond("an Ingress is served", "first.example.com", "/", 200)
        require(addresses("shop/first") == [], "there is an address before the load balancer has one")
        set_address("ingress", "shop/foreign", BALANCER)
        set_address("service", "tradewind/tradewind-nodes", BALANCER)
        wait_for("the address of the load balancer is published", lambda: addresses("shop/first") == [BALANCER])
        apply(ingress("shop/second", "second.example.com"))
        took = wait_for("a new Ingress has its address", lambda: addresses("shop/second") == [BALANCER])
        require(took < 2, "an Ingress has its address within 2 s")
        apply(ingress("shop/second", "second.example.com", ingress_class="other"))
        wait_for("an Ingress of another class loses it", lambda: addresses("shop/second") == [])
        require(addresses("shop/foreign") == [BALANCER], "the status of another controller was changed")

    def check_secrets(self):
        # In the order of cert-manager: the Secret is missing until the challenge was answered.
        challenge = "/.well-known/acme-challenge/token"
        everybody = {f"{NGINX}/whitelist-source-range": "0.0.0.0/0,::/0"}
        apply(ingress("shop/web", SHOP, "tls"), ingress("shop/solver", SHOP, path=challenge, annotations=everybody))
        self.all_respond("a solver answers over plain HTTP", SHOP, challenge, 200)
        self.all_respond("other paths are redirected", SHOP, "/", 308)
        private = {f"{NGINX}/whitelist-source-range": "192.0.2.0/24", f"{NGINX}/use-regex": "true"}
        solver = ingress("blog/solver", "a.example.com", path=challenge, annotations=everybody)
        apply(ingress("blog/private", "a.example.com", annotations=private), solver)
        self.all_respond("a private host refuses clients", "a.example.com", "/", 403)
        self.all_respond("its solver answers all the same", "a.example.com", challenge, 200)
        put_secret("shop/unnamed", [SHOP])
        first = put_secret("shop/tls", [SHOP, "bank.example.com"])
        self.all_serve("a Secret is served", SHOP, first)
        require(served(self.nodes[0], "bank.example.com") is None, "it is served for a host outside of its Ingress")
        renewed = put_secret("shop/tls", [SHOP], days=20)
        require(self.all_serve("a renewed Secret is served by all nodes", SHOP, renewed) < 5, "within 5 s")

        # Creation times have whole seconds.
        time.sleep(1)
        put_secret("blog/tls", [SHOP], days=900)
        apply(ingress("blog/web", SHOP, "tls"))
        wait_for("a younger Ingress does not take the host", lambda: "an older object" in self.syncs[0].log())
        self.all_serve("the first team keeps its certificate", SHOP, renewed)
        run("kubectl", "delete", "ingress", "web", "-n", "blog")

        apply(make("v1", "Secret", "shop/tls", type="kubernetes.io/tls", data={"tls.crt": "eA==", "tls.key": "eA=="}))
        wait_for("a broken Secret is reported", lambda: "tls.crt contains no certificate" in self.syncs[0].log())
        self.all_serve("its last certificate stays", SHOP, renewed)
        self.all_serve("it is repaired", SHOP, put_secret("shop/tls", [SHOP]))
        self.check_quiet()
        apply(ingress("shop/web", SHOP))
        self.all_serve("a Secret that is no longer named is removed", SHOP, None)
        read = [json.loads(line) for line in pathlib.Path("audit.jsonl").read_text().splitlines()]
        read = {event["objectRef"]["name"] for event in read if event["user"]["username"].endswith("tradewind-sync")}
        require(read == {"tls"}, f"sync has read the Secrets {read}")

    def check_quiet(self):
        """Neither a restart nor a new label on a Secret commits a certificate."""
        # A process that has run for a minute commits its marker for heartbeats, so these begin anew.
        self.restart_syncs()
        before = self.revision()
        self.restart_syncs()
        run("kubectl", "label", "secret", "tls", "-n", "shop", "a=b")
        time.sleep(3)
        require(self.revision() == before, "there are commits although nothing has changed")
        print("ok: no commit without a change")

    def check_gateway(self):
        host = "api.example.com"
        tls = {"certificateRefs": [{"name": "api", "namespace": "blog"}]}
        listener = {"name": "https", "port": 443, "protocol": "HTTPS", "hostname": host, "tls": tls}
        apply(make(GATEWAY, "Gateway", "shop/edge", spec={"gatewayClassName": "tradewind", "listeners": [listener]}))

        def has(text):
            return lambda: text in json.dumps(get("gateway", "shop/edge").get("status"))

        wait_for("a Gateway has its address", has(BALANCER))
        wait_for("a Secret of another namespace needs a grant", has("RefNotPermitted"))
        grant = {
            "from": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": "shop"}],
            "to": [{"group": "", "kind": "Secret"}],
        }
        apply(make(f"{GATEWAY}beta1", "ReferenceGrant", "blog/grant", spec=grant))
        wait_for("a missing Secret is reported", has("InvalidCertificateRef"))
        self.all_serve("the Secret of a listener is served", host, put_secret("blog/api", [host]))
        wait_for("the listener is resolved", lambda: not has("InvalidCertificateRef")())
        run("kubectl", "delete", "referencegrant", "grant", "-n", "blog")
        self.all_serve("it is removed with its grant", host, None)
        run("kubectl", "patch", "gateway", "edge", "-n", "shop", "--type=merge", "-p", '{"spec":{"gatewayClassName":"x"}}')
        wait_for("a Gateway of another class loses its address", lambda: not has(BALANCER)())

    def check_missing_permission(self):
        """Certificates stay in use, and `check` names the cause."""
        apply(ingress("shop/web", SHOP, "tls"))
        last = put_secret("shop/tls", [SHOP])
        self.all_serve("it is served again", SHOP, last)
        upgrade = ["helm", "upgrade", "tradewind", CHART, "-n", "tradewind", "--reuse-values", "--set"]
        run(*upgrade, "sync.secrets=false")
        # Both pods have this list.
        self.syncs[0].container["args"].append("--heartbeat-timeout=2s")
        self.restart_syncs()
        check = self.orchestrator.command("check")
        wait_for("check names the missing permission", lambda: "Secret cannot be listed" in attempt(*check).stderr)
        self.all_serve("the certificate stays", SHOP, last)
        run(*upgrade, "sync.secrets=true")
        wait_for("check is well once the role is back", lambda: attempt(*check).returncode == 0)

    def restart_syncs(self):
        for sync in self.syncs:
            sync.process.terminate()
            require(sync.process.wait() == 0, "sync does not end normally")
            sync.start()

    def check_shutdown(self):
        require(f"{HOST}:7600" in self.tradewind("status", "--all"), "the relays do not advertise their balancer")
        print(self.tradewind("check"), end="")
        node = self.nodes[0]
        node.process.terminate()
        wait_for("a terminating node is not ready", lambda: not node.passes("readinessProbe"))
        require(status(node, "first.example.com") == 200, "it takes no requests during its drain delay")
        require(node.process.wait(node.spec["terminationGracePeriodSeconds"]) == 0, "it does not end normally")
        print("ok: it ends within its grace period")


def check_keys_and_etcd(cluster):
    """Two orchestrators with keys from a Secret and a store in etcd."""
    flags = "--data keys --advertise localhost --grpc-listen 127.0.0.1:7400 --http-listen 127.0.0.1:7401"
    maker = cluster.spawn("keys", os.path.abspath(cluster.program), "orchestrator", *flags.split())
    wait_for("there are keys", pathlib.Path("keys/operator.token").exists)
    maker.terminate()
    files = ["--from-file=keys/cluster.key", "--from-file=keys/authority.key"]
    run("kubectl", "-n", "dry", "create", "secret", "generic", "keys", *files)
    values = (
        "image.repository=tradewind,nodes.enabled=false,sync.enabled=false,orchestrator.replicas=2,"
        f"orchestrator.keysSecret=keys,orchestrator.store=etcd://{ETCD}/tradewind"
    )
    run("helm", "install", "ha", CHART, "-n", "dry", "--set", values)
    pods = cluster.start_pods("statefulset", "dry/ha-tradewind-orchestrator")
    wait_for("both orchestrators live", lambda: all(pod.passes("livenessProbe") for pod in pods))
    recover = pods[0].command("orchestrator", "recover", "--new-fleet")
    wait_for("a new fleet begins", lambda: attempt(*recover).returncode == 0)
    wait_for("both are ready", lambda: all(pod.passes("readinessProbe") for pod in pods))
    require(pods[1].exec("join-token", "--id", "a"), "the second one makes no token")


def main():
    require(len(sys.argv) > 1, __doc__)
    program = os.path.abspath(sys.argv[1])
    if sys.argv[2:] != ["--isolated"]:
        os.execvp("unshare", ["unshare", "--net", sys.executable, __file__, program, "--isolated"])
    os.umask(0o022)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(scratch)
        os.environ["HOME"] = scratch
        cluster = Cluster(program)
        try:
            cluster.start()
            backend = http.server.ThreadingHTTPServer((HOST, 8000), Backend)
            threading.Thread(target=backend.serve_forever, daemon=True).start()
            check_rendering()
            release = Release(cluster)
            release.check_addresses()
            release.check_secrets()
            release.check_gateway()
            release.check_missing_permission()
            release.check_shutdown()
            check_keys_and_etcd(cluster)
        except BaseException:
            for log in sorted(pathlib.Path().glob("*.log")):
                print(f"--- {log}", *log.read_text().splitlines()[-8:], sep="\n", file=sys.stderr)
            raise
        finally:
            cluster.stop()
    print("passed")


if __name__ == "__main__":
    main()
