"""The clients of one machine in `whole_fleet/run.py`: clients.py DIRECTORY SEED KIND...

Each kind is a thread that prints a line of JSON for each request. `fault` in that line is null, or says how the
response was wrong. No Python client repeats a request. DIRECTORY has the CA's certificate in `root.pem`, and
addresses for the clients that ignore DNS: all nodes in `nodes`, and those that share the rate limit in
`limited-nodes`. On SIGTERM, running requests finish.
"""

import base64
import gzip
import http.client
import itertools
import json
import os
import random
import select
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from netns.arrival.world import NAME
from netns.whole_fleet.target import (
    DOWNLOAD,
    PASSWORDS,
    PROTECTED,
    SECTIONS,
    SESSIONS,
    TEXT,
    masked,
    page_of,
)

TIMEOUT = 30
PUBLIC = ("home", "home", "home", "product", "img/logo", "prices")
PERSONAL = ("account", "orders", "cart")
SPELLINGS = (
    "/{section}/{page}",
    "{section}//{page}",
    "{section}/{page}/",
    "{section}/{page};x",
    "{section}/{upper}",
    "{section}/{encoded}",
    "{section}/./{page}",
    "{section}%2F{page}",
    "{section}/%5C{page}",
    "{section}/product/..;/{page}",
    "{section}/product/%2e%2e/{page}",
    "{section}/img%2F..%2F{page}",
)
FINAL_TEXT_FRAME, MASK_BIT = 0x81, 0x80


def basic(user, password):
    return {"authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def credentials(user, page):
    if page in ("orders", "cart"):
        return {"cookie": f"session={SESSIONS[user]}"}
    return basic(user, PASSWORDS[user]) if page in PROTECTED else {}


def facts_of(body):
    try:
        return json.loads(body.partition(b"\n")[0])
    except ValueError:
        return {}


def visitor_fault(path, user, status, body):
    facts, page = facts_of(body), page_of(path)
    if status != 200:
        return f"failed: status {status}: {body[:200]}"
    if facts.get("user") != (user if page in PERSONAL else None):
        return f"mixed up: {user} got {facts}"
    if facts.get("page") != page or body.partition(b"\n")[2] != (DOWNLOAD if page == "download" else TEXT):
        return f"failed: a wrong body of {len(body)} bytes: {body[:100]}"
    return None


def stranger_fault(status, body):
    if status < 300 or b"generation" in body:
        return f"admitted: status {status}: {body[:100]}"
    return None if status in (400, 401, 403) else f"failed: status {status}: {body[:200]}"


class Connection(http.client.HTTPConnection):
    """HTTPS to the node at `address`, or to the one that DNS names."""

    default_port = 443

    def __init__(self, context, address=None):
        super().__init__(address or NAME, timeout=TIMEOUT)
        self.context, self.node = context, address

    def connect(self):
        super().connect()
        self.node = self.sock.getpeername()[0]
        self.sock = self.context.wrap_socket(self.sock, server_hostname=NAME)

    def get(self, path, headers, pause=0):
        # Like every client with a pool, it does not use a connection that the server has closed.
        if self.sock and select.select([self.sock], [], [], 0)[0]:
            self.close()
        self.request("GET", path, headers={"host": NAME, **headers})
        response, body = self.getresponse(), b""
        while pause and response.length > 1 << 17:
            body += response.read(1 << 17)
            time.sleep(pause)
        body += response.read()
        return response, gzip.decompress(body) if response.getheader("content-encoding") == "gzip" else body


class Client:
    """Each public method is a kind of client. It makes some requests, and returns the pause before the next."""

    def __init__(self, directory, seed, kind):
        self.directory, self.kind, self.random = directory, kind, random.Random(f"{seed} {kind}")
        self.context = ssl.create_default_context(cafile=directory / "root.pem")
        self.connections, self.turns = {}, itertools.count()

    def visitor(self):
        """Keeps one HTTP/1.1 connection for several users, as a company's proxy would."""
        self._visit(self._kept(), *self._any_page())
        return 0.25

    def newcomer(self):
        """Resolves the name and connects for every request."""
        self._visit(Connection(self.context), *self._any_page())
        return 0.5

    def tour(self):
        """Asks every node in turn, also those that DNS does not name."""
        self._visit(self._kept(self._next_node()), *self._any_page())
        return 0.15

    def slow(self):
        self._visit(self._kept(), f"{self.random.choice(SECTIONS)}/slow")
        return 0.2

    def download(self):
        """Reads with pauses. Every other download is a miss in all caches."""
        query = self.random.choice(["", f"?{self.random.getrandbits(32)}"])
        self._visit(Connection(self.context), f"{self.random.choice(SECTIONS)}/download{query}", pause=0.4)
        return 2

    def stranger(self):
        self._intrude("{section}/{page}")
        return 0.5

    def speller(self):
        """A stranger who writes the protected paths in other ways."""
        self._intrude(self.random.choice(SPELLINGS))
        return 0.3

    def greedy(self):
        """Exceeds the rate limit of the fleet, although it would keep to it at each node."""

        def fault(status, body):
            return None if status == 429 else visitor_fault("/limited", None, status, body)

        self._ask(self._kept(self._next_node("limited-nodes")), "/limited", {"x-api-key": self.kind}, fault)
        return 0.4

    def modest(self):
        """Keeps to the rate limit."""
        self._visit(self._kept(self._next_node()), "/limited", headers={"x-api-key": "modest"})
        return 3

    def http2(self):
        """curl sends several requests at once over one connection, one of them slow."""
        visits = [self._any_page() for _ in range(8)] + [(f"{self.random.choice(SECTIONS)}/slow", None)]
        report = "%{urlnum}|%{remote_ip}|%{http_code}|%{http_version}|%header{content-encoding}|%{errormsg}\n"
        with tempfile.TemporaryDirectory(dir=".") as bodies:
            command = ["curl", "--parallel", "--no-progress-meter"]
            for number, (path, user) in enumerate(visits):
                command += ["-s", "--http2", "--compressed", "-m", str(TIMEOUT), "-w", report]
                command += ["--cacert", self.directory / "root.pem", "-o", f"{bodies}/{number}"]
                command += [f"-H{name}: {value}" for name, value in credentials(user, page_of(path)).items()]
                command += [f"https://{NAME}{path}", "--next"]
            begun = time.monotonic()
            lines = subprocess.run(command[:-1], capture_output=True, text=True, check=False).stdout.splitlines()
            assert len(lines) == len(visits), lines
            for line in lines:
                number, node, status, version, coding, error = line.split("|")
                (path, user), file = visits[int(number)], Path(bodies, number)
                body = file.read_bytes() if file.exists() else b""
                fault = f"failed: {error}" if error else visitor_fault(path, user, int(status), body)
                self._print(begun, node, path, fault, status=int(status), http=version, coding=coding, **facts_of(body))
        return 1

    def websocket(self):
        """Exchanges messages for four seconds, which is less than the `--drain-timeout` of a hot restart."""
        connection, begun, fault = Connection(self.context), time.monotonic(), None
        path, key = f"{self.random.choice(SECTIONS)}/socket", base64.b64encode(os.urandom(16)).decode()
        try:
            connection.connect()
            connection.sock.sendall(
                f"GET {path} HTTP/1.1\r\nhost: {NAME}\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
                f"accept-encoding: gzip\r\nsec-websocket-version: 13\r\nsec-websocket-key: {key}\r\n\r\n".encode()
            )
            with connection.sock.makefile("rb") as stream:
                status = stream.readline()
                assert status.startswith(b"HTTP/1.1 101"), status
                http.client.parse_headers(stream)
                for _ in range(8):
                    message, mask = os.urandom(8).hex().encode(), os.urandom(4)
                    head = bytes([FINAL_TEXT_FRAME, MASK_BIT | len(message)])
                    connection.sock.sendall(head + mask + masked(message, mask))
                    assert (echo := stream.read(2 + len(message)))[2:] == message, echo
                    time.sleep(0.5)
        except (OSError, AssertionError) as error:
            fault = f"failed: {error!r}"
        connection.close()
        self._print(begun, connection.node, path, fault)
        return 0.1

    def _kept(self, address=None):
        return self.connections.setdefault(address, Connection(self.context, address))

    def _next_node(self, file="nodes"):
        nodes = (self.directory / file).read_text().split()
        return nodes[next(self.turns) % len(nodes)]

    def _any_page(self):
        page = self.random.choice([*PUBLIC, *PERSONAL, "members"])
        return f"{self.random.choice(SECTIONS)}/{page}", self.random.choice(list(PASSWORDS))

    def _visit(self, connection, path, user=None, headers=None, pause=0):
        headers = {**credentials(user, page_of(path)), **(headers or {})}
        self._ask(connection, path, headers, lambda status, body: visitor_fault(path, user, status, body), pause)

    def _intrude(self, spelling):
        section, page = self.random.choice(SECTIONS), self.random.choice(PROTECTED)
        path = spelling.format(section=section, page=page, upper=page.upper(), encoded=f"%{ord(page[0]):x}{page[1:]}")
        path = path if path.startswith("/") else f"/{path}"
        assert page_of(path) == page, f"the target does not understand {path}"
        # Wrong passwords are rare, because each of them costs a node a bcrypt hash.
        wrong = [basic("anna", PASSWORDS["boris"]), basic("mallory", "guess")]
        cheap = [{}, {"remote-user": "anna"}, {"cookie": "session=guess"}, {"authorization": "Basic"}]
        self._ask(self._kept(self._next_node()), path, self.random.choice(wrong + cheap * 3), stranger_fault)

    def _ask(self, connection, path, headers, fault_of, pause=0):
        headers = {"accept-encoding": self.random.choice(["gzip", "identity"]), **headers}
        begun = time.monotonic()
        try:
            response, body = connection.get(path, headers, pause)
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            self._print(begun, connection.node, path, f"failed: {error!r}")
            return
        shown = {"coding": "content-encoding", "cache": "cache-status", "release": "x-release"}
        more = {field: response.getheader(name) for field, name in shown.items()}
        fault = fault_of(response.status, body)
        self._print(begun, connection.node, path, fault, status=response.status, **more, **facts_of(body))

    def _print(self, begun, node, path, fault, **more):
        line = {"kind": self.kind, "begun": begun, "ended": time.monotonic(), "node": node, "path": path}
        os.write(sys.stdout.fileno(), json.dumps({**line, "fault": fault, **more}).encode() + b"\n")


def keep_asking(client, is_over):
    while not is_over.wait(getattr(client, client.kind)()):
        pass


def abort(crash):
    """A thread that ended unnoticed would make the test pass without its requests."""
    traceback.print_exception(crash.exc_value)
    os._exit(1)


def main(directory, seed, *kinds):
    is_over = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: is_over.set())
    threading.excepthook = abort
    clients = [Client(Path(directory), seed, kind) for kind in kinds]
    threads = [threading.Thread(target=keep_asking, args=(client, is_over)) for client in clients]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
