#!/usr/bin/env python3
"""With Redis and PostgreSQL, a node sends no write to the old primary once it has seen the new one.

    target/venv/bin/python tests/system/roles.py target/release/tradewind [SCENARIO…] [--database NAME]

Needs root, Redis 7 with Sentinel, PostgreSQL, psycopg, nft, ip and unshare. Everything runs on loopback in a new
network namespace.

The node `direct` reaches the servers itself, and the node `relayed` reaches them through a relay. Each node has a
writer that connects for every write, and one that keeps its connection, as a pool does.
"""

import argparse
import collections
import dataclasses
import datetime
import functools
import itertools
import json
import re
import subprocess
import threading
import time
import urllib.request

from harness.checks import Failure, expect, require
from harness.fleet import HTTP, Fleet
from harness.isolation import enter_network_namespace
from harness.ports import is_listening, loopback, split
from harness.processes import wait_until_started
from harness.waiting import expect_eventually, timed_wait, wait_until
from role_databases import SENTINELS, Postgres, Redis, RedisConnection, ask

DATABASES = {
    "redis": Redis,
    "postgres": functools.partial(Postgres, replica_status=409),
    # As with Patroni, a replica and a stopped database have the same status.
    "postgres-503": functools.partial(Postgres, replica_status=503),
}
CHECK_SECONDS = 2
# The pause between writes. It limits how precisely a late write is measured.
WRITE_PAUSE_SECONDS = 0.02
# Longer than `waitForTarget`, so that a writer does not give up before the node does.
WRITE_TIMEOUT_SECONDS = 35
HOLDER_METRIC = re.compile(r'^tradewind_target_role\{.*target="tcp://([\d.:]+).* 1$', re.MULTILINE)
PARTITION = """table inet partition {{
    chain input {{
        type filter hook input priority 0
        ip saddr {old} ip daddr {{ {others} }} drop
        ip daddr {old} ip saddr {{ {others} }} drop
    }}
}}"""


@dataclasses.dataclass(frozen=True)
class Write:
    """An acknowledged write. The times are those of the wall clock, as in a node's log."""

    value: str
    server: str
    began: float


class Writer:
    """Writes unique values through one node, and reconnects after an error."""

    def __init__(self, connect, node, address, is_pooled):
        self.connect = connect
        self.node = node
        self.address = address
        self.is_pooled = is_pooled
        self.name = f"{node}/{'pooled' if is_pooled else 'per-write'}"
        self.writes = []
        self.errors = collections.Counter()
        self.numbers = itertools.count()
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        while not self.stopped.wait(WRITE_PAUSE_SECONDS):
            try:
                self.use_connection()
            except OSError as error:
                self.errors[str(error)] += 1

    def use_connection(self):
        """The first write begins with its connection, because that is when the node chooses the server."""
        began = time.time()
        with self.connect(self.address, WRITE_TIMEOUT_SECONDS) as connection:
            server = connection.server()
            while True:
                value = f"{self.name}/{next(self.numbers)}"
                connection.write(value)
                self.writes.append(Write(value, server, began))
                if not self.is_pooled or self.stopped.wait(WRITE_PAUSE_SECONDS):
                    return
                began = time.time()

    def stop(self):
        self.stopped.set()
        self.thread.join(WRITE_TIMEOUT_SECONDS)

    def wait_for_writes_at(self, server):
        count = len(self.writes)
        wait_until(f"{self.name} writes to {server}", lambda: any(it.server == server for it in self.writes[count:]))


class Deployment:
    """A database, and a fleet whose rule `db` follows its primary."""

    def __init__(self, fleet, database):
        self.fleet = fleet
        self.database = database
        self.primary = database.servers[0]
        self.writers = []
        self.restarts = itertools.count()
        # When the previous failover was verified.
        self.verified = 0

    def start(self):
        self.database.start()
        self.fleet.start_orchestrator()
        self.start_node("relay", "sin", relay=True)

        check = {**self.database.check, "selectsRole": True, "exclusive": True, "interval": f"{CHECK_SECONDS}s"}
        data = {
            "match": {"ports": ["db"]},
            "filters": [{"tcp": {}}],
            "targets": [{"url": f"tcp://{it}", "region": "sin", "via": "region"} for it in self.database.servers],
            "health": {"active": check},
            "waitForTarget": "30s",
        }
        self.fleet.run("apply", "-f", "-", given=json.dumps({"id": "db", "data": data}))

        self.start_writing_node("direct", "sin")
        self.start_writing_node("relayed", "fra")
        self.wait_for_writes()
        self.verified = time.time()

    def start_node(self, name, region, *flags, relay=False):
        token = self.fleet.join_token(name, region)
        return self.fleet.start_node(
            name, "--join", token, "--hot-restart", self.fleet.home / f"{name}.socket", *flags,
            "--allow-target", "127.0.1.0/24", "--traffic-threads", "2", "--access-log", "off", relay=relay,
        )  # fmt: skip

    def start_writing_node(self, name, region):
        """Its writers try to connect from the start, so they also cover the time before the first check."""
        address = loopback(next(self.fleet.ports))
        node = self.start_node(name, region, "--port", f"db={address}")
        self.writers += [Writer(self.database.connect, name, address, is_pooled) for is_pooled in (False, True)]
        wait_until_started(node.process, lambda: is_listening(address))

    def hot_restart(self):
        """Replaces the processes of all nodes. The old ones keep their open connections."""
        number = next(self.restarts)
        before = {name: self.count_in_logs(name, "has taken over the listeners") for name in self.fleet.nodes}
        for node in self.fleet.nodes.values():
            node.process = self.fleet.spawn(f"{node.name}.{number}", node.command)
        self.fleet.wait_for_nodes(
            "is replaced",
            lambda node: self.count_in_logs(node.name, "has taken over the listeners") > before[node.name],
        )

    def logs(self, node):
        """The log of each process that the node has had."""
        return [path.read_text() for path in self.fleet.home.glob(f"{node}.*log")]

    def count_in_logs(self, node, text):
        return sum(log.count(text) for log in self.logs(node))

    def wait_for_writes(self):
        for writer in self.writers:
            writer.wait_for_writes_at(self.primary)

    def holders(self, node):
        """The servers that have the role according to the node's metric."""
        token = (self.fleet.home / "orchestrator/operator.token").read_text().strip()
        url = f"http://{loopback(self.fleet.nodes[node].status_port)}/metrics"
        with HTTP.open(urllib.request.Request(url, headers={"authorization": f"Bearer {token}"}), timeout=5) as page:
            return HOLDER_METRIC.findall(page.read().decode())

    def seen_at(self, node):
        """When the last process of the node saw the new primary. One that starts later is told of it."""

        def first_in(log):
            lines = (it for it in log.splitlines() if "now holds the exclusive role" in it and self.primary in it)
            times = (datetime.datetime.fromisoformat(re.search(r"\d{4}-[\d-]+T[\d:.]+Z", it)[0]) for it in lines)
            return next((it.timestamp() for it in times if it.timestamp() > self.verified), 0)

        seen = max(map(first_in, self.logs(node)))
        require(seen, f"{node} has not logged that {self.primary} holds the role")
        return seen

    def role_problems(self):
        report = json.loads(self.fleet.attempt("check", "-o", "json").stdout)
        return [problem["kind"] for problem in report["details"] if problem["kind"].startswith("role_")]

    def verify_failover(self):
        """A write that was already on its way when its node saw the change may be lost."""
        expect_eventually("claimants", self.database.claimants, [self.primary])
        self.wait_for_writes()

        for writer in self.writers:
            expect_eventually(f"holders at {writer.node}", functools.partial(self.holders, writer.node), [self.primary])
            seen = self.seen_at(writer.node)
            writes = [it for it in writer.writes if it.began > self.verified]
            stored = self.database.stored(self.primary)
            lost = [it for it in writes if it.value not in stored]
            print(f"{writer.name}: {len(writes)} acknowledged, of which {len(lost)} are lost")
            expect(f"losses of {writer.name} after its node saw the change", [it for it in lost if it.began > seen], [])
        self.verified = time.time()


def crash(deployment, meanwhile):
    """The primary crashes, and restarts with its old configuration after the failover."""
    database, old = deployment.database, deployment.primary
    print(f"--- {old} crashes", flush=True)
    database.crash(old)
    meanwhile()
    deployment.primary = database.replace(old)
    deployment.wait_for_writes()

    print(f"--- {old} returns", flush=True)
    database.start_server(old)
    expect("claimants", set(database.claimants()), {old, deployment.primary})
    timed_wait("`check` reports the conflict", lambda: "role_conflict" in deployment.role_problems(), 30, 0.5)
    meanwhile()
    deployment.wait_for_writes()

    database.demote(old, deployment.primary)
    deployment.verify_failover()


def switch(deployment, new, meanwhile):
    """An operator moves the role. If the check can show a promotion, the old primary is demoted only afterwards."""
    database, old = deployment.database, deployment.primary
    print(f"--- switching from {old} to {new}", flush=True)
    if not database.promotes_first:
        database.stop_server(old)
    database.promote(new)
    deployment.primary = new

    meanwhile()
    deployment.wait_for_writes()
    database.demote(old, new)
    deployment.verify_failover()
    # Let every node see that the old primary is a replica now.
    timed_wait("`check` no longer reports the role", lambda: not deployment.role_problems(), 90, 0.5)
    time.sleep(2 * CHECK_SECONDS)


def failovers(deployment, meanwhile=lambda: None):
    """A crash, a returning primary, a manual failover and a switchback."""
    first = deployment.primary
    crash(deployment, meanwhile)
    time.sleep(2 * CHECK_SECONDS)

    second = deployment.primary
    switch(deployment, first, meanwhile)
    switch(deployment, second, meanwhile)


def hot_restarts(deployment):
    """The same, with a hot restart of every node during each of them."""
    failovers(deployment, deployment.hot_restart)


def partition(deployment):
    """Redis's primary loses its replicas and the Sentinels, but the nodes still reach it. A node starts meanwhile."""
    database, old = deployment.database, deployment.primary
    others = ", ".join(split(address)[0] for address in (*database.servers[1:], *SENTINELS))
    subprocess.run(["nft", "-f", "-"], input=PARTITION.format(old=split(old)[0], others=others), text=True, check=True)
    try:
        deployment.primary = database.replace(old)
        deployment.wait_for_writes()
        deployment.start_writing_node("newcomer", "sin")
        timed_wait("`check` reports the conflict", lambda: "role_conflict" in deployment.role_problems(), 30, 0.5)
        deployment.fleet.nodes["newcomer"].wait_until_ready()
    finally:
        subprocess.run(["nft", "delete", "table", "inet", "partition"], check=True)

    deployment.verify_failover()
    of_newcomer = [it for writer in deployment.writers if writer.node == "newcomer" for it in writer.writes]
    expect("writes of the new node to the old primary", [it for it in of_newcomer if it.server == old], [])


def maxclients(deployment):
    """A Redis primary that refuses the connections of the health check keeps its working ones."""
    pooled = [writer for writer in deployment.writers if writer.is_pooled]
    errors = [writer.errors.copy() for writer in pooled]

    with RedisConnection(deployment.primary) as admin:
        # Only the nodes may connect from now on, so that each refusal is that of a check.
        for writer in deployment.writers:
            if not writer.is_pooled:
                writer.stop()
        admin.call("CONFIG SET maxclients 1")

        def refusals():
            return int(re.search(r"rejected_connections:(\d+)", admin.call("INFO stats"))[1])

        timed_wait("the primary refuses twelve checks", lambda: refusals() >= 12)
        for writer in pooled:
            writer.wait_for_writes_at(deployment.primary)
        admin.call("CONFIG SET maxclients 1000")

    for writer, before in zip(pooled, errors, strict=True):
        expect_eventually("reply on a new connection", functools.partial(ask, writer.address, "PING"), "PONG")
        expect(f"errors of {writer.name}", dict(writer.errors - before), {})


SCENARIOS = {scenario.__name__: scenario for scenario in (failovers, hot_restarts, partition, maxclients)}
ONLY_FOR_REDIS = ("partition", "maxclients")


def run(binary, scenario, database):
    with Fleet(binary, "roles") as fleet:
        deployment = Deployment(fleet, DATABASES[database](fleet))
        try:
            deployment.start()
            SCENARIOS[scenario](deployment)
        finally:
            for writer in deployment.writers:
                writer.stopped.set()
            deployment.database.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"default: {' '.join(SCENARIOS)}")
    parser.add_argument("--database", choices=DATABASES, help="default: all")
    options = parser.parse_intermixed_args()
    if unknown := set(options.scenarios) - set(SCENARIOS):
        parser.error(f"unknown scenarios: {', '.join(sorted(unknown))}")

    enter_network_namespace()

    failed = []
    databases = [options.database] if options.database else DATABASES
    for database, scenario in itertools.product(databases, options.scenarios or SCENARIOS):
        if scenario in ONLY_FOR_REDIS and database != "redis":
            continue

        print(f"=== {scenario}, {database}", flush=True)
        try:
            run(options.binary, scenario, database)
        except Failure as failure:
            print(failure, flush=True)
            failed.append(f"{scenario} ({database})")

    require(not failed, ", ".join(failed))
    print("passed")


if __name__ == "__main__":
    main()
