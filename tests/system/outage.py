#!/usr/bin/env python3
"""A fleet serves, restarts and takes changes while its orchestrator is away for 100 days.

    tests/system/outage.py target/release/tradewind

The target is private to one of three regions, which has two relays. Each other region has a named
node and a group. The operator's token, the uploaded certificate and the token of one group last a
year. The token of the other group lasts 30 days.

1. The orchestrator ends. On days 3, 8 and 100, all nodes restart one after another. Then a rule and a
   purge that are written at one node must reach all the others.
2. The orchestrator returns. `check` must name the expired token, and no other error than the
   certificates that this group cannot renew.
3. That group gets a new token. `check` must become clean without a restart.

All the time, a client sends HTTPS requests to every node but the restarting one, and none may fail.
libfaketime moves the wall clock of all processes together. Everything listens on loopback.
"""

import argparse
import collections
import email.utils
import http.client
import http.server
import json
import os
import pathlib
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time

from groups import Fleet, is_ready, require, wait_for
from parents import TargetServer, command, known_parents

DAY = 24 * 60 * 60
YEAR = "365d"
HOST = "shop.test"
RELAYS = ["fra1", "fra2"]
LASTING_GROUP, EXPIRING_GROUP = "edge-iad", "edge-sin"
# The days of the restarts, and the node at which a rule and a purge are then written.
WRITERS = {3: "fra1", 8: "sin1", 100: f"{LASTING_GROUP}-1"}

Node = collections.namedtuple("Node", "process https peer")
Response = collections.namedtuple("Response", "status headers body")


class Target(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    edition = "first"

    def do_GET(self):
        body = self.edition.encode()
        # Without a Date header, because this process has the real time.
        self.send_response_only(200)
        self.send_header("cache-control", f"max-age={365 * DAY}")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Clock:
    """The wall clock of all processes that start from now on."""

    def __init__(self, file):
        library = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
        require(library, "libfaketime is not installed")
        self.file = file
        self.set_day(0)
        os.environ.update(
            LD_PRELOAD=str(library),
            FAKETIME_TIMESTAMP_FILE=str(file),
            FAKETIME_NO_CACHE="1",
            FAKETIME_DONT_FAKE_MONOTONIC="1",
        )

    def set_day(self, day):
        draft = self.file.with_suffix(".new")
        draft.write_text(f"+{day}d\n")
        draft.replace(self.file)


class HttpsFleet(Fleet):
    def __init__(self, binary, home, first_port):
        super().__init__(binary, home, first_port)
        self.nodes = {}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def upload_certificate(self):
        certificate, key = self.home / "certificate.pem", self.home / "key.pem"
        subprocess.run([
            "openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", "-days", "365", "-subj", f"/CN={HOST}",
            "-addext", f"subjectAltName=DNS:{HOST}", "-addext", "basicConstraints=CA:FALSE",
            "-out", certificate, "-keyout", key,
        ], check=True, capture_output=True)  # fmt: skip
        command(self, "certificate", "put", certificate, "--key", key)
        self.tls.load_verify_locations(certificate)

    def write_join_token(self, name, *arguments):
        file = self.home / f"{name}.token"
        file.write_text(command(self, "join-token", *arguments))
        return file

    def write_group_token(self, group, valid):
        return self.write_join_token(group, "--group", group, "--region", group[-3:], "--valid", valid, "--write", "*")

    def add_node(self, name, token, *flags):
        plain, https, peer, relay = (next(self.ports) for _ in range(4))
        arguments = [
            self.binary, "node", "--data", self.home / name, "--join", token, "--traffic-threads", "1",
            "--listen", f"127.0.0.1:{plain}", "--listen-tls", f"127.0.0.1:{https}",
            "--peer-listen", f"127.0.0.1:{peer}", "--access-log", self.home / f"{name}.access", *flags,
        ]  # fmt: skip
        if name in RELAYS:
            arguments += ["--relay-listen", f"127.0.0.1:{relay}"]
        self.nodes[name] = Node(self.spawn(name, arguments), https, peer)

    def restart_node(self, name):
        node = self.nodes[name]
        self.end(node.process)
        self.nodes[name] = node._replace(process=self.spawn(name, node.process.args))
        wait_for(f"{name} is ready", lambda: is_ready(node.peer))

    def wait_for_all(self, what, claim):
        for name in self.nodes:
            wait_for(f"{name} {what}", lambda name=name: claim(name))

    def rule_file(self, name, data):
        """Writes a rule for the path /NAME."""
        file = self.home / f"{name}.json"
        match = {"hosts": [HOST], "any": [{"path": {"prefix": f"/{name}"}}]}
        file.write_text(json.dumps({"id": name, "data": {"match": match, **data}}))
        return file

    def command_at(self, name, *arguments):
        command(self, *arguments, "--node", f"http://127.0.0.1:{self.nodes[name].peer}")

    def get(self, name, path):
        connection = socket.create_connection(("127.0.0.1", self.nodes[name].https), 20)
        with self.tls.wrap_socket(connection, server_hostname=HOST) as stream:
            stream.sendall(f"GET {path} HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n\r\n".encode())
            with http.client.HTTPResponse(stream) as response:
                response.begin()
                return Response(response.status, response.headers, response.read().decode())

    def logged_requests(self, name, path):
        complete_lines = (self.home / f"{name}.access").read_text().split("\n")[:-1]
        return [json.loads(line) for line in complete_lines if f'"{path}"' in line]

    def check(self):
        done = self.run("orchestrator", "check", "-o", "json")
        require(done.returncode in (0, 3), f"check: {done.stderr}")
        return done.returncode, json.loads(done.stdout)["details"]


class Client(threading.Thread):
    """Sends requests to all nodes, again and again. Like a load balancer, it can leave one out."""

    def __init__(self, fleet):
        super().__init__(daemon=True)
        self.fleet, self.stopping, self.requests, self.failures = fleet, threading.Event(), 0, []
        self.round, self.left_out = threading.Lock(), None
        self.start()

    def run(self):
        while not self.stopping.wait(0.05):
            with self.round:
                for name in self.fleet.nodes.keys() - {self.left_out}:
                    self.request(name, "/relayed")
                    self.request(name, "/cached")

    def request(self, name, path):
        self.requests += 1
        try:
            response = self.fleet.get(name, path)
            if response.status != 200:
                self.failures.append(f"{name}{path}: {response.status} {response.headers['proxy-status']}")
        except (OSError, http.client.HTTPException) as error:
            self.failures.append(f"{name}{path}: {error!r}")

    def leave_out(self, name):
        with self.round:
            self.left_out = name

    def require_success(self, when):
        require(self.is_alive() and self.requests, "the client sends no requests")
        require(not self.failures, f"{when}, requests failed: {dict(collections.Counter(self.failures))}")
        print(f"{when}: all {self.requests} requests so far succeeded")


def wait_for_check(fleet, what, claim):
    """Waits for a claim about the exit code and the problems of `check`, and prints its last problems."""
    problems = []

    def holds():
        code, problems[:] = fleet.check()
        return claim(code, problems)

    try:
        wait_for(what, holds, pause=0.5)
    finally:
        print(f"check: {json.dumps(problems, indent=2)}")


def is_clean(code, problems):
    return code == 0 and all(problem["severity"] == "notice" for problem in problems)


def names_only_the_token(code, problems):
    def is_token(problem):
        return all(words in problem["text"] for words in [EXPIRING_GROUP, "token", "expired"])

    def is_allowed(problem):
        is_fed = (problem["severity"], problem["kind"]) == ("warning", "node_fed_by_neighbour")
        is_not_renewed = problem["id"] == "certificate_expires:the own certificate"
        return problem["severity"] == "notice" or ((is_fed or is_not_renewed) and EXPIRING_GROUP in problem["text"])

    others = [problem for problem in problems if not is_allowed(problem)]
    return code == 3 and others and all(map(is_token, others))


def set_up(fleet):
    target = TargetServer(("127.0.0.1", 0), Target)
    threading.Thread(target=target.serve_forever, daemon=True).start()
    fleet.start_orchestrator("orchestrator", [])
    fleet.upload_certificate()
    for name in [*RELAYS, "iad1", "sin1"]:
        fleet.add_node(name, fleet.write_join_token(name, "--id", name, "--region", name[:3], "--valid", YEAR))
    for group, valid in [(LASTING_GROUP, YEAR), (EXPIRING_GROUP, "30d")]:
        token = fleet.write_group_token(group, valid)
        for number in [1, 2]:
            fleet.add_node(f"{group}-{number}", token)
    fleet.wait_for_all("is ready", lambda name: is_ready(fleet.nodes[name].peer))
    fleet.wait_for_all("knows the relays", lambda name: len(known_parents(fleet, fleet.nodes[name])) == len(RELAYS))
    targets = [{"url": f"http://127.0.0.1:{target.server_port}", "region": "fra", "via": "region"}]
    relayed = fleet.rule_file("relayed", {"targets": targets})
    cached = fleet.rule_file("cached", {"targets": targets, "filters": [{"cache": {}}]})
    command(fleet, "apply", relayed, cached, "--wait=all")
    wait_for_check(fleet, "check is clean", is_clean)


def require_day(fleet, day):
    def has_day(name):
        date = email.utils.parsedate_to_datetime(fleet.get(name, "/no-rule").headers["date"])
        return round((date.timestamp() - time.time()) / DAY) == day

    fleet.wait_for_all(f"has the date of day {day}", has_day)


def require_relays(fleet, label):
    path = f"/relayed/{label}"
    for name in fleet.nodes:
        require(fleet.get(name, path).status == 200, f"{name} does not reach the target")
    fleet.wait_for_all(f"has logged {path}", lambda name: fleet.logged_requests(name, path))
    for name in fleet.nodes.keys() - RELAYS:
        [entry] = fleet.logged_requests(name, path)
        require(entry.get("relay") in RELAYS, f"{name} used no relay: {entry}")


def require_rule(fleet, label):
    fleet.wait_for_all(f"serves the rule {label}", lambda name: fleet.get(name, f"/{label}").body == label)


def write_rule(fleet, writer, label):
    fleet.command_at(writer, "apply", fleet.rule_file(label, {"respond": {"body": label}}))
    require_rule(fleet, label)


def purge(fleet, writer, label):
    path, other, old = f"/cached/{label}/purged", f"/cached/{label}/kept", Target.edition

    def hits(name, path):
        response = fleet.get(name, path)
        # The node's own line follows that of its parent.
        return response.body == old and "; hit" in response.headers.get_all("cache-status", [""])[-1]

    fleet.wait_for_all("has cached the responses", lambda name: hits(name, path) and hits(name, other))
    Target.edition = label
    require(all(hits(name, path) for name in fleet.nodes), "a response left the cache before the purge")
    fleet.command_at(writer, "purge", f"https://{HOST}{path}")
    fleet.wait_for_all("has applied the purge", lambda name: fleet.get(name, path).body == label)
    require(all(hits(name, other) for name in fleet.nodes), "a response left the cache without a purge")


def exercise(fleet, writer, label):
    require_relays(fleet, label)
    write_rule(fleet, writer, label)
    purge(fleet, writer, label)
    print(f"{label}: the relays work, and a rule and a purge from {writer} reached all nodes")


def scenario(fleet):
    clock = Clock(fleet.home / "clock")
    set_up(fleet)
    client = Client(fleet)
    orchestrator, _, http_port = fleet.orchestrators["orchestrator"]
    fleet.end(orchestrator)

    for day, writer in WRITERS.items():
        clock.set_day(day)
        require_day(fleet, day)
        for name in fleet.nodes:
            client.leave_out(name)
            fleet.restart_node(name)
        client.leave_out(None)
        client.require_success(f"after the restarts of day {day}")
        exercise(fleet, writer, f"day-{day}")

    fleet.spawn("orchestrator", orchestrator.args)
    wait_for("the orchestrator is ready", lambda: is_ready(http_port))
    wait_for_check(fleet, "check names the expired token and nothing else", names_only_the_token)
    require_relays(fleet, "returned")
    client.require_success("after the orchestrator's return")

    fleet.write_group_token(EXPIRING_GROUP, YEAR)
    wait_for_check(fleet, "check is clean with the new token", is_clean)
    for day in WRITERS:
        label = f"day-{day}"
        wait_for(f"{label} is adopted", lambda label=label: label in command(fleet, "rule", "list"))
        require_rule(fleet, label)
    exercise(fleet, f"{EXPIRING_GROUP}-1", "renewed")
    client.require_success("with the new token")
    client.stopping.set()
    client.join()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--first-port", type=int, default=26000)
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    home = pathlib.Path(tempfile.mkdtemp(prefix="tradewind-outage-"))
    fleet = HttpsFleet(options.binary, home, options.first_port)
    try:
        scenario(fleet)
    except BaseException:
        print(f"the logs are in {home}", file=sys.stderr)
        raise
    finally:
        for process in list(fleet.processes):
            fleet.end(process, kill=True)
            # libfaketime removes its files only when a process ends normally.
            for file in pathlib.Path("/dev/shm").glob(f"*faketime_*_{process.pid}"):
                file.unlink()
    shutil.rmtree(home)
    print("passed")


if __name__ == "__main__":
    main()
