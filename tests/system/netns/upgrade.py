#!/usr/bin/env python3
"""Upgrades a fleet of the previous release under load and takes it back, as in docs/operate/upgrading.md.

Usage: tests/system/netns/upgrade.py OLD_BINARY NEW_BINARY [--seed N] [--logs DIRECTORY]

OLD_BINARY is a build of the commit in `harness/releases.py`. Its fleet has three orchestrators on etcd, six nodes with
certificates in three regions, relays, HTTPS with ACME, pools, a cached site with authentication, a shared rate limit
and a paused rollout. At the end, half of the nodes are upgraded before any orchestrator, as can happen during
`helm upgrade`. No request may fail, and no stranger may get in. The machines and clients are those of
`whole_fleet/run.py`.

If both binaries have the same version number, each must also show its commit in `--version`. Set TRADEWIND_COMMIT for
a debug build.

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
ALL_SERVERS = (*ORCHESTRATORS.values(), *ALL_NODES)
# A short run stays within the guarantee of the shared limit even if every request is admitted.
GREEDY_REQUESTS = 120
# The previous release does not allow this filter in an internal rule.
NEWER_FILTER = {"requestHeaders": {"remove": ["x-forged"]}}


def set_up(fleet, users):
    fleet.start_orchestrators()
    for region, addresses in NODES.items():
        for number, address in enumerate(addresses, 1):
            token = fleet.operator.does(f"tradewind join-token --id {region}{number} --region {region}").strip()
            command = f"tradewind node --data ./node --join {token} --listen :80 --listen-tls :443"
            command += " --hot-restart ./hot-restart.sock" + (" --relay-listen :7600" if region == "sin" else "")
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


def pause_a_rollout(fleet, traffic, before, after):
    begun = time.monotonic()
    fleet.apply(routes(release=after), "--rollout --stages iad,regions --stage-time 5s")
    fleet.operator.does("tradewind rollout pause shop")
    wait_until("the first stage", lambda: traffic.since(begun, release=after), TIMEOUT)
    assert_first_stage(traffic, before, after)


def assert_first_stage(traffic, before, after):
    releases = releases_served(traffic)
    assert releases == {node: after if node in NODES["iad"] else before for node in ALL_NODES}, releases


def finish_the_rollout(fleet, traffic, before, after):
    assert_first_stage(traffic, before, after)
    fleet.operator.does("tradewind rollout resume shop")
    fleet.wait_for_rollout("shop")
    wait_until("the new version at all nodes", lambda: set(releases_served(traffic).values()) == {after}, TIMEOUT)


def check_rules_first(fleet, binary):
    """The new binary finds no rule that is unsafe or will behave differently."""
    fleet.operator.does(f"tradewind rule list -o yaml | {binary.resolve()} validate -")
    assert "warning" not in fleet.operator.said, fleet.operator.said


def install(fleet, binary, addresses=ALL_SERVERS):
    for address in addresses:
        link = Path(fleet.at[address].home, "bin/tradewind")
        link.unlink(missing_ok=True)
        link.symlink_to(binary.resolve())


def hot_restart(fleet, traffic, address):
    traffic.step(f"hot restart of {address} with {version_at(fleet.at[address])}")
    fleet.hot_restart(address)
    traffic.wait_for_all_kinds()


def drain_and_undrain(fleet, name, address):
    fleet.operator.does(f"tradewind drain {name}")
    wait_until(f"{name} is drained", lambda: fleet.all_answer([address], 503), TIMEOUT)
    fleet.operator.does(f"tradewind undrain {name}")
    wait_until(f"{name} is ready", lambda: fleet.all_answer([address], 200), TIMEOUT)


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
            drain_and_undrain(fleet, "iad1", NODES["iad"][0])
        hot_restart(fleet, traffic, address)
    wait_for_versions(fleet, [new] * len(ALL_NODES))
    wait_until("the notice mixed_versions ends", lambda: not has_mixed_versions(fleet), TIMEOUT)


def extra_rule(*filters):
    data = {"internal": {"from": ["shop"]}, "targets": [{"pool": "prod/shop"}]}
    return {"id": "extra", "data": {**data, "filters": filters} if filters else data}


def refuses_what_old_nodes_lack(fleet):
    file = write(fleet.operator, "early.json", json.dumps(extra_rule(NEWER_FILTER)))
    assert fleet.operator.tries(f"tradewind apply {file.name}") is None, "a rule that old nodes reject was accepted"
    assert "fra1" in fleet.operator.said, fleet.operator.said


def use_new_features(fleet, traffic):
    """The newer filter is accepted, and purges and renewals still work."""
    fleet.apply([extra_rule(NEWER_FILTER)])
    traffic.purge(["product"], PURGE_URLS)
    previous = fleet.served_certificate(ALL_NODES[0])
    fleet.operator.does(f"tradewind certificate renew {NAME}")
    fleet.wait_for_certificate(previous)


def go_back(fleet, traffic, binary):
    traffic.step("remove the newer filter")
    fleet.apply([extra_rule()])

    install(fleet, binary)
    for address in reversed(UPGRADE_ORDER):
        hot_restart(fleet, traffic, address)
    restart_orchestrators(fleet, traffic)

    wait_for_versions(fleet, [version_at(fleet.operator)] * len(ALL_NODES))
    fleet.operator.does("tradewind rule delete extra --wait")
    traffic.purge(["product"], PURGE_URLS)
    fleet.wait_until_all_is_well()


def upgrade_nodes_first(fleet, traffic, binary):
    """Orchestrators of the previous release purge, drain and roll out at one new node in each region."""
    upgraded = [addresses[0] for addresses in NODES.values()]
    install(fleet, binary, upgraded)
    for address in upgraded:
        hot_restart(fleet, traffic, address)
    wait_for_versions(fleet, [version_at(fleet.at[address]) for address in ALL_NODES])

    traffic.step("use new nodes with old orchestrators")
    traffic.purge(["product"], PURGE_URLS)
    drain_and_undrain(fleet, "iad1", NODES["iad"][0])
    pause_a_rollout(fleet, traffic, "2", "3")
    finish_the_rollout(fleet, traffic, "2", "3")
    traffic.wait_for_all_kinds()
    fleet.wait_until_all_is_well()


def assert_greedy_client_got_its_rate(traffic):
    """Nodes may refuse a client only for as long as it repays what it has really received."""
    requests, admitted = traffic.since(0, kind="greedy"), traffic.since(0, kind="greedy", status=200)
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
        traffic.start_everywhere(["tour", "stranger", "speller", "modest", "greedy"])
        traffic.step("pause a rollout")
        pause_a_rollout(fleet, traffic, "1", "2")
        check_rules_first(fleet, arguments.new_binary)
        upgrade(fleet, traffic, arguments.new_binary)
        traffic.step("finish the rollout")
        finish_the_rollout(fleet, traffic, "1", "2")
        traffic.step("use features of the new release")
        use_new_features(fleet, traffic)
        traffic.wait_for_all_kinds()
        fleet.wait_until_all_is_well()
        go_back(fleet, traffic, arguments.old_binary)
        upgrade_nodes_first(fleet, traffic, arguments.new_binary)
        wait_until("enough greedy requests", lambda: len(traffic.since(0, kind="greedy")) >= GREEDY_REQUESTS, TIMEOUT)
        traffic.end()
        traffic.judge()
        assert_greedy_client_got_its_rate(traffic)
    say("the fleet was upgraded and went back without a failed request")


if __name__ == "__main__":
    main()
