#!/usr/bin/env python3
"""Writes are replayed to a PostgreSQL primary at most once, and reads stay local, during failovers and partitions.

    target/venv/bin/python tests/system/replay.py target/release/tradewind

Needs root, PostgreSQL, psycopg, nft, ip, unshare and setpriv. Everything runs on loopback in a new network namespace.

Each of two regions has a node, two application servers and a database. The rules are those that replay writes in
docs/guides/primary-region.md.
The nodes add the round trip with --simulate, because not every kernel has netem, so replication is not delayed.
Each region's processes have their own group id, by which the packet filter finds the connections between regions.
"""

import collections
import contextlib
import dataclasses
import json
import math
import os
import pathlib
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time

import psycopg

from harness.checks import expect, require
from harness.fleet import Fleet
from harness.isolation import enter_network_namespace
from harness.ports import is_listening, loopback
from harness.processes import wait_until_started
from harness.targets import QuietHandler, TargetServer
from harness.traffic import Response, Traffic, request
from harness.waiting import timed_wait, wait_until

HOSTS = {"fra": "127.0.1.1", "sin": "127.0.2.1"}
GROUPS = {"fra": 61001, "sin": 61002}
BLUE_PORTS = (8080, 8081)
GREEN_PORTS = (8082, 8083)
ROUND_TRIP_SECONDS = 0.1
REQUESTS_PER_SECOND = 40
# A write takes this long after its commit, so that faults hit writes that are stored but not yet acknowledged.
RESPONSE_DELAY_SECONDS = 0.2
# Longer than `waitForTarget` plus the time that health checks need, so that some writes give up.
CUT_SECONDS = 20
PATIENCE_SECONDS = 120
# PostgreSQL does not run as root.
AS_USER = ["unshare", "--map-user=65534"]
# A connection has the mark 3 once both regions have sent a packet on it.
LINKS = f"""table inet links {{
    chain mark_regions {{
        type filter hook output priority 0
        meta skgid {GROUPS["fra"]} ct mark set ct mark or 1
        meta skgid {GROUPS["sin"]} ct mark set ct mark or 2
    }}
    chain cut {{
        type filter hook input priority 0
    }}
}}"""


def query(region, statement, *values):
    with psycopg.connect(host=HOSTS[region], user="shop", dbname="postgres", autocommit=True) as connection:
        cursor = connection.execute(statement, values or None)
        return cursor.fetchall() if cursor.description else None


def is_primary(region):
    return query(region, "SELECT NOT pg_is_in_recovery()")[0][0]


def serve(region, port, deliveries):
    """Runs the application. It logs each write that it receives as a primary, whether or not it then stores it."""

    class Handler(QuietHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_GET(self):
            if self.path == "/primary":
                self.respond(200 if is_primary(region) else 409)
            else:
                query(region, "SELECT count(*) FROM writes")
                self.respond(200)

        def do_POST(self):
            write = self.rfile.read(int(self.headers["content-length"])).decode()
            if not is_primary(region):
                self.respond(409, {"proxy-replay": "region=primary"})
                return

            with deliveries.open("a") as file:
                file.write(f"{write}\n")
            query(region, "INSERT INTO writes VALUES (%s, %s, %s)", int(write), region, time.time())
            time.sleep(RESPONSE_DELAY_SECONDS)
            self.respond(201, {"x-replayed": "yes"} if "proxy-replay-src" in self.headers else {})

        def respond(self, status, headers=None):
            self.send_response(status)
            for name, value in {"x-region": region, "content-length": "0", **(headers or {})}.items():
                self.send_header(name, value)
            self.end_headers()

    TargetServer(Handler, HOSTS[region], port)
    threading.Event().wait()


@dataclasses.dataclass(frozen=True)
class Result:
    id: int
    node: str
    method: str
    response: Response

    @property
    def server(self):
        """The region that has served the request, if it has succeeded."""
        return self.response.headers["x-region"] if self.response.status in (200, 201) else None


@dataclasses.dataclass
class Period:
    region: str
    began: float = dataclasses.field(default_factory=time.time)
    ended: float = math.inf

    def overlaps(self, region, began, ended):
        return region == self.region and began <= self.ended and ended >= self.began


class RegionalFleet(Fleet):
    def spawn(self, log, command):
        """The name of a process begins with its region."""
        return super().spawn(log, ["setpriv", f"--regid={GROUPS[log[:3]]}", "--clear-groups", *command])


class Deployment:
    def __init__(self, fleet):
        self.fleet = fleet
        self.deliveries = fleet.home / "deliveries"
        self.databases = {}
        self.applications = {}
        self.ports = dict.fromkeys(HOSTS, BLUE_PORTS)
        # When each region was a primary, and when its server was down.
        self.terms = [Period("fra")]
        self.outages = []
        # Every row that a database has had, as (id, region, time).
        self.rows = set()

    def start(self):
        subprocess.run(["nft", "-f", "-"], input=LINKS, text=True, check=True)
        self.run_tool("initdb", "--no-sync", "-U", "shop", "-A", "trust", "-D", self.fleet.home / "fra-database")
        self.start_server("fra")
        query("fra", "CREATE TABLE writes (id integer, region text, stored float8)")
        self.start_replica("sin", "fra")

        orchestrator = self.fleet.start_orchestrator(name="fra-orchestrator")
        self.apply_rules()
        ports = {region: (next(self.fleet.ports), next(self.fleet.ports)) for region in HOSTS}
        places = {host: region for region, host in HOSTS.items()}
        places |= {loopback(peer_port): region for region, (_, peer_port) in ports.items()}
        places[orchestrator.access[1].removeprefix("http://")] = "fra"
        distances = self.fleet.home / "distances.toml"
        lines = [f'"{address}" = "{region}"' for address, region in places.items()]
        distances.write_text(
            "\n".join(["[rtt]", f'fra-sin = "{1000 * ROUND_TRIP_SECONDS:.0f}ms"', "[regions]", *lines])
        )

        for region in HOSTS:
            self.fleet.start_node(
                region, "--join", self.fleet.join_token(region, region), "--simulate", distances,
                "--allow-target", "127.0.0.0/8", "--traffic-threads", "1", ports=ports[region],
            )  # fmt: skip
        self.fleet.wait_for_nodes("is ready", lambda node: node.is_ready())

    def apply_rules(self, *flags):
        targets = [
            {"url": f"http://{host}:{port}", "region": region}
            for region, host in HOSTS.items()
            for port in self.ports[region]
        ]
        check = {"path": "/primary", "host": "app.test", "selectsRole": True, "exclusive": True, "interval": "2s"}
        check["exclusiveBy"] = "region"
        replay = {"rules": {"primary": "app-primary"}}
        local = {"regions": [{"use": [["own"], ["any"]]}]}
        app = {"match": {"hosts": ["app.test"]}, "filters": [{"replay": replay}], "balance": local, "targets": targets}
        primary = {
            "internal": {"from": ["app"]},
            "targets": targets,
            "health": {"active": check},
            "waitForTarget": "10s",
        }
        rules = [{"id": "app", "data": app}, {"id": "app-primary", "data": primary}]
        self.fleet.run("apply", "-f", "-", *flags, given=json.dumps(rules))

    def run_tool(self, *command):
        subprocess.run([*AS_USER, *command], stdout=subprocess.DEVNULL, check=True)

    def start_server(self, region):
        def accepts_queries():
            with contextlib.suppress(psycopg.OperationalError):
                return query(region, "SELECT 1")

        name = f"{region}-database"
        command = [*AS_USER, "postgres", "-FD", self.fleet.home / name, "-k", "", "-h", HOSTS[region]]
        self.databases[region] = self.fleet.spawn(name, command)
        wait_until_started(self.databases[region], accepts_queries)

        self.start_applications(region)

    def start_applications(self, region):
        self.applications[region] = []
        for port in self.ports[region]:
            command = [sys.executable, __file__, "--serve", region, str(port), self.deliveries]
            application = self.fleet.spawn(f"{region}-application", command)
            wait_until_started(application, lambda port=port: is_listening(f"{HOSTS[region]}:{port}"))
            self.applications[region].append(application)

    def start_replica(self, region, primary):
        folder = self.fleet.home / f"{region}-database"
        shutil.rmtree(folder, ignore_errors=True)
        self.run_tool("pg_basebackup", "-h", HOSTS[primary], "-U", "shop", "-D", folder, "-RN", "-c", "fast")
        self.start_server(region)

    def stop_primary(self, region):
        """The applications crash. The database shuts down cleanly, so a replica gets all of its writes."""
        self.outages.append(Period(region))
        for application in self.applications[region]:
            self.fleet.stop(application, kill=True)
        self.stored_at(region)
        self.stop_database(region)
        next(term for term in reversed(self.terms) if term.region == region).ended = time.time()

    def stop_database(self, region):
        database = self.databases.pop(region)
        database.send_signal(signal.SIGINT)
        database.wait(PATIENCE_SECONDS)

    def promote(self, region):
        self.terms.append(Period(region))
        expect(f"promotion of {region}", query(region, "SELECT pg_promote()"), [(True,)])

    def stored_at(self, region):
        rows = query(region, "SELECT * FROM writes")
        self.rows.update(rows)
        return {row[0] for row in rows}

    def send(self, number):
        node = list(HOSTS)[number % 2]
        method, body = ("GET", None) if number // 2 % 2 else ("POST", str(number))
        response = request(self.fleet.nodes[node].http_port, method, "/orders", {"host": "app.test"}, body)
        return Result(number, node, method, response)


def wait_for_successes(traffic, what, method, servers):
    """Waits until each node has had 20 new requests served by the region that `servers` names for it."""
    since = time.time()

    def is_complete():
        found = [(it.node, it.server) for it in traffic.results if it.method == method and it.response.began > since]
        return all(found.count(pair) >= 20 for pair in servers.items())

    timed_wait(what, is_complete, PATIENCE_SECONDS)


def wait_for_writes(traffic, primary):
    wait_for_successes(traffic, f"both nodes write to {primary}", "POST", dict.fromkeys(HOSTS, primary))


def acknowledged(traffic):
    return [it for it in traffic.results if it.method == "POST" and it.server]


def cut_links(traffic, primary, direction=""):
    print(f"=== cutting the links {direction}", flush=True)
    subprocess.run(["nft", f"add rule inet links cut ct mark 3 {direction} drop"], check=True)
    began = time.time()
    time.sleep(CUT_SECONDS)
    writers = {it.node for it in acknowledged(traffic) if it.response.began > began}
    subprocess.run(["nft", "flush chain inet links cut"], check=True)

    expect("nodes that could write during the cut", writers, {primary})
    wait_for_writes(traffic, primary)


def rejoin(deployment, traffic, region, primary):
    """The outage lasts until the node has noticed that its server is back."""
    deployment.start_replica(region, primary)
    since = time.time()

    def reads_locally():
        return any(
            it.method == "GET" and it.node == it.server == region and it.response.began > since
            for it in traffic.results
        )

    timed_wait(f"{region} reads locally again", reads_locally, PATIENCE_SECONDS)
    deployment.outages[-1].ended = time.time()
    wait_for_writes(traffic, primary)


def deploy(deployment, traffic, primary):
    """Replaces all servers of the primary region with one change of the rules."""
    print(f"=== a blue/green deployment in {primary}", flush=True)
    began = time.time()
    blue = deployment.applications[primary]
    deployment.ports[primary] = GREEN_PORTS
    deployment.start_applications(primary)
    deployment.apply_rules("--wait")
    wait_for_writes(traffic, primary)

    for application in blue:
        deployment.fleet.stop(application)
    wait_for_writes(traffic, primary)

    failed = [it for it in traffic.results if it.response.began > began and not it.server]
    expect("requests that failed during the deployment", failed, [])


def fail_over(deployment, traffic, old, new):
    print(f"=== stopping {old}, and promoting {new}", flush=True)
    deployment.stop_primary(old)
    deployment.promote(new)
    wait_for_writes(traffic, new)

    writes = {it.id for it in acknowledged(traffic)}
    expect("acknowledged writes that the new primary lacks", writes - deployment.stored_at(new), set())
    rejoin(deployment, traffic, old, new)


def split_brain(deployment, traffic, old, new):
    """An application that has a primary asks for no replay, so each region keeps its own writes."""
    print(f"=== promoting {new} while {old} still runs", flush=True)
    deployment.promote(new)
    wait_for_successes(traffic, "each node writes to its own primary", "POST", {old: old, new: new})
    wait_until(
        "`check` reports the conflict",
        lambda: "role_conflict" in deployment.fleet.attempt("check", "-o", "json").stdout,
        PATIENCE_SECONDS,
        1,
    )

    deployment.stop_primary(old)
    wait_for_writes(traffic, new)
    writes = {it.id for it in acknowledged(traffic)}
    print(f"{len(writes - deployment.stored_at(new))} acknowledged writes exist only at the old primary")
    rejoin(deployment, traffic, old, new)


def repeated(values):
    return [value for value, count in collections.Counter(values).items() if count > 1]


def verify_writes(deployment, traffic):
    writes = [it for it in traffic.results if it.method == "POST"]
    stored = {id: (region, at) for id, region, at in deployment.rows}
    replayed = [it.response for it in writes if "x-replayed" in it.response.headers]
    in_doubt = [it for it in writes if not it.server and it.id in stored]
    statuses = collections.Counter(it.response.status for it in writes)
    print(f"writes: statuses {dict(statuses)}; {len(replayed)} replayed; {len(in_doubt)} stored but not acknowledged")
    require(in_doubt, "no fault has hit a write between its commit and its response")
    added = statistics.median(it.ended - it.began for it in replayed) - RESPONSE_DELAY_SECONDS
    require(added >= ROUND_TRIP_SECONDS, f"a replay takes only {added:.3f} s, so it has not crossed the distance")

    def was_stored_by_primary(write):
        region, at = stored.get(write.id, (None, 0))
        return region == write.server and any(term.overlaps(region, at, at) for term in deployment.terms)

    expect("writes that were stored twice", repeated(row[0] for row in deployment.rows), [])
    expect("writes that were delivered to a primary twice", repeated(deployment.deliveries.read_text().split()), [])
    missing = [it for it in acknowledged(traffic) if not was_stored_by_primary(it)]
    expect("acknowledged writes that no primary has stored", missing, [])
    leaked = [it for it in writes if it.response.status == 409 or "proxy-replay" in it.response.headers]
    expect("responses of a replica that reached a client", leaked, [])


def verify_reads(deployment, traffic):
    def is_in_outage(read):
        return any(it.overlaps(read.node, read.response.began, read.response.ended) for it in deployment.outages)

    reads = [it for it in traffic.results if it.method == "GET"]
    remote = [it for it in reads if it.server not in (it.node, None)]
    failed = [it for it in reads if not it.server]
    print(f"reads: {len(reads)}, of which {1 - len(remote + failed) / len(reads):.1%} were local; {len(remote)} left")
    expect("failed reads", [(it.node, it.response) for it in failed], [])
    strays = [(it.node, it.response.began) for it in remote if not is_in_outage(it)]
    expect("reads that left while their server was up", strays, [])


def main(binary):
    enter_network_namespace()
    # Debian does not put PostgreSQL's programs on the PATH.
    postgres = shutil.which("postgres") or max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    os.environ["PATH"] = f"{pathlib.Path(postgres).resolve().parent}:{os.environ['PATH']}"

    with RegionalFleet(binary, "replay") as fleet:
        deployment = Deployment(fleet)
        try:
            deployment.start()
            with Traffic(deployment.send, REQUESTS_PER_SECOND) as traffic:
                wait_for_writes(traffic, "fra")
                deploy(deployment, traffic, "fra")
                cut_links(traffic, "fra")
                fail_over(deployment, traffic, "fra", "sin")
                # Writes on open connections still reach the primary, but their responses are lost.
                cut_links(traffic, "sin", "ct direction reply")
                split_brain(deployment, traffic, "sin", "fra")
            deployment.stored_at("fra")
        finally:
            # A killed PostgreSQL would leave its shared memory behind.
            for region in list(deployment.databases):
                deployment.stop_database(region)

        verify_writes(deployment, traffic)
        verify_reads(deployment, traffic)
    print("passed")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["--serve", region, port, deliveries]:
            serve(region, int(port), pathlib.Path(deliveries))
        case [binary]:
            main(binary)
        case _:
            sys.exit(__doc__)
