#!/usr/bin/env python3
"""Three regions, and a target that only one of them reaches.

Usage: tests/system/netns/relays.py BINARY [--measure] [--outage SECONDS]

Each machine is a network namespace. Between `sin` and the others, a packet takes 20 ms each way. Requests,
uploads and upgrades from every region have to reach the target, and none may fail when a relay is killed.
None may fail either while the orchestrator is stopped and the relays restart one after another: `--outage`
says for how long (default 20). `--measure` compares a relay with a direct connection over the same distance.

Needs root, ip, ethtool and curl; with `--measure` also wrk.
"""

import argparse
import itertools
import os
import re
import sys
import time

from network import Clients, connected, far_away, machines, run, until

FRA, IAD, SIN1, SIN2, TARGET = (f"10.202.0.{number}" for number in range(1, 6))
PRIVATE, PORT, ORIGIN = "10.204.0.5", 9000, 9001
ONE_WAY = 20

SERVER = r"""
import hashlib, http.server
class Target(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # Sends a response as a whole: one that has begun cannot be repeated when its relay dies.
    wbufsize = -1
    def do_GET(self):
        if self.headers.get("upgrade"):
            self.send_response(101)
            self.send_header("connection", "upgrade")
            self.send_header("upgrade", self.headers["upgrade"])
            self.end_headers()
            self.wfile.flush()
            while data := self.connection.recv(4096):
                self.connection.sendall(data.upper())
            self.close_connection = True
            return
        self.answer(b"steady")
    def do_POST(self):
        read, rest = hashlib.sha256(), int(self.headers["content-length"])
        while rest:
            data = self.rfile.read(min(rest, 1 << 16))
            read.update(data)
            rest -= len(data)
        self.answer(read.hexdigest().encode())
    def answer(self, body):
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(("", 9000), Target).serve_forever()
"""

UPGRADE = r"""
import socket
client = socket.create_connection(("127.0.0.1", 8080), 10)
client.sendall(b"GET /steady HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
               b"sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
head = b""
while b"\r\n\r\n" not in head:
    head += client.recv(4096)
client.sendall(b"to and fro")
print(head.split()[1].decode(), client.recv(4096).decode())
"""

RULES = f"""
id: near
data:
  match: {{ any: [{{ path: {{ prefix: /steady }} }}] }}
  targets: [{{ url: "http://{PRIVATE}:{PORT}", region: sin, via: region }}]
---
id: direct
data:
  match: {{ any: [{{ path: {{ prefix: /direct }} }}] }}
  targets: [{{ url: "http://{TARGET}:{ORIGIN}" }}]
---
id: relayed
data:
  match: {{ any: [{{ path: {{ prefix: /relayed }} }}] }}
  targets: [{{ url: "http://{PRIVATE}:{ORIGIN}", region: sin, via: region }}]
"""


def start_orchestrator(fra):
    process = fra.starts(f"tradewind orchestrator --data ./orchestrator --advertise {FRA}")
    until(lambda: fra.tries("tradewind status"), "the orchestrator")
    return process


def start(fra, iad, sin1, sin2, target):
    for machine in (fra, iad, sin1, sin2, target):
        machine.does("ethtool -K eth0 tx off >/dev/null")
    for machine, number in [(sin1, 3), (sin2, 4), (target, 5)]:
        run("ip", "-n", machine.name, "address", "add", f"10.204.0.{number}/24", "dev", "eth0")
    with open(f"{target.home}/target.py", "w") as file:
        file.write(SERVER)
    target.starts(f"{sys.executable} target.py")
    target.starts(f"tradewind bench origin --listen 0.0.0.0:{ORIGIN}")
    orchestrator = start_orchestrator(fra)
    nodes = {}
    for machine, name in [(fra, "fra1"), (iad, "iad1"), (sin1, "sin1"), (sin2, "sin2")]:
        token = fra.does(f"tradewind join-token --id {name} --region {name[:3]}").strip()
        nodes[machine] = machine.starts(
            f"tradewind node --data ./node --join {token} --listen :8080 --relay-listen :7600 --access-log off"
        )
    connected(fra, 4)
    with open(f"{fra.home}/rules.yaml", "w") as file:
        file.write(RULES)
    fra.does("tradewind apply -f rules.yaml --wait=all")
    return orchestrator, nodes


def every_kind_of_request(machine):
    ask = "curl -sf -m 60 http://127.0.0.1:8080/steady"
    until(lambda: machine.tries(ask) == "steady", f"a response at {machine.address}")
    forged = machine.does(f"{ask} -H 'tradewind-target: http://127.0.0.1:7500' -H 'tradewind-rule: direct'")
    assert forged == "steady", forged
    machine.does("head -c 100000000 /dev/urandom > upload")
    expected = machine.does("sha256sum upload").split()[0]
    begun = time.monotonic()
    assert machine.does(f"{ask} --data-binary @upload") == expected
    print(f"relays: 100 MB from {machine.address} in {time.monotonic() - begun:.1f} s", flush=True)
    with open(f"{machine.home}/upgrade.py", "w") as file:
        file.write(UPGRADE)
    assert machine.does(f"{sys.executable} upgrade.py") == "101 TO AND FRO\n"


def used(process):
    """Seconds of processor time."""
    with open(f"/proc/{process.pid}/stat") as file:
        fields = file.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(fra, nodes):
    for way in [f"{way}?bytes={size}" for size in (1 << 10, 1 << 20) for way in ("direct", "relayed")]:
        fra.tries(f"wrk -t1 -c16 -d2 'http://127.0.0.1:8080/{way}'")
        before = {machine: used(process) for machine, process in nodes.items()}
        shown = fra.does(f"wrk -t1 -c16 -d10 --latency 'http://127.0.0.1:8080/{way}'")
        requests = int(re.search(r"(\d+) requests in", shown)[1])
        spent = [(used(process) - before[machine]) / requests * 1e6 for machine, process in nodes.items()]
        median, p99 = (re.search(rf"{part}%\s+(\S+)", shown)[1] for part in (50, 99))
        print(f"relays: {way}: {requests / 10:.0f} requests/s, median {median}, p99 {p99}, "
              f"CPU per request {spent[0]:.0f} µs at the first node, {sum(spent[2:]):.0f} µs at relays")


def restart_in_turn(relays, nodes, seconds):
    """Each relay ends as soon as the previous one serves again, so other nodes may not have probed that yet."""
    end, restarts = time.monotonic() + seconds, 0
    # Five ways and two relays, so that each relay meets each way.
    ways = itertools.cycle([("kill", 1), ("terminate", 0), ("terminate", 5), ("kill", 0), ("kill", 20)])
    for machine, (how, downtime) in zip(itertools.cycle(relays), ways, strict=False):
        if time.monotonic() >= end:
            break
        getattr(nodes[machine], how)()
        nodes[machine].wait()
        time.sleep(downtime)
        nodes[machine] = machine.starts("tradewind node --data ./node --listen :8080 --relay-listen :7600 --access-log off")
        until(lambda at=machine: at.tries("curl -sf -m 5 http://127.0.0.1:8080/steady"), "the relay serves again")
        restarts += 1
    print(f"relays: {restarts} restarts of relays in {seconds} s without an orchestrator", flush=True)


def main(binary, more, outage):
    hosts = [f"{FRA} one.example.com\n"] * 5
    with machines(binary, (FRA, IAD, SIN1, SIN2, TARGET), hosts) as (fra, iad, sin1, sin2, target):
        link = far_away((3, 4, 5), ONE_WAY)
        try:
            orchestrator, nodes = start(fra, iad, sin1, sin2, target)
            assert fra.tries(f"curl -s -m 2 http://{PRIVATE}:{PORT}/") is None, "only sin reaches the target"
            for machine in (fra, iad, sin1):
                every_kind_of_request(machine)
            if more:
                measure(fra, nodes)
            clients = Clients([fra, iad, fra, iad])
            for machine, name in [(sin1, "sin1"), (sin2, "sin2")]:
                time.sleep(2)
                nodes[machine].kill()
                nodes[machine].wait()
                time.sleep(2)
                nodes[machine] = machine.starts("tradewind node --data ./node --listen :8080 --relay-listen :7600")
                connected(fra, 4)
            try:
                orchestrator.terminate()
                orchestrator.wait()
                restart_in_turn((sin1, sin2), nodes, outage)
                start_orchestrator(fra)
                connected(fra, 4)
            finally:
                clients.end()
            fra.does("tradewind revoke iad1")
            until(lambda: iad.tries("curl -sf -m 5 http://127.0.0.1:8080/steady") is None, "a revoked node is refused")
            assert fra.tries("curl -sf -m 5 http://127.0.0.1:8080/steady") == "steady"
        finally:
            link.kill()
            link.wait()
    print("relays: every region reaches the target of one, whatever happens to its relays")


parser = argparse.ArgumentParser(description="Three regions, and a target that only one of them reaches.")
parser.add_argument("binary")
parser.add_argument("--measure", action="store_true")
parser.add_argument("--outage", type=int, default=20, metavar="SECONDS")
arguments = parser.parse_args()
main(os.path.realpath(arguments.binary), arguments.measure, arguments.outage)
