"""Runs Traefik, a node and their targets on loopback, and sends requests to the two proxies.

This is the input and output of traefik_differential.py. It does not judge any response.
"""

import base64
import contextlib
import copy
import http.client
import json
import os
import ssl
import subprocess
from dataclasses import dataclass

from harness.checks import Failure
from harness.ports import free_ports
from harness.processes import kill, wait_until_started
from harness.targets import QuietHandler, TargetServer
from traefik_configurations import MAX_ROUTERS, PASSWORD, SESSION_COOKIE, router_name

TIMEOUT = 60
# The proxies have addresses of their own, so that no outgoing connection takes one of their ports.
TRAEFIK_ADDRESS, NODE_ADDRESS = "127.0.0.2", "127.0.0.3"
# No variable may configure a proxy, or send its requests through another one.
ENVIRONMENT = {"PATH": os.environ["PATH"]}


@dataclass(frozen=True)
class Outcome:
    # None if the proxy has refused the TLS handshake.
    status: int | None
    # The name and the path of each target that has received the request.
    reached: tuple[tuple[str, str], ...]


class Backends:
    """A target for each router, and an auth service that accepts one cookie."""

    def __init__(self):
        self.reached = []
        self.targets = {name: self.start(name) for name in map(router_name, range(MAX_ROUTERS))}
        self.auth_service = self.start("auth")

    def start(self, name):
        reached = self.reached

        class Handler(QuietHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self):
                if name == "auth" and "X-Forwarded-Uri" in self.headers:
                    status = 200 if self.headers["Cookie"] == SESSION_COOKIE else 401
                else:
                    status = 200
                    reached.append((name, self.path))
                self.send_response(status)
                self.send_header("Content-Length", "0")
                self.end_headers()

            do_POST = do_GET

            def handle(self):
                with contextlib.suppress(ConnectionError):
                    super().handle()

        return TargetServer(Handler).url

    def take_reached(self):
        """Returns what the targets have received since the last call."""
        reached = tuple(self.reached)
        self.reached.clear()
        return reached


class Client:
    """Sends one request at a time to an address, and keeps its connections open."""

    def __init__(self, address, backends):
        self.address = address
        self.backends = backends
        self.connections = {}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.tls.verify_mode = ssl.CERT_NONE

    def send(self, port, request, number):
        headers = {"Host": request.host, "User-Agent": f"request-{number}", **dict(request.headers)}
        if request.user:
            credentials = base64.b64encode(f"{request.user}:{PASSWORD}".encode()).decode()
            headers["Authorization"] = f"Basic {credentials}"
        server_name = request.host.lower() if request.scheme == "https" else None
        key = (port, request.client, server_name)
        try:
            connection = self.connections.pop(key, None) or self.connect(*key)
            connection.request(request.method, request.path, headers=headers)
            response = connection.getresponse()
            response.read()
        except (ssl.SSLError, ConnectionError):
            # With TLS 1.3, a client learns only after its handshake that it needs a certificate.
            if not server_name:
                raise
            return Outcome(None, self.backends.take_reached())
        if not response.will_close:
            self.connections[key] = connection
        return Outcome(response.status, self.backends.take_reached())

    def connect(self, port, client, server_name):
        connection = http.client.HTTPConnection(self.address, port, TIMEOUT, (client, 0))
        connection.connect()
        if server_name:
            connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=server_name)
        return connection

    def close(self):
        for connection in self.connections.values():
            connection.close()


def write_certificate(path):
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
         "-days", "2", "-subj", "/CN=shop.test", "-addext", "subjectAltName=DNS:shop.test",
         "-keyout", path, "-out", path],
        capture_output=True, check=True)


def named_ports(address, names):
    return dict(zip(names, free_ports(len(names), address), strict=True))


def responds_with_200(address, port, path):
    with contextlib.closing(http.client.HTTPConnection(address, port, TIMEOUT)) as connection:
        try:
            connection.request("GET", path)
            return connection.getresponse().status == 200
        except ConnectionError:
            return False


@contextlib.contextmanager
def running(folder, command, is_ready):
    log = folder / "process.log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, cwd=folder, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=output,
            stderr=output)
    try:
        try:
            wait_until_started(process, is_ready, TIMEOUT)
        except Failure as failure:
            raise RuntimeError(f"{command[0]} has not started:\n{log.read_text()}") from failure
        yield process
    finally:
        kill(process)


@contextlib.contextmanager
def running_traefik(folder, configuration):
    """Yields the port of each entry point.

    Traefik's copy of the static configuration has free ports on loopback, and `ping`, which
    responds once the dynamic configuration applies.
    """
    static = copy.deepcopy(configuration.static)
    ports = named_ports(TRAEFIK_ADDRESS, [*static["entryPoints"], "traefik"])
    for name, port in ports.items():
        static["entryPoints"].setdefault(name, {})["address"] = f"{TRAEFIK_ADDRESS}:{port}"
    static["ping"] = {}
    static["providers"]["file"]["watch"] = False
    (folder / "loopback.yaml").write_text(json.dumps(static))
    command = ["traefik", "--configFile=loopback.yaml"]
    with running(folder, command, lambda: responds_with_200(TRAEFIK_ADDRESS, ports["traefik"], "/ping")):
        yield ports


@contextlib.contextmanager
def running_node(folder, binary, certificate):
    """Yields the port for each scheme. The node serves rules.yaml and writes access.log."""
    ports = named_ports(NODE_ADDRESS, ["http", "https", "peer"])
    command = [
        binary, "node", "--id=edge", "--data=data", "--rules=rules.yaml", "--access-log=access.log",
        f"--listen={NODE_ADDRESS}:{ports['http']}", f"--listen-tls={NODE_ADDRESS}:{ports['https']}",
        f"--peer-listen={NODE_ADDRESS}:{ports['peer']}", f"--certificate={certificate}",
        "--drain-delay=0s", "--traffic-threads=1",
    ]
    with running(folder, command, lambda: responds_with_200(NODE_ADDRESS, ports["peer"], "/readyz")) as node:
        yield ports
        # A node that shuts down in order writes the rest of its access log.
        node.terminate()
        node.wait(TIMEOUT)
