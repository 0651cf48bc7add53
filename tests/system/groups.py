#!/usr/bin/env python3
"""Nodes of a group start at once with one token, and come and go without leaving a trace.

    tests/system/groups.py target/release/tradewind [--at-once 50] [--churn 1000] [--etcd]

1. --at-once nodes start together, and are ready within --ready-within seconds.
2. --churn nodes start and end, every second one by kill -9, while `check` runs all the time. It
   must never end with 3, and the ledger must get no record. Orders of certificates would be records.
3. The orchestrators restart. 15 minutes later, `status` lists the living nodes only.

With --etcd, two orchestrators share a store, and both are checked. Everything listens on loopback.
"""

import argparse
import collections
import json
import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

RETENTION = 15 * 60
# Nodes that stay all the time: a group that loses all its nodes is an error.
LIVING = 2
# Nodes that start together while others come and go. Their ports are used again at once.
BATCH = 10
TIMEOUT = 120
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))

Node = collections.namedtuple("Node", "process data ports")


def require(condition, message):
    if not condition:
        sys.exit(f"FAILED: {message}")


def wait_for(what, claim, timeout=TIMEOUT, pause=0.05):
    deadline = time.monotonic() + timeout
    while not claim():
        require(time.monotonic() < deadline, f"after {timeout} s still not: {what}")
        time.sleep(pause)


def is_ready(port):
    try:
        with HTTP.open(f"http://127.0.0.1:{port}/readyz", timeout=2):
            return True
    except OSError:
        return False


def free_ports(first):
    """Ports below the ephemeral range, which outgoing connections cannot take meanwhile."""
    for port in range(first, 32768):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        yield port


class Fleet:
    def __init__(self, binary, home, first_port):
        self.binary, self.home = binary, home
        self.ports = free_ports(first_port)
        self.released_ports = []
        self.processes = set()
        self.orchestrators = {}
        self.started = 0

    def spawn(self, log, command):
        with open(self.home / f"{log}.log", "ab") as out:
            process = subprocess.Popen(command, stdout=out, stderr=out, stdin=subprocess.DEVNULL)
        self.processes.add(process)
        return process

    def end(self, process, kill=False):
        process.kill() if kill else process.terminate()
        process.wait(TIMEOUT)
        self.processes.remove(process)

    def start_etcd(self):
        clients, peers = (f"http://127.0.0.1:{next(self.ports)}" for _ in range(2))
        self.spawn("etcd", [
            "etcd", "--data-dir", self.home / "etcd", "--initial-cluster", f"default={peers}",
            "--listen-client-urls", clients, "--advertise-client-urls", clients,
            "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
        ])  # fmt: skip
        return ["--store", clients.replace("http", "etcd"), "--keys", self.home / "keys"]

    def start_orchestrator(self, name, more):
        grpc, http = f"127.0.0.1:{next(self.ports)}", next(self.ports)
        command = [
            self.binary, "orchestrator", "--data", self.home / name, "--advertise", grpc,
            "--grpc-listen", grpc, "--http-listen", f"127.0.0.1:{http}", *more,
        ]  # fmt: skip
        self.orchestrators[name] = (self.spawn(name, command), grpc, http)
        wait_for(f"{name} is ready", lambda: is_ready(http))

    def restart_orchestrator(self, name):
        process, grpc, http = self.orchestrators[name]
        self.end(process)
        self.orchestrators[name] = (self.spawn(name, process.args), grpc, http)
        wait_for(f"{name} is ready", lambda: is_ready(http))

    def run(self, name, *arguments):
        command = [
            self.binary, *arguments, "--orchestrator", f"http://{self.orchestrators[name][1]}",
            "--token-file", self.home / name / "operator.token",
        ]  # fmt: skip
        environment = {**os.environ, "HOME": str(self.home)}
        return subprocess.run(command, capture_output=True, text=True, env=environment, check=False)

    def ok(self, name, *arguments):
        done = self.run(name, *arguments)
        require(done.returncode == 0, f"{arguments}: {done.stderr}")
        return done.stdout

    def statuses(self):
        return [json.loads(self.ok(name, "status", "-o", "json")) for name in self.orchestrators]

    def start_node(self):
        self.started += 1
        data = self.home / f"node-{self.started}"
        if not self.released_ports:
            self.released_ports.append((next(self.ports), next(self.ports)))
        traffic, peer = ports = self.released_ports.pop()
        command = [
            self.binary, "node", "--join", self.home / "token", "--data", data,
            "--listen", f"127.0.0.1:{traffic}", "--peer-listen", f"127.0.0.1:{peer}",
            "--traffic-threads", "1", "--drain-delay", "0s",
        ]  # fmt: skip
        return Node(self.spawn("nodes", command), data, ports)

    def start_nodes(self, count):
        nodes = [self.start_node() for _ in range(count)]
        for node in nodes:
            wait_for(f"{node.data.name} is ready", lambda node=node: is_ready(node.ports[1]))
        return nodes

    def remove_node(self, node, kill):
        self.end(node.process, kill)
        shutil.rmtree(node.data)
        self.released_ports.append(node.ports)

    def has_known_nodes(self, count):
        return all(len(status["nodes"]) == count for status in self.statuses())


class Checker(threading.Thread):
    """Runs `check` at every orchestrator, again and again."""

    def __init__(self, fleet):
        super().__init__(daemon=True)
        self.fleet, self.stopping, self.runs, self.failures = fleet, threading.Event(), 0, []
        self.start()

    def run(self):
        while not self.stopping.wait(0.25):
            for name in self.fleet.orchestrators:
                done = self.fleet.run(name, "check")
                self.runs += 1
                if done.returncode != 0:
                    self.failures.append(f"{name} ended with {done.returncode}: {done.stderr}")

    def finish(self):
        self.stopping.set()
        self.join()
        require(self.runs > 0 and not self.failures, "check at " + "\n".join(self.failures[:5]))
        print(f"check ended with 0 each of {self.runs} times")


def start_at_once(fleet, count, ready_within):
    begun = time.monotonic()
    nodes = fleet.start_nodes(count)
    took = time.monotonic() - begun
    print(f"{count} nodes were ready after {took:.1f} s")
    require(took <= ready_within, f"that is more than {ready_within} s")
    wait_for("all nodes are known", lambda: fleet.has_known_nodes(count))
    for node in nodes[LIVING:]:
        fleet.remove_node(node, kill=False)
    wait_for("nodes that said goodbye are forgotten", lambda: fleet.has_known_nodes(LIVING))


def come_and_go(fleet, count):
    for first in range(0, count, BATCH):
        nodes = fleet.start_nodes(min(BATCH, count - first))
        for number, node in enumerate(nodes, first):
            fleet.remove_node(node, kill=number % 2 == 1)
    # A long run outlasts the first of the lost nodes.
    wait_for(
        "only killed nodes are lost",
        lambda: all(0 < one["groups"][0]["lost"] <= count // 2 for one in fleet.statuses()),
    )
    print(f"{count} nodes came and went:\n{fleet.ok('one', 'status')}", end="")


def names(status):
    return [node["node"] for node in status["nodes"]]


def scenario(fleet, options):
    store = fleet.start_etcd() if options.etcd else []
    for name in ["one", "two"] if options.etcd else ["one"]:
        fleet.start_orchestrator(name, store)
    wait_for("all is well", lambda: fleet.run("one", "check").returncode == 0)
    (fleet.home / "token").write_text(fleet.ok("one", "join-token", "--group", "edge"))
    revision = fleet.statuses()[0]["revision"]

    checker = Checker(fleet)
    start_at_once(fleet, options.at_once, options.ready_within)
    living = names(fleet.statuses()[0])
    come_and_go(fleet, options.churn)
    checker.finish()

    for name in list(fleet.orchestrators):
        fleet.restart_orchestrator(name)
    wait_for(
        "the living nodes are back",
        lambda: all(one["groups"][0]["nodes"] == LIVING for one in fleet.statuses()),
    )
    require(all(one["groups"][0]["lost"] for one in fleet.statuses()), "lost nodes are not stored")
    if not options.no_wait:
        checker, begun = Checker(fleet), time.monotonic()
        wait_for("only the living are listed", lambda: fleet.has_known_nodes(LIVING), RETENTION + 30, 1)
        print(f"lost nodes were forgotten after {time.monotonic() - begun:.0f} s")
        checker.finish()
        for name in list(fleet.orchestrators):
            fleet.restart_orchestrator(name)
        require(all(names(one) == living for one in fleet.statuses()), "the store has more nodes")
    require(all(one["revision"] == revision for one in fleet.statuses()), "the ledger has grown")
    print("ok: the ledger has no record more")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--at-once", type=int, default=50)
    parser.add_argument("--ready-within", type=float, default=10)
    parser.add_argument("--churn", type=int, default=1000)
    parser.add_argument("--etcd", action="store_true")
    parser.add_argument("--no-wait", action="store_true", help="do not wait for the 15 minutes")
    parser.add_argument("--first-port", type=int, default=25000)
    options = parser.parse_args()
    require(options.at_once >= LIVING and options.churn >= 2, "too few nodes")
    sys.stdout.reconfigure(line_buffering=True)
    home = pathlib.Path(tempfile.mkdtemp(prefix="tradewind-groups-"))
    fleet = Fleet(options.binary, home, options.first_port)
    try:
        scenario(fleet, options)
    except BaseException:
        print(f"the logs are in {home}", file=sys.stderr)
        raise
    finally:
        for process in list(fleet.processes):
            fleet.end(process, kill=True)
    shutil.rmtree(home)


if __name__ == "__main__":
    main()
