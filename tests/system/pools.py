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
import time
import urllib.request

from harness.checks import require
from harness.fleet import HTTP, TIMEOUT, Fleet
from harness.waiting import wait_until

REGIONS = ["fra", "iad", "sin", "gru"]
RULES_PER_WRITE = 500
POLL_INTERVAL = 0.02


def call(node, path, body=None):
    data = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json"}
    request = urllib.request.Request(f"http://127.0.0.1:{node.status_port}{path}", data, headers)
    with HTTP.open(request, timeout=TIMEOUT) as response:
        return response.read().decode()


def start(fleet):
    orchestrator = fleet.start_orchestrator(secure=False)
    for region in REGIONS:
        fleet.start_node(region, "--id", region, "--region", region, "--traffic-threads", "1", *orchestrator.access)
    wait_until("all nodes follow", lambda: fleet.connected_nodes() == len(REGIONS), TIMEOUT)


def apply(fleet, rules):
    file = fleet.home / "rules.json"
    for first in range(0, len(rules), RULES_PER_WRITE):
        file.write_text(json.dumps(rules[first:first + RULES_PER_WRITE]))
        fleet.run("apply", "-f", file, "--wait", "--timeout", f"{TIMEOUT}s")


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
    call(fleet.nodes[region], f"/v1/configuration/{rule['id']}", {"data": rule["data"]})
    path, new = f"/v1/explain?url=http://s{service}.test/", endpoint(service, region, endpoints)
    for node in fleet.nodes.values():
        wait_until(f"{node.name} has {new}", lambda node=node: f'"{new}"' in call(node, path), TIMEOUT, POLL_INTERVAL)
    return time.monotonic() - due


def measure(fleet, options):
    pairs = [(service, region) for service in range(options.services) for region in REGIONS]
    apply(fleet, [pool_rule(*pair, range(options.endpoints)) for pair in pairs])
    apply(fleet, [route(*pair) for pair in pairs])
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

    rules = json.loads(fleet.run("rule", "list", "-o", "json"))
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
    with Fleet(options.binary, "pools") as fleet:
        start(fleet)
        measure(fleet, options)


if __name__ == "__main__":
    main()
