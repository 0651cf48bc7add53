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
import json
import os
import shutil
import sys
import threading
import time

from harness.checks import require
from harness.fleet import TIMEOUT, Fleet
from harness.waiting import wait_until

RETENTION = 15 * 60
# Nodes that stay all the time: a group that loses all its nodes is an error.
LIVING = 2
# Nodes that start together while others come and go. Their ports are used again at once.
BATCH = 10


class Group:
    """Starts and removes nodes that join with the same token."""

    def __init__(self, fleet, token):
        self.fleet, self.token = fleet, token
        self.started = 0
        self.released_ports = []

    def start_node(self):
        self.started += 1
        flags = ["--join", self.token, "--traffic-threads", "1", "--drain-delay", "0s"]
        ports = self.released_ports.pop() if self.released_ports else None
        return self.fleet.start_node(f"node-{self.started}", *flags, ports=ports, log="nodes")

    def start_nodes(self, count):
        nodes = [self.start_node() for _ in range(count)]
        for node in nodes:
            node.wait_until_ready()
        return nodes

    def remove_node(self, node, kill):
        self.fleet.stop(node.process, kill)
        del self.fleet.nodes[node.name]
        shutil.rmtree(self.fleet.home / node.name)
        self.released_ports.append((node.http_port, node.status_port))


def start_etcd(fleet):
    """Returns the flags with which an orchestrator uses this store."""
    clients, peers = (f"http://127.0.0.1:{next(fleet.ports)}" for _ in range(2))
    fleet.spawn("etcd", [
        "etcd", "--data-dir", fleet.home / "etcd", "--initial-cluster", f"default={peers}",
        "--listen-client-urls", clients, "--advertise-client-urls", clients,
        "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
    ])  # fmt: skip
    return ["--store", clients.replace("http", "etcd"), "--keys", fleet.home / "keys"]


def statuses(fleet):
    return [json.loads(fleet.run("status", "-o", "json", at=name)) for name in fleet.orchestrators]


def has_known_nodes(fleet, count):
    return all(len(status["nodes"]) == count for status in statuses(fleet))


class Checker(threading.Thread):
    """Runs `check` at every orchestrator, again and again."""

    def __init__(self, fleet):
        super().__init__(daemon=True)
        self.fleet, self.stopping, self.runs, self.failures = fleet, threading.Event(), 0, []
        self.start()

    def run(self):
        while not self.stopping.wait(0.25):
            for name in self.fleet.orchestrators:
                done = self.fleet.attempt("check", at=name)
                self.runs += 1
                if done.returncode != 0:
                    self.failures.append(f"{name} ended with {done.returncode}: {done.stderr}")

    def finish(self):
        self.stopping.set()
        self.join()
        require(self.runs > 0 and not self.failures, "check at " + "\n".join(self.failures[:5]))
        print(f"check ended with 0 each of {self.runs} times")


def start_at_once(fleet, group, count, ready_within):
    begun = time.monotonic()
    nodes = group.start_nodes(count)
    took = time.monotonic() - begun
    print(f"{count} nodes were ready after {took:.1f} s")
    require(took <= ready_within, f"that is more than {ready_within} s")
    wait_until("all nodes are known", lambda: has_known_nodes(fleet, count), TIMEOUT)
    for node in nodes[LIVING:]:
        group.remove_node(node, kill=False)
    wait_until("nodes that said goodbye are forgotten", lambda: has_known_nodes(fleet, LIVING), TIMEOUT)


def come_and_go(fleet, group, count):
    for first in range(0, count, BATCH):
        nodes = group.start_nodes(min(BATCH, count - first))
        for number, node in enumerate(nodes, first):
            group.remove_node(node, kill=number % 2 == 1)
    # A long run outlasts the first of the lost nodes.
    wait_until(
        "only killed nodes are lost",
        lambda: all(0 < one["groups"][0]["lost"] <= count // 2 for one in statuses(fleet)),
        TIMEOUT,
    )
    print(f"{count} nodes came and went:\n{fleet.run('status')}")


def names(status):
    return [node["node"] for node in status["nodes"]]


def scenario(fleet, options):
    store = start_etcd(fleet) if options.etcd else []
    for name in ["one", "two"] if options.etcd else ["one"]:
        fleet.start_orchestrator(*store, name=name)
    wait_until("all is well", lambda: fleet.attempt("check").returncode == 0, TIMEOUT)
    (fleet.home / "token").write_text(fleet.run("join-token", "--group", "edge"))
    group = Group(fleet, fleet.home / "token")
    revision = statuses(fleet)[0]["revision"]

    checker = Checker(fleet)
    start_at_once(fleet, group, options.at_once, options.ready_within)
    living = names(statuses(fleet)[0])
    come_and_go(fleet, group, options.churn)
    checker.finish()

    for orchestrator in fleet.orchestrators.values():
        fleet.restart(orchestrator)
    wait_until(
        "the living nodes are back",
        lambda: all(one["groups"][0]["nodes"] == LIVING for one in statuses(fleet)),
        TIMEOUT,
    )
    require(all(one["groups"][0]["lost"] for one in statuses(fleet)), "lost nodes are not stored")
    if not options.no_wait:
        checker, begun = Checker(fleet), time.monotonic()
        wait_until("only the living are listed", lambda: has_known_nodes(fleet, LIVING), RETENTION + 30, 1)
        print(f"lost nodes were forgotten after {time.monotonic() - begun:.0f} s")
        checker.finish()
        for orchestrator in fleet.orchestrators.values():
            fleet.restart(orchestrator)
        require(all(names(one) == living for one in statuses(fleet)), "the store has more nodes")
    require(all(one["revision"] == revision for one in statuses(fleet)), "the ledger has grown")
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
    with Fleet(options.binary, "groups", options.first_port) as fleet:
        scenario(fleet, options)


if __name__ == "__main__":
    main()
