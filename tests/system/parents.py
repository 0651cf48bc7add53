#!/usr/bin/env python3
"""Simultaneous misses at all nodes of a fleet are one request at the target.

    tests/system/parents.py target/release/tradewind [--nodes 20] [--requests 1000]

The nodes are in four regions, and four of those in the target's region are parents. The target holds
its response until all requests have been sent. The same holds while no orchestrator runs, and after a
parent was killed. With `parent: none`, the target gets one request per node. Everything listens on loopback.
It needs a release build and an idle machine, because nodes avoid a parent that is silent for 1.5 s.
"""

import argparse
import json
import pathlib
import socket
import threading
import time
from typing import ClassVar

from harness.checks import require
from harness.fleet import Fleet, Node
from harness.targets import QuietHandler, TargetServer

REGIONS = ["fra", "iad", "sin", "syd"]
PARENTS = 4
BODY = b"x" * 10_000
# How long the target works on a response after the last request was sent.
RESPONSE_TIME = 1.0


class Target(QuietHandler):
    protocol_version = "HTTP/1.1"
    requests: ClassVar[list] = []
    may_respond = threading.Event()

    def do_GET(self):
        self.requests.append(self.path)
        self.may_respond.wait(30)
        self.send_response(200)
        self.send_header("cache-control", "max-age=600")
        self.send_header("content-length", str(len(BODY)))
        self.end_headers()
        self.wfile.write(BODY)


def start_node(fleet, name, is_parent):
    token = fleet.join_token(name, name[:3])
    fleet.start_node(name, "--join", token, "--traffic-threads", "2", "--access-log", "off", relay=is_parent)


def apply_rules(fleet, url):
    for name, parent in [("shop", "auto"), ("direct", "none")]:
        data = {
            "match": {"hosts": [f"{name}.test"]},
            "filters": [{"cache": {"parent": parent}}],
            "targets": [{"url": url, "region": REGIONS[0]}],
        }
        file = fleet.home / f"{name}.json"
        file.write_text(json.dumps({"id": name, "data": data}))
        fleet.run("apply", "-f", file, "--wait=all")


def miss_at_once(nodes, count, host, path):
    """Returns the number of requests at the target, and the parent that Cache-Status names."""
    Target.may_respond.clear()
    ports = [node.http_port for node in nodes.values()]
    clients = [socket.create_connection(("127.0.0.1", ports[at % len(ports)]), 60) for at in range(count)]
    for client in clients:
        client.sendall(f"GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n".encode())
    time.sleep(RESPONSE_TIME)
    Target.may_respond.set()
    for client in clients:
        with client, client.makefile("rb") as stream:
            head, _, body = stream.read().partition(b"\r\n\r\n")
        require(head.startswith(b"HTTP/1.1 200") and body == BODY, f"a response is wrong: {head}")
    asked = Target.requests.count(path)
    print(f"{path}: {count} misses at {len(nodes)} nodes, {asked} at the target")
    return asked, head.decode().partition('cache-status: "')[2].partition('"')[0]


def run(fleet, options):
    target = TargetServer(Target)
    orchestrator = fleet.start_orchestrator()
    for number in range(options.nodes):
        rank, region = divmod(number, len(REGIONS))
        name = f"{REGIONS[region]}{rank}"
        start_node(fleet, name, region == 0 and rank < PARENTS)
    fleet.wait_for_nodes("is ready", Node.is_ready)
    fleet.wait_for_nodes("knows the parents", lambda node: len(fleet.known_parents(node)) == PARENTS)
    apply_rules(fleet, target.url)

    nodes = fleet.nodes
    asked, _ = miss_at_once(nodes, options.requests, "direct.test", "/without-parents")
    require(asked == len(nodes), "without parents, each node asks the target once")
    asked, _ = miss_at_once(nodes, options.requests, "shop.test", "/with-parents")
    require(asked == 1, "the target is asked once")
    fleet.stop(orchestrator.process)
    asked, parent = miss_at_once(nodes, options.requests, "shop.test", "/without-orchestrator")
    require(asked == 1, "the target is asked once while no orchestrator runs")
    fleet.stop(nodes.pop(parent).process, kill=True)
    for number in range(PARENTS):
        asked, _ = miss_at_once(nodes, options.requests, "shop.test", f"/after-a-crash/{number}")
        require(asked == 1, "the target is asked once after a parent was killed")


def show_warnings(fleet):
    for log in sorted(fleet.home.glob("*.log")):
        for line in log.read_text().splitlines():
            if "parent cache" in line:
                print(f"{log.stem}: {line}")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--nodes", type=int, default=20, help="at least 13")
    parser.add_argument("--requests", type=int, default=1000)
    parser.add_argument("--first-port", type=int, default=24000)
    options = parser.parse_args()
    with Fleet(options.binary, "parents", options.first_port) as fleet:
        try:
            run(fleet, options)
        except BaseException:
            show_warnings(fleet)
            raise
    print("passed")


if __name__ == "__main__":
    main()
