#!/usr/bin/env python3
"""One fleet with all features, set up as the manual says, goes through every procedure under mixed traffic.

Usage: tests/system/netns/whole_fleet/run.py BINARY [--outage SECONDS] [--seed N] [--logs DIRECTORY]

The fleet has three regions behind gdnsd, three orchestrators on etcd, nodes from the tokens of groups, pools,
relays, a certificate from pebble, and a site with authentication, a shared rate limit, compression and a cache
with parents. It rolls out a change, drains a region, purges, rotates its keys, loses all orchestrators, and
hot-restarts every node. During the whole run no GET may fail, no stranger may get in, no user may get the response of
another user, and nothing may be served after its purge was confirmed.

Needs root, ip, openssl, curl, dig, etcd, pebble, gdnsd and unbound.
"""

import argparse
import random
import re
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from harness.waiting import wait_until
from netns.arrival.world import ALL_NODES, NAME, NODES, TARGETS, guide, replaced
from netns.network import documented
from netns.whole_fleet.rules import pools, ready, routes, site
from netns.whole_fleet.target import SECTIONS
from netns.whole_fleet.traffic import Traffic
from netns.whole_fleet.world import (
    ORCHESTRATORS,
    SPARE,
    TIMEOUT,
    fleet_of,
    replace_file,
    say,
)

NETWORKS = {"fra": "192.0.2.0/24", "iad": "198.51.100.0/24", "sin": "203.0.113.0/24"}
# Clients leave a drained region within this many seconds, says docs/guides/bring-clients.md.
DRAIN_TIME = 75
PURGE_URLS = " ".join(f"https://{NAME}{section}/product" for section in SECTIONS)
PURGE_PREFIXES = f"--host {NAME} " + " ".join(f"--prefix {section}/img" for section in SECTIONS)
PURGE_TAGS = f"--host {NAME} --tag prices --tag members"


def distribute_tokens(fleet):
    """Writes a new token of each group into the `--join` files of its machines."""
    for region, addresses in NODES.items():
        flags = f"--group edge-{region} --region {region} --from {NETWORKS[region]} --write tradewind.drain."
        token = fleet.operator.does(f"tradewind join-token {flags}")
        for address in addresses + [SPARE] * (region == "sin"):
            replace_file(Path(fleet.at[address].home, "token"), token)


def node_command(region):
    """The nodes of `fra` and `sin` are parents, and those of `sin` are relays as well."""
    command = replaced(guide("arrival node").strip(), "TOKEN", "./token")
    command += f" --seed http://edge-{region}.internal:7500 --hot-restart ./hot-restart.sock"
    return command if region == "iad" else f"{command} --relay-listen :7600"


def set_up(fleet):
    fleet.start_orchestrators()
    distribute_tokens(fleet)
    for region, addresses in NODES.items():
        for address in addresses:
            fleet.node_commands[address] = node_command(region)
            fleet.start_node(address)
    fleet.wait_for_nodes(len(ALL_NODES))
    fleet.apply([*pools(), *routes(), site(fleet.users()), ready()])
    fleet.start_dns()
    fleet.order_certificate()
    fleet.wait_until_all_is_well()
    assert fleet.at[NODES["fra"][0]].tries(f"curl -s -m 2 http://{TARGETS['sin']}:8080/home") is None
    parents_shield_the_targets(fleet, ALL_NODES)


def parents_shield_the_targets(fleet, nodes):
    """Misses at all nodes are one request at the target. An overloaded parent may be skipped, so this is repeated."""

    def asked_once():
        query = random.getrandbits(32)
        paths = [f"/media/product?{query}", f"/stock/members?{query}"]
        responses = [response for address in nodes for response in fleet.get(address, paths)]
        asked = (fleet.shared / "requests").read_text().splitlines()
        repeated = [path for path in paths if asked.count(path) != 1]
        for path in repeated:
            caches = [response["cache"] for response in responses if response["path"] == path]
            say(f"the target was asked {asked.count(path)} times for {path}: {caches}")
        return not repeated

    wait_until("the targets are asked once for all nodes", asked_once, TIMEOUT)


def roll_out(fleet, traffic):
    """Moves `/stock` to another pool behind the relays, and purges while the nodes differ in their versions."""
    begun = time.monotonic()
    fleet.apply(routes(release="2", stock="stock-next"), "--rollout --stages node,regions --stage-time 5s")
    fleet.operator.does("tradewind rollout pause stock")
    wait_until("the first stage", lambda: traffic.since(begun, release="2"), TIMEOUT)
    ports = sorted(response["port"] for response in fleet.get_everywhere(["/stock/product"]))
    assert ports == [8080] * (len(ALL_NODES) - 1) + [8081], ports
    traffic.purge(["product"], PURGE_URLS)
    fleet.operator.does("tradewind rollout resume stock")
    fleet.wait_for_rollout("stock")
    wait_until("the new pool", lambda: {one["port"] for one in fleet.get_everywhere(["/stock/product"])} == {8081}, TIMEOUT)


def drain(fleet, traffic):
    assert traffic.since(0, region="sin", kind="visitor")[-1]["node"] in NODES["sin"]
    fleet.operator.does(guide("arrival drain"))
    drained = time.monotonic()
    fleet.wait_for_dns("sin", "fra")
    return drained


def undrain(fleet, traffic, drained):
    """The clients have left the region, whose nodes are still the relays and parents of the others."""
    time.sleep(max(0, drained + DRAIN_TIME - time.monotonic()))
    traffic.wait_for_all_kinds()
    late = {request["node"] for request in traffic.since(drained + DRAIN_TIME, region="sin")}
    assert late <= set(NODES["fra"]), f"clients still use {late}"
    assert fleet.all_answer(NODES["sin"], 503)
    fleet.operator.does(guide("arrival undrain"))
    fleet.wait_for_dns("sin", "sin")


def purge(traffic):
    traffic.purge(["img/logo"], PURGE_PREFIXES)
    traffic.purge(["prices", "members"], PURGE_TAGS)
    traffic.purge(["product", "account", "cart"], f"--host {NAME} --all")


def rotate_keys(fleet, traffic):
    def command(mark):
        return documented(mark, "docs/operate/access-control.md")

    certificate = fleet.served_certificate(ALL_NODES[0])
    fleet.operator.does("cp orchestrator/operator.token former.token")
    fleet.operator.does(command("rotate the keys"))
    fleet.copy_keys()
    for name in ORCHESTRATORS:
        fleet.stop_orchestrator(name)
        fleet.start_orchestrator(name)
    distribute_tokens(fleet)
    fleet.wait_for_nodes(len(ALL_NODES))
    assert fleet.operator.tries("tradewind rule list --token-file former.token"), fleet.operator.said
    try:
        wait_until("new credentials", lambda: "edge-" not in (fleet.operator.tries("tradewind keys") or "edge-"), TIMEOUT)
    finally:
        say(fleet.operator.said.strip())
    # As the manual says, WebSockets from before the renewal get time to finish.
    traffic.wait_for_all_kinds()
    # The former token of the operator is listed, because it was used within the last day.
    fleet.operator.does(command("retire the keys").strip() + " --yes")
    assert fleet.operator.tries("tradewind rule list --token-file former.token") is None, "a retired key is accepted"
    fleet.wait_for_certificate(former=certificate)


def is_provisional(fleet):
    return "provisional" in (fleet.client.tries(f"curl -sf -m 5 'http://{SPARE}:7500/readyz?verbose'") or "")


def join_at_a_seed(fleet):
    fleet.node_commands[SPARE] = node_command("sin")
    fleet.start_node(SPARE)
    wait_until("the new node is ready", lambda: is_provisional(fleet) and fleet.all_answer([SPARE], 200), TIMEOUT)
    replace_file(fleet.shared / "nodes", " ".join([*ALL_NODES, SPARE]))


def outage(fleet, traffic, seconds):
    """Without any orchestrator, the fleet purges, admits a node, drains a region and hot-restarts nodes."""
    at_a_node = f"--node http://{NODES['iad'][0]}:7500"
    for name in ORCHESTRATORS:
        fleet.stop_orchestrator(name)
    begun = time.monotonic()
    assert fleet.operator.tries("tradewind status") is None, "an orchestrator still answers"
    traffic.purge(["product"], f"{PURGE_URLS} {at_a_node}")
    traffic.step("outage: a node joins")
    join_at_a_seed(fleet)
    traffic.purge(["prices", "members"], f"{PURGE_TAGS} {at_a_node}")
    traffic.step("outage: a region is drained")
    fleet.operator.does(guide("arrival drain at a node"))
    fleet.wait_for_dns("sin", "fra")
    wait_until("the new node is drained", lambda: fleet.all_answer([SPARE], 503), TIMEOUT)
    fleet.operator.does(f"{guide('arrival undrain').strip()} {at_a_node}")
    fleet.wait_for_dns("sin", "sin")
    traffic.step("outage: hot restarts of a relay and the new node")
    for address in (NODES["sin"][0], SPARE):
        fleet.hot_restart(address)
    traffic.step("outage: waiting")
    time.sleep(max(0, begun + seconds - time.monotonic()))
    traffic.purge(["img/logo"], f"{PURGE_PREFIXES} {at_a_node}")
    parents_shield_the_targets(fleet, ALL_NODES)
    assert is_provisional(fleet)
    say(f"no orchestrator has run for {time.monotonic() - begun:.0f} s")


def end_outage(fleet, traffic):
    for name in ORCHESTRATORS:
        fleet.start_orchestrator(name)
    traffic.purge(["product"], PURGE_URLS)
    fleet.wait_for_nodes(len(fleet.nodes()))
    wait_until("the new node is a full member", lambda: not is_provisional(fleet), TIMEOUT)
    listed = fleet.operator.does("tradewind purge --list")
    assert re.search(r"tag prices .* edge-iad-", listed), f"the purges of the outage are missing: {listed}"


def hot_restart(fleet, traffic):
    """All nodes keep their names, and a purge reaches their new processes."""
    names = {node["node"] for node in fleet.connected_nodes()}
    for address in fleet.nodes():
        fleet.hot_restart(address)
    fleet.wait_for_nodes(len(names))
    assert {node["node"] for node in fleet.connected_nodes()} == names
    traffic.purge(["prices", "members"], PURGE_TAGS)
    parents_shield_the_targets(fleet, fleet.nodes())


def run(fleet, traffic, outage_seconds):
    traffic.step("set up")
    set_up(fleet)
    traffic.start_everywhere(["tour", "stranger", "speller", "greedy", "modest"])
    traffic.step("roll out a change")
    roll_out(fleet, traffic)
    traffic.step("drain a region")
    drained = drain(fleet, traffic)
    traffic.step("purge")
    purge(traffic)
    traffic.step("rotate the keys")
    rotate_keys(fleet, traffic)
    traffic.step("end the drain")
    undrain(fleet, traffic, drained)
    traffic.step("outage")
    outage(fleet, traffic, outage_seconds)
    traffic.step("end the outage")
    end_outage(fleet, traffic)
    traffic.step("hot restart of every node")
    hot_restart(fleet, traffic)
    traffic.step("end")
    traffic.wait_for_all_kinds()
    fleet.wait_until_all_is_well()
    traffic.end()
    traffic.judge()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--outage", type=int, default=300, metavar="SECONDS", help="the least length of the outage")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="for the clients' choices")
    parser.add_argument("--logs", type=Path, help="keep the logs of all processes in this directory")
    arguments = parser.parse_args()
    say(f"repeat the clients' choices with --seed {arguments.seed}")
    with fleet_of(arguments.binary, arguments.logs) as fleet:
        run(fleet, Traffic(fleet, arguments.seed), arguments.outage)
    say("all claims hold")


if __name__ == "__main__":
    main()
