#!/usr/bin/env python3
"""Clients find a near, healthy node with the recipes of docs/guides/bring-clients.md.

Usage: tests/system/netns/arrival/run.py BINARY [PART...]

Each part starts a fleet of three regions in network namespaces, with the rules, commands and configurations
of the guide. The client is nearest to `sin`, and its second choice is `fra`. Without arguments all parts run.
A time over its limit fails the test at the end, so that all times are printed.

Needs root, ip, openssl, curl and dig, and Debian's gdnsd, pdns-server, pdns-backend-bind, unbound, bird2 and
haproxy.
"""

import argparse
import os
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from harness.processes import kill
from harness.waiting import wait_until
from netns.arrival.clients import Load
from netns.arrival.servers import (
    announcing,
    answer_for,
    gdnsd_states,
    haproxy_statuses,
    resolved,
    start_anycast,
    start_gdnsd,
    start_haproxy,
    start_powerdns,
)
from netns.arrival.world import (
    ALL_NODES,
    ANYCAST,
    NAME,
    NODES,
    ORCHESTRATOR,
    TARGETS,
    guide,
    world,
)

FRA, IAD, SIN = NODES["fra"], NODES["iad"], NODES["sin"]
# All limits are in seconds. The guide's times for DNS, with up to two seconds for rounding and for polling.
GDNSD_LIMIT, POWERDNS_LIMIT = 12, 10
# The loop's time and the hold time, with two seconds for polling.
LOOP_LIMIT, HOLD_LIMIT = 7, 11
DRAIN_LIMIT = 75
# Two checks of a target, each after 2 s ± 10 %, and the timeout of the second.
ISOLATION_LIMIT = 20 + 2 * 2.2 + 1

times = []


def record(what, seconds, limit):
    line = f"{what}: {seconds:.1f} s (limit {limit:g} s)" + (" TOO SLOW" if seconds > limit else "")
    print(f"arrival: {line}", flush=True)
    times.append((line, seconds <= limit))


def measure(what, claim, since, limit):
    wait_until(what, claim, round(3 * limit))
    record(what, time.monotonic() - since, limit)


def holds(claim, what, seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        assert claim(), f"not for {seconds:.0f} s: {what}"
        time.sleep(0.5)
    print(f"arrival: for {seconds:.0f} s, {what}", flush=True)


def each_network_gets_its_region(fleet):
    for network, nodes in [("172.16.0.0/24", FRA), ("172.17.0.0/24", IAD), ("172.18.0.0/24", SIN)]:
        assert answer_for(fleet, network) == nodes, f"{network}: {fleet.client.said}"


def kill_all_targets(fleet):
    for address in TARGETS.values():
        kill(fleet.processes[address])
    wait_until("no node is ready", lambda: fleet.all_answer(ALL_NODES, 503))


def kill_region_without_orchestrator(fleet, server, limit):
    kill(fleet.processes[ORCHESTRATOR])
    holds(lambda: resolved(fleet) == SIN, "the loss of the orchestrator moves no client", 12)
    begun = fleet.power_off(SIN)
    measure(f"{server}: unbound leaves a killed region", lambda: resolved(fleet) != SIN, begun, limit)
    # One answer may be from between the last checks of the two nodes.
    measure(f"{server}: unbound names the next region", lambda: resolved(fleet) == FRA, begun, limit)
    assert fleet.fetch(), fleet.client.said


def checkers(fleet):
    """HAProxy and gdnsd see ready nodes as up with their default requests. A drain leaves /readyz alone."""
    start_gdnsd(fleet)
    each_network_gets_its_region(fleet)
    start_haproxy(fleet)

    def sees(region, expected):
        found = [haproxy_statuses(fleet, backend, region) for backend in ("http", "https", "readyz")]
        return found == [{status} for status in expected]

    wait_until("HAProxy sees all nodes as up", lambda: all(sees(region, ["200"] * 3) for region in NODES))
    fleet.operator.does(guide("arrival drain"))
    wait_until("HAProxy sees the drain", lambda: sees("sin", ["503", "503", "200"]))
    holds(lambda: sees("sin", ["503", "503", "200"]) and sees("fra", ["200"] * 3), "only `ready` in sin fails", 5)
    fleet.operator.does(guide("arrival undrain"))
    wait_until("HAProxy sees the end of the drain", lambda: sees("sin", ["200"] * 3))
    kill(fleet.processes[ORCHESTRATOR])
    fleet.operator.does(guide("arrival drain at a node"))
    wait_until("HAProxy sees a drain that was written at a node", lambda: sees("sin", ["503", "503", "200"]))


def start_pinned_http2_client(fleet):
    """A client that ignores DNS, and sends requests for longer than a minute. Returns its process and log."""
    fleet.client.starts(
        f"curl -sS --http2 --rate 2/s --cacert {fleet.certificate} --resolve {NAME}:443:{SIN[0]} -o /dev/null "
        f"-w '%{{http_version}} %{{http_code}} %{{num_connects}}\\n' 'https://{NAME}/[1-150]'"
    )
    return fleet.client.running[-1]


def drain(fleet):
    """A drained region loses its clients without a failed request, and stays drained after a restart."""
    start_gdnsd(fleet)
    loads = [Load(fleet, "curl"), Load(fleet, "keep-alive", 6)]
    pinned, pinned_log = start_pinned_http2_client(fleet)
    holds(lambda: resolved(fleet) == SIN, "clients go to sin", 3)
    begun = time.monotonic()
    fleet.operator.does(guide("arrival drain"))
    measure("gdnsd: unbound leaves a drained region", lambda: resolved(fleet) == FRA, begun, GDNSD_LIMIT)
    holds(lambda: resolved(fleet) == FRA, "the name stays with fra", begun + DRAIN_LIMIT + 5 - time.monotonic())

    assert pinned.wait(60) == 0, Path(pinned_log).read_text()
    lines = [line.split() for line in Path(pinned_log).read_text().splitlines()]
    assert len(lines) == 150 and all(line[:2] == ["2", "200"] for line in lines), lines
    assert sum(int(line[2]) for line in lines) > 1, "the node has not closed the HTTP/2 connection"

    for address in SIN:
        kill(fleet.processes[address])
        fleet.start_node(address)
    wait_until("the nodes of sin have restarted", lambda: fleet.all_answer(SIN, 200, "/readyz", 7500))
    holds(lambda: fleet.all_answer(SIN, 503) and resolved(fleet) == FRA, "sin stays drained after a restart", 15)
    for load in loads:
        requests = load.end()
        before = [request for request in requests if request.time < begun]
        assert {request.node for request in before} <= set(SIN) and requests[-1].node in FRA
        if load.kind == "keep-alive":
            assert len({request.connection for request in before}) == 6, "the clients do not keep connections"
        last = max(request.time for request in requests if request.node in SIN)
        record(f"drain: the last request of {load.kind} in the region", last - begun, DRAIN_LIMIT)

    fleet.operator.does(guide("arrival undrain"))
    wait_until("the clients return", lambda: resolved(fleet) == SIN)


def stop(fleet):
    """With the guide's --drain-delay, a node that DNS names directly stops without a failed request."""
    start_gdnsd(fleet)
    load = Load(fleet, "curl", 2)
    holds(lambda: resolved(fleet) == SIN, "clients go to sin", 3)
    begun = time.monotonic()
    for address in SIN:
        fleet.processes[address].terminate()
    for address in SIN:
        assert fleet.processes[address].wait(60) == 0
    holds(lambda: resolved(fleet) == FRA, "the name stays with fra", 3)
    last = max(request.time for request in load.end() if request.node in SIN)
    record("stop: the last request at a stopping node", last - begun, GDNSD_LIMIT)


def outage(fleet):
    """A killed region loses its clients while no orchestrator runs."""
    start_gdnsd(fleet)
    kill_region_without_orchestrator(fleet, "gdnsd", GDNSD_LIMIT)


def targets(fleet, kind="direct"):
    """A region keeps its clients while it reaches any target, and the name outlasts all targets."""
    start_gdnsd(fleet)
    kill(fleet.processes[TARGETS["sin"]])
    holds(lambda: fleet.all_answer(SIN, 200) and resolved(fleet) == SIN, "sin stays without its own target", 26)
    assert fleet.fetch() in (TARGETS["fra"], TARGETS["iad"]), fleet.client.said
    fleet.start_target("sin")
    wait_until("the target of sin is used again", lambda: fleet.fetch() == TARGETS["sin"], 60)

    begun = time.monotonic()
    kill(fleet.processes[TARGETS["sin"]])
    fleet.isolate("sin")
    what = f"gdnsd: unbound leaves an isolated region ({kind} targets)"
    measure(what, lambda: resolved(fleet) == FRA, begun, ISOLATION_LIMIT)
    assert fleet.all_answer(SIN, 503) and fleet.all_answer(FRA + IAD, 200)
    fleet.isolate("sin", "del")
    wait_until("the clients return", lambda: resolved(fleet) == SIN, 90)

    kill_all_targets(fleet)
    wait_until("gdnsd sees all nodes as down", lambda: gdnsd_states(fleet) == {"DOWN"})
    holds(lambda: resolved(fleet), "the name has addresses although all targets are dead", 8)


def relays(fleet):
    """The same as `targets`, with targets behind relays."""
    targets(fleet, "relayed")


def powerdns(fleet):
    """PowerDNS moves clients after a drain and after an outage, and answers when all targets are dead."""
    start_powerdns(fleet)
    # No query needs another region for so long that its checks would end without the guide's `for` loop.
    holds(lambda: resolved(fleet) == SIN, "clients go to sin", 14)
    begun = time.monotonic()
    fleet.operator.does(guide("arrival drain"))

    def has_moved():
        assert answer_for(fleet, "172.18.0.0/24") != ALL_NODES, "PowerDNS had not checked the next region"
        return resolved(fleet) == FRA

    measure("PowerDNS: unbound leaves a drained region", has_moved, begun, POWERDNS_LIMIT)
    fleet.operator.does(guide("arrival undrain"))
    wait_until("the clients return", lambda: resolved(fleet) == SIN)
    each_network_gets_its_region(fleet)
    kill_region_without_orchestrator(fleet, "PowerDNS", POWERDNS_LIMIT)
    for address in TARGETS.values():
        kill(fleet.processes[address])
    wait_until("the name has all addresses when all targets are dead", lambda: resolved(fleet) == ALL_NODES, 45)


def anycast(fleet):
    """BIRD withdraws the routes of drained and dead nodes, and keeps all routes when the targets are dead."""
    fleet.apply(guide("anycast rule"))
    loops = start_anycast(fleet)

    def is_served_by(nodes):
        route = fleet.router.tries(f"ip route show {ANYCAST}").split()
        return any(node in route for node in nodes) and fleet.fetch(f"--resolve {NAME}:443:{ANYCAST}")

    wait_until("sin serves the anycast address", lambda: is_served_by(SIN))
    begun = time.monotonic()
    fleet.operator.does(guide("arrival drain"))
    measure("BIRD: a drained region has no route", lambda: announcing(fleet) == FRA + IAD, begun, LOOP_LIMIT)
    wait_until("another region serves the anycast address", lambda: is_served_by(FRA + IAD))
    fleet.operator.does(guide("arrival undrain"))
    wait_until("the routes return", lambda: announcing(fleet) == ALL_NODES)

    kill_all_targets(fleet)
    holds(lambda: announcing(fleet) == ALL_NODES, "BIRD keeps its routes although all targets are dead", 10)

    kill(fleet.processes[ORCHESTRATOR])
    begun = time.monotonic()
    kill(fleet.processes[SIN[0]])
    measure("BIRD: a killed node has no route", lambda: announcing(fleet) == FRA + IAD + SIN[1:], begun, LOOP_LIMIT)
    begun = fleet.power_off(SIN[1:])
    measure("BIRD: a dead machine has no route", lambda: announcing(fleet) == FRA + IAD, begun, HOLD_LIMIT)
    loops[IAD[1]].terminate()
    wait_until("a stopped script withdraws its route", lambda: announcing(fleet) == FRA + IAD[:1])


PARTS = {part.__name__: part for part in [checkers, drain, stop, outage, targets, relays, powerdns, anycast]}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"there is no part {min(unknown)}; choose from {', '.join(PARTS)}")
    os.environ["PATH"] += ":/usr/sbin"
    for name in arguments.parts or PARTS:
        print(f"arrival: === {name}: {PARTS[name].__doc__}", flush=True)
        with world(arguments.binary, relayed=name == "relays") as fleet:
            PARTS[name](fleet)
    print("arrival: all claims hold; the times were:", *(line for line, _ in times), sep="\n  ")
    if not all(is_in_time for _, is_in_time in times):
        sys.exit("arrival: a time is over its limit")


if __name__ == "__main__":
    main()
