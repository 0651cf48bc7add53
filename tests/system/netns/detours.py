#!/usr/bin/env python3
"""`check` and the access log report a detour, and detours do not delay the failover from a dead region.

Usage: tests/system/netns/detours.py BINARY

The regions fra, iad and sin are network namespaces, and a packet to or from sin takes 20 ms. nginx is the primary
target in sin, and the standby in fra. Clients in fra send GET and POST requests throughout. What a broken link does to
the requests is tested by drills/run.py.

Needs root, ip, ethtool, nft and nginx.
"""

import json
import os
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

from harness.waiting import wait_until
from netns.network import connected, far_away, machines

FRA, IAD, SIN = (f"10.202.0.{number}" for number in range(1, 4))
RULES = """
id: shop
data:
  targets:
    - { url: "http://127.0.0.1:9000", region: sin, via: region }
    - { url: "http://127.0.0.1:9000", region: fra, via: region, priority: 1 }
"""
NGINX = """daemon off; master_process off; pid nginx.pid; events {}
http {
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    access_log off;
    server { listen 127.0.0.1:9000; return 200 NAME; }
}"""
# Each request has a thread and a connection of its own, so one that hangs delays no other.
CLIENTS = """
import http.client, itertools, json, threading, time
def send(number):
    begun, client = time.time(), http.client.HTTPConnection("127.0.0.1", 8080, timeout=40)
    try:
        client.request(*(("POST", f"/{number}", "x") if number % 2 else ("GET", f"/{number}")))
        response = client.getresponse()
        outcome = response.read().decode() if response.status == 200 else response.status
    except OSError as error:
        outcome = str(error)
    with open("requests", "a") as file:
        file.write(json.dumps([begun, time.time(), outcome]) + "\\n")
for number in itertools.count():
    threading.Thread(target=send, args=(number,)).start()
    time.sleep(0.05)
"""


def write(machine, name, text):
    with open(f"{machine.home}/{name}", "w") as file:
        file.write(text)


def lines(machine, name):
    with open(f"{machine.home}/{name}") as file:
        return file.read().split("\n")[:-1]


def outcomes(fra, since):
    """When each request since then has ended, and who has answered it."""
    return [(ended, outcome) for begun, ended, outcome in map(json.loads, lines(fra, "requests")) if begun >= since]


def detoured(fra):
    """For each request in the access log, whether it took the detour."""
    return [json.loads(line).get("detour") == "iad1" for line in lines(fra, "access.log")]


def drop(machine, source):
    chain = "'{ type filter hook input priority 0; }'"
    machine.does(f"nft add table ip cut; nft add chain ip cut in {chain}; nft add rule ip cut in ip saddr {source} drop")


def repair(machine):
    machine.does("nft delete table ip cut")


def start_node(machine, flags):
    return machine.starts(
        f"tradewind node --data ./node --listen :8080 --relay-listen :7600 --allow-target 127.0.0.1/32 "
        f"--access-log access.log {flags}"
    )


def start(fra, iad, sin):
    for machine in (fra, iad, sin):
        machine.does("ethtool -K eth0 tx off >/dev/null")
    for machine, name in [(sin, "primary"), (fra, "standby")]:
        write(machine, "nginx.conf", NGINX.replace("NAME", name))
        machine.starts("nginx -e stderr -p . -c nginx.conf")
    iad.starts(f"tradewind orchestrator --data ./orchestrator --advertise {IAD}")
    wait_until("the orchestrator", lambda: iad.tries("tradewind status"))
    nodes = {}
    for machine, region in [(fra, "fra"), (iad, "iad"), (sin, "sin")]:
        token = iad.does(f"tradewind join-token --id {region}1 --region {region}").strip()
        nodes[machine] = start_node(machine, f"--join {token}")
    connected(iad, 3)
    write(iad, "rules.yaml", RULES)
    iad.does("tradewind apply -f rules.yaml --wait=all")
    write(fra, "clients.py", CLIENTS)
    fra.starts(f"{sys.executable} clients.py")
    return nodes


def detour_is_reported(fra, iad):
    def check():
        iad.tries("tradewind check")
        return iad.said

    drop(fra, SIN)
    wait_until("the access log names the detour", lambda: all(detoured(fra)[-50:]))
    wait_until("check names the detour", lambda: "fra reaches sin only through iad" in check())
    repair(fra)
    wait_until("requests take the direct way again", lambda: not any(detoured(fra)[-20:]), 60)
    wait_until("check no longer names the detour", lambda: "through iad" not in check(), 90)


def failover_time(fra, sin):
    """The seconds from the death of sin to the first response of the standby."""
    drop(sin, "0.0.0.0/0")
    died = time.time()
    time.sleep(25)
    took = min(ended for ended, outcome in outcomes(fra, died) if outcome == "standby") - died
    repair(sin)
    wait_until("the primary is used again", lambda: {it for _, it in outcomes(fra, time.time() - 2)} == {"primary"}, 120)
    return took


def main(binary):
    with machines(binary, (FRA, IAD, SIN), [""] * 3) as (fra, iad, sin):
        link = far_away((3,), 20)
        try:
            nodes = start(fra, iad, sin)
            time.sleep(20)
            # The way through iad is as long as the direct one.
            assert sum(detoured(fra)) * 100 < len(detoured(fra))
            detour_is_reported(fra, iad)
            with_detours = failover_time(fra, sin)
            nodes[fra].terminate()
            nodes[fra].wait()
            start_node(fra, "--detours off")
            time.sleep(10)
            without = failover_time(fra, sin)
            print(f"detours: a dead region fails over after {with_detours:.1f} s, without detours {without:.1f} s")
            assert with_detours <= without + 1
        finally:
            link.kill()


if __name__ == "__main__":
    main(os.path.abspath(sys.argv[1]))
