"""A Kubernetes API server, and as much of a kubelet as `helm.py` needs.

The caller runs as root in a network namespace of its own. Each pod gets a further one on a bridge, and
a root directory that has only the program, its libraries and the pod's volumes.
"""

import base64
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time
import urllib.request

# The address of the bridge, at which pods reach the API server, etcd and the test's own servers.
HOST = "10.77.0.1"
ETCD = f"{HOST}:2379"
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
GATEWAY_KINDS = [
    ("GatewayClass", "gatewayclasses", "Cluster", "v1"),
    ("Gateway", "gateways", "Namespaced", "v1"),
    ("HTTPRoute", "httproutes", "Namespaced", "v1"),
    ("ReferenceGrant", "referencegrants", "Namespaced", "v1beta1"),
]


def require(condition, message):
    if not condition:
        sys.exit(f"FAILED: {message}")


def wait_for(what, claim, timeout=60):
    """Returns how many seconds it took."""
    start = time.monotonic()
    while not claim():
        require(time.monotonic() < start + timeout, f"after {timeout} s still not: {what}")
        time.sleep(0.05)
    took = time.monotonic() - start
    print(f"ok: {what} ({took:.2f} s)", flush=True)
    return took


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


class Cluster:
    """Everything is stored in the current directory."""

    def __init__(self, program):
        self.program = shutil.copy(program, "tradewind")
        self.processes = []
        self.pods = []
        self.hosts = pathlib.Path("hosts")
        self.hosts.write_text("127.0.0.1 localhost\n")

    def spawn(self, log, *command, env=None):
        with open(f"{log}.log", "a") as file:
            command = [str(part) for part in command]
            self.processes.append(subprocess.Popen(command, stdout=file, stderr=file, env=env))
        return self.processes[-1]

    def stop(self):
        for process in reversed(self.processes):
            process.kill()
            process.wait()

    def start(self):
        for line in ["link set lo up", "link add pods type bridge", f"address add {HOST}/24 dev pods", "link set pods up"]:
            run("ip", *line.split())
        urls = f"http://{ETCD}"
        self.spawn("etcd", "etcd", "--data-dir=etcd", f"--listen-client-urls={urls}", f"--advertise-client-urls={urls}")
        certificate("api", [f"IP:{HOST}"])
        pathlib.Path("tokens.csv").write_text("admin-token,admin,1,system:masters\n")
        policy = {"level": "Metadata", "verbs": ["get"], "resources": [{"resources": ["secrets"]}]}
        policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [policy]}
        pathlib.Path("audit.json").write_text(json.dumps(policy))
        flags = (
            f"--etcd-servers={urls} --bind-address={HOST} --advertise-address={HOST} --secure-port=6443 "
            "--tls-cert-file=api.crt --tls-private-key-file=api.key --authorization-mode=RBAC "
            "--token-auth-file=tokens.csv --service-account-issuer=https://localhost "
            "--service-account-key-file=api.crt --service-account-signing-key-file=api.key "
            "--service-cluster-ip-range=10.99.0.0/24 --endpoint-reconciler-type=none "
            "--audit-policy-file=audit.json --audit-log-path=audit.jsonl"
        )
        server = self.spawn("api", "kube-apiserver", *flags.split())
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": f"https://{HOST}:6443", "certificate-authority": "api.crt"}}],
            "users": [{"name": "test", "user": {"token": "admin-token"}}],
        }
        pathlib.Path("admin.conf").write_text(json.dumps(config))
        os.chmod("admin.conf", 0o600)
        os.environ["KUBECONFIG"] = os.path.abspath("admin.conf")

        def is_ready():
            require(server.poll() is None, "the API server has ended")
            time.sleep(1)
            return attempt("kubectl", "get", "--raw", "/readyz").returncode == 0

        wait_for("an API server", is_ready, 120)
        apply(*[custom_resource(*kind) for kind in GATEWAY_KINDS])
        run("kubectl", "wait", "--for=condition=Established", "crd", "--all")

    def start_pods(self, kind, name):
        """Starts the pods of a workload as the API server has it."""
        workload = get(kind, name)
        namespace, name = name.split("/")
        names = [f"{name}-{number}" for number in range(workload["spec"].get("replicas", 1))]
        pods = [Pod(self, namespace, name, workload["spec"]) for name in names]
        for pod in pods:
            pod.start()
        return pods


class Pod:
    def __init__(self, cluster, namespace, name, workload):
        self.cluster, self.namespace, self.name = cluster, namespace, name
        self.spec = workload["template"]["spec"]
        [self.container] = self.spec["containers"]
        self.user = self.spec["securityContext"]["runAsUser"]
        self.root = pathlib.Path("pods", name).absolute()
        self.process = None
        cluster.pods.append(self)
        self.address = f"10.77.0.{10 + len(cluster.pods)}"
        self.sandbox = self.connect(f"pod{len(cluster.pods)}")
        self.add_names(workload["template"]["metadata"]["labels"])
        self.add_image()
        self.add_volumes(workload.get("volumeClaimTemplates", []))

    def connect(self, link):
        """Makes the network namespace, and returns the id of the process that holds it."""
        holder = self.cluster.spawn("sandbox", "unshare", "--net", "sleep", "infinity").pid
        while os.readlink(f"/proc/{holder}/ns/net") == os.readlink("/proc/self/ns/net"):
            time.sleep(0.01)
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", holder)
        run("ip", "link", "set", link, "master", "pods", "up")
        for line in ["link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up"]:
            run("nsenter", "--target", holder, "--net", "ip", *line.split())
        return holder

    def add_names(self, labels):
        """Does what DNS does for the headless Services that select the pod."""
        services = json.loads(run("kubectl", "get", "services", "-n", self.namespace, "-o", "json"))["items"]
        with self.cluster.hosts.open("a") as hosts:
            for service in services:
                if service["spec"]["clusterIP"] == "None" and service["spec"]["selector"].items() <= labels.items():
                    name = f"{service['metadata']['name']}.{self.namespace}.svc"
                    print(self.address, name, f"{self.name}.{name}", file=hosts)

    def add_image(self):
        for directory in ["etc", "proc"]:
            (self.root / directory).mkdir(parents=True)
        os.link(self.cluster.program, self.root / "tradewind")
        os.link(self.cluster.hosts, self.root / "etc/hosts")
        self.write("/etc/host.conf", b"multi on\n")
        for library in re.findall(r"(/\S+) \(0x", attempt("ldd", self.cluster.program).stdout):
            self.write(library, pathlib.Path(library).read_bytes(), 0o555)

    def add_volumes(self, claims):
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", [])}
        volumes.update({claim["metadata"]["name"]: {} for claim in claims})
        for mount in self.container["volumeMounts"]:
            if secret := volumes[mount["name"]].get("secret"):
                data = get("secret", f"{self.namespace}/{secret['secretName']}")["data"]
                for item in secret["items"]:
                    content = base64.b64decode(data[item["key"]])
                    self.write(f"{mount['mountPath']}/{item['path']}", content, secret["defaultMode"])
            else:
                directory = self.root / mount["mountPath"].lstrip("/")
                directory.mkdir()
                os.chown(directory, 0, self.spec["securityContext"]["fsGroup"])
                directory.chmod(0o2775)
        if self.spec.get("automountServiceAccountToken", True):
            token = run("kubectl", "create", "token", self.spec["serviceAccountName"], "-n", self.namespace)
            account = "/var/run/secrets/kubernetes.io/serviceaccount"
            self.write(f"{account}/token", token.encode())
            self.write(f"{account}/ca.crt", pathlib.Path("api.crt").read_bytes())

    def write(self, path, content, mode=0o440):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        os.chown(file, 0, self.spec["securityContext"]["fsGroup"])
        file.chmod(mode)

    def command(self, *arguments):
        """The command that runs the program in this pod, with the variables of the image and of a kubelet."""
        variables = ["PATH=/", "TRADEWIND_DATA=/data", f"KUBERNETES_SERVICE_HOST={HOST}", "KUBERNETES_SERVICE_PORT=6443"]
        enter = ["nsenter", "--target", self.sandbox, "--net", "env", "-i", *variables, shutil.which("unshare")]
        confine = [f"--root={self.root}", "--mount-proc", f"--setuid={self.user}", f"--setgid={self.user}"]
        return [*enter, *confine, "/tradewind", *arguments]

    def start(self):
        arguments = [argument.replace("$(POD_NAME)", self.name) for argument in self.container["args"]]
        self.process = self.cluster.spawn(self.name, *self.command(*arguments))

    def exec(self, *arguments):
        return run(*self.command(*arguments))

    def log(self):
        return pathlib.Path(f"{self.name}.log").read_text()

    def port(self, name):
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def passes(self, probe):
        request = self.container[probe]["httpGet"]
        try:
            with HTTP.open(f"http://{self.address}:{self.port(request['port'])}{request['path']}", timeout=2):
                return True
        except OSError:
            return False
