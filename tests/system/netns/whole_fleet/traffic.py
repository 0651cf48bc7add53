"""Runs the clients of `whole_fleet/run.py` and `upgrade.py`, and judges what they have received."""

import collections
import json
import sys
import time
from pathlib import Path

from harness.waiting import wait_until
from netns.arrival.world import ALL_NODES
from netns.whole_fleet.rules import BURST, RATE
from netns.whole_fleet.target import SECTIONS
from netns.whole_fleet.world import CLIENTS, TIMEOUT, replace_file, say

# These follow DNS, and run in every region.
REGIONAL = ("visitor", "newcomer", "slow", "download", "http2", "websocket")
# The seconds that the guarantee of rate limits allows for a report.
REPORT_DELAY = 1

Purge = collections.namedtuple("Purge", "page generation confirmed")


class Traffic:
    def __init__(self, fleet, seed):
        self.fleet, self.seed = fleet, seed
        self.running, self.requests, self.purges, self.steps = [], [], [], []

    def start(self, region, kinds):
        machine, begun = self.fleet.at[CLIENTS[region]], time.monotonic()
        program = Path(__file__).resolve().with_name("clients.py")
        machine.starts(f"{sys.executable} {program} {self.fleet.shared} {self.seed}-{region} {' '.join(kinds)}")
        process, log = machine.running[-1]
        self.running.append({"region": region, "process": process, "log": Path(log), "offset": 0})
        wait_until("requests", lambda: {one["kind"] for one in self.since(begun, region=region)} >= set(kinds), TIMEOUT)

    def start_everywhere(self, roaming):
        """Starts the regional clients, and once those that ask every node in turn."""
        for region in CLIENTS:
            self.start(region, REGIONAL)
        self.start("fra", roaming)

    def step(self, name):
        """Names the part of the scenario that begins now, for the report of faults."""
        self.steps.append((time.monotonic(), name))
        say(f"=== {name} (after {self.steps[-1][0] - self.steps[0][0]:.0f} s)")

    def since(self, begun, **fields):
        """The finished requests that began after this time and have these values."""
        for client in self.running:
            self.read(client)
        recent = (request for request in self.requests if request["begun"] >= begun)
        return [request for request in recent if all(request.get(name) == fields[name] for name in fields)]

    def read(self, client):
        assert client["process"].poll() in (None, 0), f"a client has crashed: {client['log'].read_text()[-1500:]}"
        with client["log"].open("rb") as log:
            log.seek(client["offset"])
            lines = [line for line in log if line.endswith(b"\n")]
        client["offset"] += sum(map(len, lines))
        for line in lines:
            assert line.startswith(b"{"), f"a client has crashed: {client['log'].read_text()[-1500:]}"
            request = {**json.loads(line), "region": client["region"]}
            self.requests.append(request)
            if request["fault"]:
                say(f"FAULT {self.described(request)}")

    def described(self, request):
        begun, name = max((step for step in self.steps if step[0] <= request["begun"]), default=(0, "start"))
        return f"{request['begun'] - begun:.1f} s into {name!r}: {request}"

    def wait_for_all_kinds(self):
        """Waits until every client has finished a request that began after now."""
        begun = time.monotonic()
        clients = {(request["region"], request["kind"]) for request in self.since(0) if "region" in request}
        wait_until("all clients", lambda: {(one["region"], one["kind"]) for one in self.since(begun)} == clients, TIMEOUT)

    def purge(self, pages, arguments):
        """Changes pages that all nodes have stored, and purges them with these arguments of the command."""
        paths = [f"{section}/{page}" for section in SECTIONS for page in pages]
        self.fleet.get_everywhere(paths)
        generation = len(self.purges) + 1
        for page in pages:
            replace_file(self.fleet.shared / page.replace("/", "-"), str(generation))
        stored = self.fleet.get_everywhere(paths)
        outdated = {response["node"] for response in stored if response["generation"] < generation}
        assert outdated >= set(ALL_NODES), f"some nodes have nothing to purge: {stored}"
        self.fleet.operator.does(f"tradewind purge {arguments} --wait")
        self.purges += [Purge(page, generation, time.monotonic()) for page in pages]
        say(self.fleet.operator.said.strip())
        for response in self.fleet.get_everywhere(paths):
            self.requests.append({**response, "kind": "probe", "begun": time.monotonic(), "fault": None})

    def end(self):
        for client in self.running:
            client["process"].terminate()
        for client in self.running:
            assert client["process"].wait(TIMEOUT) == 0, client["log"].read_text()[-1500:]
        self.since(0)

    def judge(self):
        """Prints the figures, and fails if a claim about the whole run does not hold."""
        counts = collections.Counter(request["kind"] for request in self.requests)
        say(f"{len(self.requests)} requests:", ", ".join(f"{count} {kind}" for kind, count in sorted(counts.items())))
        faulty = [request for request in self.requests if request["fault"]]
        wrong = {
            title: [request for request in faulty if request["fault"].startswith(start)]
            for title, start in [("failed", "failed"), ("strangers got in", "admitted"), ("for another user", "mixed")]
        }
        if self.purges:
            wrong["served after their purge"] = self.served_although_purged()
        for title, requests in wrong.items():
            say(f"{title}: {len(requests)}", *(f"\n  {self.described(request)}" for request in requests[:10]))
        self.judge_limit()
        assert not any(wrong.values()), "some responses were wrong"
        assert {request["http"] for request in self.since(0, kind="http2")} == {"2"}, "curl has not used HTTP/2"
        assert self.since(0, coding="gzip", kind="visitor"), "no response was compressed"

    def served_although_purged(self):
        wrong = []
        for purge in self.purges:
            later = self.since(purge.confirmed, page=purge.page)
            assert later, f"nobody has asked for {purge.page} after its purge"
            wrong += [request for request in later if request["generation"] < purge.generation]
        return wrong

    def judge_limit(self):
        """The guarantee of docs/reference/access.md holds for every period."""
        requests = self.since(0, kind="greedy")
        admitted = [request for request in requests if request.get("status") == 200]
        allowed = len({request["node"] for request in requests}) * (BURST + RATE * REPORT_DELAY)
        excesses = (
            count - RATE * (last["ended"] - first["begun"])
            for at, first in enumerate(admitted)
            for count, last in enumerate(admitted[at:], 1)
        )
        assert admitted, "the limit has admitted nothing"
        excess = max(excesses)
        say(f"rate limit: {len(admitted)} of {len(requests)} admitted; at most {excess:.1f} above the rate")
        assert len(admitted) < len(requests), "the limit has refused nothing"
        assert excess <= allowed, f"the guarantee allows only {allowed} requests above the rate"
