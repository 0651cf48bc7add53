#!/usr/bin/env python3
"""Measures how fast changes of pools take effect in a large configuration.

    tests/system/pools.py target/release/tradewind [--services 1000] [--rate 20] [--seconds 30]

Each of four regions has a node, and for every service a route with `home` and a pool rule with 20
endpoints, as `sync --pools` writes them. Then single endpoints are replaced at a fixed rate. A change
is written through the node of its region to the orchestrator. It is timed from when it was due until
`/v1/explain` shows the new endpoint at all four nodes, so the figures include the time of asking.

The test fails if the 99th percentile is above --within-ms, or if a route gets a new version. All
addresses are on the loopback, and no request goes to an endpoint.
"""

import argparse
import concurrent.futures
import json
import math
import pathlib
import random
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request

REGIONS = ["fra", "iad", "sin", "gru"]
RULES_PER_WRITE = 500
POLL_INTERVAL = 0.02
TIMEOUT = 120
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def require(condition, message):
    if not condition:
        sys.exit(f"FAILED: {message}")


def wait_for(what, claim):
    deadline = time.monotonic() + TIMEOUT
    while not claim():
        require(time.monotonic() < deadline, f"after {TIMEOUT} s still not: {what}")
        time.sleep(POLL_INTERVAL)


def free_addresses(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]
    for one in sockets:
        one.close()
    return addresses


def call(address, path, body=None):
    data = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json"}
    request = urllib.request.Request(f"http://{address}{path}", data, headers)
    with HTTP.open(request, timeout=TIMEOUT) as response:
        return response.read().decode()


class Fleet:
    def __init__(self, binary, home):
        self.binary, self.home, self.processes = binary, home, []
        self.grpc, self.http, *others = free_addresses(2 + 2 * len(REGIONS))
        self.peers = dict(zip(REGIONS, others[::2], strict=True))
        self.traffic = dict(zip(REGIONS, others[1::2], strict=True))

    def spawn(self, name, *arguments):
        command = [self.binary, *arguments, "--data", self.home / name]
        with open(self.home / f"{name}.log", "wb") as log:
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def run(self, *arguments):
        command = [self.binary, *arguments, "--orchestrator", f"http://{self.grpc}"]
        return subprocess.run(command, capture_output=True, text=True, cwd=self.home, check=False)

    def start(self):
        self.spawn("orchestrator", "orchestrator", "--grpc-listen", self.grpc,
                   "--http-listen", self.http)
        for region, peer in self.peers.items():
            self.spawn(region, "node", "--id", region, "--region", region, "--peer-listen", peer,
                       "--listen", self.traffic[region], "--traffic-threads", "1",
                       "--orchestrator", f"http://{self.grpc}")
        wait_for("all nodes follow", lambda: self.connected() == len(REGIONS))

    def connected(self):
        nodes = json.loads(self.run("status", "-o", "json").stdout or "{}").get("nodes", [])
        return sum(node["connected"] for node in nodes)

    def apply(self, rules):
        file = self.home / "rules.json"
        for start in range(0, len(rules), RULES_PER_WRITE):
            file.write_text(json.dumps(rules[start:start + RULES_PER_WRITE]))
            done = self.run("apply", "-f", file, "--wait", "--timeout", f"{TIMEOUT}s")
            require(done.returncode == 0, done.stderr)

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()


def endpoint(service, region, number):
    return f"http://127.{1 + REGIONS.index(region)}.{service // 250}.{1 + service % 250}:{20000 + number}"


def pool_rule(service, region, numbers):
    targets = [{"url": endpoint(service, region, number), "region": region} for number in numbers]
    data = {"pool": {"name": f"prod/s{service}"}, "targets": targets}
    return {"id": f"{region}-pool.s{service}", "data": data}


def route(service, region):
    data = {"match": {"hosts": [f"s{service}.test"]}, "home": region,
            "targets": [{"pool": f"prod/s{service}"}]}
    return {"id": f"{region}-route.s{service}", "data": data}


def change(fleet, service, region, endpoints, due):
    """Replaces the first endpoint, and returns the seconds until all nodes have the new one."""
    rule = pool_rule(service, region, range(1, endpoints + 1))
    call(fleet.peers[region], f"/v1/configuration/{rule['id']}", {"data": rule["data"]})
    path, new = f"/v1/explain?url=http://s{service}.test/", endpoint(service, region, endpoints)
    for peer in fleet.peers.values():
        wait_for(f"{peer} has {new}", lambda peer=peer: f'"{new}"' in call(peer, path))
    return time.monotonic() - due


def measure(fleet, options):
    pairs = [(service, region) for service in range(options.services) for region in REGIONS]
    fleet.apply([pool_rule(*pair, range(options.endpoints)) for pair in pairs])
    fleet.apply([route(*pair) for pair in pairs])
    count = options.rate * options.seconds
    require(count <= len(pairs), "each pool rule changes once: use more services or fewer seconds")
    print(f"seed {options.seed}")
    futures, start = [], time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(64) as executor:
        for number, pair in enumerate(random.Random(options.seed).sample(pairs, count)):
            due = start + number / options.rate
            time.sleep(max(0, due - time.monotonic()))
            futures.append(executor.submit(change, fleet, *pair, options.endpoints, due))
    times = sorted(future.result() * 1000 for future in futures)
    p50, p99 = (times[math.ceil(share * count) - 1] for share in (0.5, 0.99))
    print(f"{count} changes among {2 * len(pairs)} rules: in force at all nodes after {p50:.0f} ms "
          f"(median), {p99:.0f} ms (p99), {times[-1]:.0f} ms (slowest)")

    rules = json.loads(fleet.run("rule", "list", "-o", "json").stdout)
    versions = [rule["version"] for rule in rules if "-route." in rule["id"]]
    require(versions == [1] * len(pairs), "a route has got a new version")
    changed = sum(rule["version"] == 2 for rule in rules)
    require(changed == count, f"the orchestrator has {changed} of {count} changes")
    print(f"all {len(versions)} routes still have version 1")
    require(p99 <= options.within_ms, f"the 99th percentile is above {options.within_ms} ms")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=lambda path: pathlib.Path(path).resolve())
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--endpoints", type=int, default=20, help="of a service in each region")
    parser.add_argument("--rate", type=int, default=20, help="changes per second")
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--within-ms", type=int, default=500)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        fleet = Fleet(options.binary, pathlib.Path(home))
        try:
            fleet.start()
            measure(fleet, options)
        finally:
            fleet.stop()


if __name__ == "__main__":
    main()
