#!/usr/bin/env python3
"""A fleet of an earlier release becomes one of this release under load and goes back, by docs/operate/upgrading.md.

Usage: tests/system/netns/upgrade.py OLD_BINARY NEW_BINARY [--seed N] [--logs DIRECTORY]

OLD_BINARY is a build of commit 7d57cf1. Its fleet has three orchestrators on etcd, six nodes with certificates in
three regions, relays, HTTPS with ACME, pools, a cached site with authentication, a shared rate limit and a paused
rollout. No request may fail, and no stranger may get in. The machines and clients are those of `whole_fleet/run.py`.

Needs root, ip, openssl, curl, dig, etcd, pebble, gdnsd and unbound.
"""

import argparse
import json
import random
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

from harness.waiting import wait_until
from netns.arrival.world import ALL_NODES, NAME, NODES, TARGETS, write
from netns.whole_fleet.rules import BURST, RATE, pools, ready, routes, site
from netns.whole_fleet.traffic import Traffic
from netns.whole_fleet.world import ORCHESTRATORS, TIMEOUT, fleet_of, say

PURGE_URLS = f"https://{NAME}/product https://{NAME}/stock/product https://{NAME}/media/product"
# The nodes of `sin` are the relays, and the upgrade page says to upgrade relays first.
UPGRADE_ORDER = NODES["sin"] + NODES["fra"] + NODES["iad"]
# A short run stays within the guarantee of the shared limit even if every request is admitted.
GREEDY_REQUESTS = 120
# The old release does not know `fall`.
NEWER_HEALTH = {"active": {"path": "/healthz", "fall": 4}}


def set_up(fleet, users):
    fleet.start_orchestrators()
    for region, addresses in NODES.items():
        for number, address in enumerate(addresses, 1):
            token = fleet.operator.does(f"tradewind join-token --id {region}{number} --region {region}").strip()
            command = f"tradewind node --data ./node --join {token} --listen :80 --listen-tls :443"
            command += " --hand-over ./hand-over.sock" + (" --relay-listen :7600" if region == "sin" else "")
            fleet.node_commands[address] = command
            fleet.start_node(address)
    fleet.wait_for_nodes(len(ALL_NODES))
    fleet.apply([*pools(), *routes(), site(users), ready()])
    fleet.start_dns()
    fleet.order_certificate()
    assert fleet.at[NODES["fra"][0]].tries(f"curl -s -m 2 http://{TARGETS['sin']}:8080/home") is None


def releases_served(traffic):
    """The value of `x-release` that each node sends now."""
    begun = time.monotonic()

    def found():
        requests = [one for one in traffic.since(begun, kind="tour") if one["path"].count("/") == 1]
        releases = {request["node"]: request.get("release") for request in requests}
        return len(releases) == len(ALL_NODES) and releases

    return wait_until("responses of all nodes", found, TIMEOUT)


def pause_a_rollout(fleet, traffic):
    fleet.apply(routes(release="2"), "--rollout --stages iad,regions --stage-time 5s")
    fleet.operator.does("tradewind rollout pause shop")
    wait_until("the first stage", lambda: traffic.since(0, release="2"), TIMEOUT)
    assert_first_stage(traffic)


def assert_first_stage(traffic):
    releases = releases_served(traffic)
    assert releases == {node: "2" if node in NODES["iad"] else "1" for node in ALL_NODES}, releases


def install(fleet, binary):
    for address in [*ORCHESTRATORS.values(), *ALL_NODES]:
        link = Path(fleet.at[address].home, "bin/tradewind")
        link.unlink(missing_ok=True)
        link.symlink_to(binary.resolve())


def restart_orchestrators(fleet, traffic):
    for name in ORCHESTRATORS:
        traffic.step(f"restart the orchestrator {name}")
        fleet.stop_orchestrator(name)
        fleet.start_orchestrator(name)
        fleet.wait_for_nodes(len(ALL_NODES))
        traffic.wait_for_all_kinds()


def version_at(machine):
    return machine.does("tradewind --version").split()[1]


def has_mixed_versions(fleet):
    problems = fleet.report("check")["details"]
    return any(problem["kind"] == "mixed_versions" and problem["severity"] == "notice" for problem in problems)


def wait_for_versions(fleet, expected):
    """`status` shows each version as often as it is in this list."""

    def shown():
        lines = (fleet.operator.tries("tradewind status") or "").splitlines()
        words = [word for line in lines if line.strip()[:3] in NODES for word in line.split()]
        return sorted(word for word in words if word in expected)

    wait_until(f"status shows the versions {expected}", lambda: shown() == sorted(expected), TIMEOUT)


def upgrade(fleet, traffic, binary):
    old = version_at(fleet.operator)
    install(fleet, binary)
    new = version_at(fleet.operator)
    assert old != new, f"both binaries are {old}"
    restart_orchestrators(fleet, traffic)
    for done, address in enumerate(UPGRADE_ORDER):
        wait_for_versions(fleet, [new] * done + [old] * (len(ALL_NODES) - done))
        wait_until("check has the notice mixed_versions", lambda: has_mixed_versions(fleet), TIMEOUT)
        if done == len(NODES["sin"]):
            fleet.operator.tries("tradewind status; tradewind check")
            say(fleet.operator.said)
            refuses_what_old_nodes_lack(fleet)
            traffic.purge(["product"], PURGE_URLS)
        traffic.step(f"hand {address} over")
        fleet.hand_over(address)
        traffic.wait_for_all_kinds()
    wait_for_versions(fleet, [new] * len(ALL_NODES))
    wait_until("the notice mixed_versions ends", lambda: not has_mixed_versions(fleet), TIMEOUT)


def extra_rule(**fields):
    match = {"hosts": [NAME], "any": [{"path": {"exact": "/extra"}}]}
    return {"id": "extra", "data": {**routes()[0]["data"], "match": match, **fields}}


def refuses_what_old_nodes_lack(fleet):
    """Old nodes would reject a rule with `fall`."""
    file = write(fleet.operator, "early.json", json.dumps(extra_rule(health=NEWER_HEALTH)))
    assert fleet.operator.tries(f"tradewind apply {file.name}") is None, "a rule with `fall` was accepted"
    assert "fra1" in fleet.operator.said, fleet.operator.said


def finish_the_rollout(fleet, traffic):
    assert_first_stage(traffic)
    fleet.operator.does("tradewind rollout resume shop")
    fleet.wait_for_rollout("shop")
    wait_until("the new version at all nodes", lambda: set(releases_served(traffic).values()) == {"2"}, TIMEOUT)


def use_new_features(fleet, traffic):
    """`fall` is accepted, and purges and renewals still work."""
    fleet.apply([extra_rule(health=NEWER_HEALTH)])
    traffic.purge(["product"], PURGE_URLS)
    former = fleet.served_certificate(ALL_NODES[0])
    fleet.operator.does(f"tradewind certificate renew {NAME}")
    fleet.wait_for_certificate(former)


def go_back(fleet, traffic, binary):
    traffic.step("remove the newer field")
    fleet.apply([extra_rule()])

    install(fleet, binary)
    for address in reversed(UPGRADE_ORDER):
        traffic.step(f"hand {address} back")
        fleet.hand_over(address)
        traffic.wait_for_all_kinds()
    restart_orchestrators(fleet, traffic)

    wait_for_versions(fleet, [version_at(fleet.operator)] * len(ALL_NODES))
    fleet.operator.does("tradewind rule delete extra --wait")
    traffic.purge(["product"], PURGE_URLS)
    fleet.wait_until_all_is_well()


def assert_debtor_got_its_rate(traffic):
    """Upgraded nodes may refuse a client only for as long as it repays what it has really received."""
    requests, admitted = traffic.since(0, kind="debtor"), traffic.since(0, kind="debtor", status=200)
    due = RATE * (requests[-1]["begun"] - requests[0]["begun"])
    say(f"rate limit across the upgrade: {len(admitted)} of {len(requests)} admitted; the rate allows {due:.0f}")
    assert due - BURST <= len(admitted) < len(requests)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old_binary", type=Path)
    parser.add_argument("new_binary", type=Path)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="for the clients' choices")
    parser.add_argument("--logs", type=Path, help="keep the logs of all processes in this directory")
    arguments = parser.parse_args()
    say(f"repeat the clients' choices with --seed {arguments.seed}")
    with fleet_of(arguments.old_binary, arguments.logs) as fleet:
        traffic, users = Traffic(fleet, arguments.seed), fleet.users()
        traffic.step("set up the old release")
        set_up(fleet, users)
        traffic.start_everywhere(["tour", "stranger", "speller", "modest", "greedy", "debtor"])
        traffic.step("pause a rollout")
        pause_a_rollout(fleet, traffic)
        upgrade(fleet, traffic, arguments.new_binary)
        traffic.step("finish the rollout")
        finish_the_rollout(fleet, traffic)
        traffic.step("use features of the new release")
        use_new_features(fleet, traffic)
        traffic.wait_for_all_kinds()
        fleet.wait_until_all_is_well()
        go_back(fleet, traffic, arguments.old_binary)
        wait_until("enough greedy requests", lambda: len(traffic.since(0, kind="greedy")) >= GREEDY_REQUESTS, TIMEOUT)
        traffic.end()
        traffic.judge()
        assert_debtor_got_its_rate(traffic)
    say("the fleet was upgraded and went back without a failed request")


if __name__ == "__main__":
    main()
