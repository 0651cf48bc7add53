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
import sys
import threading
import time

from harness.checks import require
from harness.fleet import TIMEOUT, Node
from harness.https_fleet import HOST, HttpsFleet
from harness.targets import TargetServer
from harness.waiting import wait_until

DAY = 24 * 60 * 60
YEAR = "365d"
RELAYS = ["fra1", "fra2"]
LASTING_GROUP, EXPIRING_GROUP = "edge-iad", "edge-sin"
# The days of the restarts, and the node at which a rule and a purge are then written.
WRITERS = {3: "fra1", 8: "sin1", 100: f"{LASTING_GROUP}-1"}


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


def write_group_token(fleet, group, valid):
    return fleet.write_join_token(group, "--group", group, "--region", group[-3:], "--valid", valid, "--write", "*")


def run_at_node(fleet, name, *arguments):
    fleet.run(*arguments, "--node", f"http://127.0.0.1:{fleet.nodes[name].status_port}")


def check(fleet):
    done = fleet.attempt("check", "-o", "json")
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
        code, problems[:] = check(fleet)
        return claim(code, problems)

    try:
        wait_until(what, holds, TIMEOUT, interval=0.5)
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
    target = TargetServer(Target)
    fleet.start_orchestrator()
    fleet.upload_certificate()
    for name in [*RELAYS, "iad1", "sin1"]:
        token = fleet.write_join_token(name, "--id", name, "--region", name[:3], "--valid", YEAR)
        fleet.start_https_node(name, token, relay=name in RELAYS)
    for group, valid in [(LASTING_GROUP, YEAR), (EXPIRING_GROUP, "30d")]:
        token = write_group_token(fleet, group, valid)
        for number in [1, 2]:
            fleet.start_https_node(f"{group}-{number}", token)
    fleet.wait_for_nodes("is ready", Node.is_ready)
    fleet.wait_for_nodes("knows the relays", lambda node: len(fleet.known_parents(node)) == len(RELAYS))
    targets = [{"url": target.url, "region": "fra", "via": "region"}]
    relayed = fleet.rule_file("relayed", {"targets": targets})
    cached = fleet.rule_file("cached", {"targets": targets, "filters": [{"cache": {}}]})
    fleet.run("apply", relayed, cached, "--wait=all")
    wait_for_check(fleet, "check is clean", is_clean)


def require_day(fleet, day):
    def has_day(node):
        date = email.utils.parsedate_to_datetime(fleet.get(node.name, "/no-rule").headers["date"])
        return round((date.timestamp() - time.time()) / DAY) == day

    fleet.wait_for_nodes(f"has the date of day {day}", has_day)


def require_relays(fleet, label):
    path = f"/relayed/{label}"
    for name in fleet.nodes:
        require(fleet.get(name, path).status == 200, f"{name} does not reach the target")
    fleet.wait_for_nodes(f"has logged {path}", lambda node: fleet.logged_requests(node.name, path))
    for name in fleet.nodes.keys() - RELAYS:
        [entry] = fleet.logged_requests(name, path)
        require(entry.get("relay") in RELAYS, f"{name} used no relay: {entry}")


def require_rule(fleet, label):
    fleet.wait_for_nodes(f"serves the rule {label}", lambda node: fleet.get(node.name, f"/{label}").body == label)


def write_rule(fleet, writer, label):
    run_at_node(fleet, writer, "apply", fleet.rule_file(label, {"respond": {"body": label}}))
    require_rule(fleet, label)


def purge(fleet, writer, label):
    path, other, old = f"/cached/{label}/purged", f"/cached/{label}/kept", Target.edition

    def hits(name, path):
        response = fleet.get(name, path)
        # The node's own line follows that of its parent.
        return response.body == old and "; hit" in response.headers.get_all("cache-status", [""])[-1]

    fleet.wait_for_nodes("has cached the responses", lambda node: hits(node.name, path) and hits(node.name, other))
    Target.edition = label
    require(all(hits(name, path) for name in fleet.nodes), "a response left the cache before the purge")
    run_at_node(fleet, writer, "purge", f"https://{HOST}{path}")
    fleet.wait_for_nodes("has applied the purge", lambda node: fleet.get(node.name, path).body == label)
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
    orchestrator = fleet.orchestrators["orchestrator"]
    fleet.stop(orchestrator.process)

    for day, writer in WRITERS.items():
        clock.set_day(day)
        require_day(fleet, day)
        for name in fleet.nodes:
            client.leave_out(name)
            fleet.restart(fleet.nodes[name])
        client.leave_out(None)
        client.require_success(f"after the restarts of day {day}")
        exercise(fleet, writer, f"day-{day}")

    fleet.respawn(orchestrator)
    orchestrator.wait_until_ready()
    wait_for_check(fleet, "check names the expired token and nothing else", names_only_the_token)
    require_relays(fleet, "returned")
    client.require_success("after the orchestrator's return")

    write_group_token(fleet, EXPIRING_GROUP, YEAR)
    wait_for_check(fleet, "check is clean with the new token", is_clean)
    for day in WRITERS:
        label = f"day-{day}"
        wait_until(f"{label} is adopted", lambda label=label: label in fleet.run("rule", "list"), TIMEOUT)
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
    with HttpsFleet(options.binary, "outage", options.first_port) as fleet:
        try:
            scenario(fleet)
        finally:
            for process in list(fleet.processes):
                fleet.stop(process, kill=True)
                # libfaketime removes its files only when a process ends normally.
                for file in pathlib.Path("/dev/shm").glob(f"*faketime_*_{process.pid}"):
                    file.unlink()
    print("passed")


if __name__ == "__main__":
    main()
