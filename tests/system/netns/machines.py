#!/usr/bin/env python3
"""Follows docs/start/fleet.md from empty machines to a site with HTTPS in two regions.

Usage: tests/system/netns/machines.py BINARY

Takes the commands from the page, word for word, and puts in what a person would: the token that a command printed.
Each machine is a network namespace, so two things differ from the page. Pebble stands in for Let's Encrypt. And no
systemd runs, so `systemctl` is the stand-in `systemctl.py`, which reads the shipped unit files.

The fleet must then have neighbours, accept a personal token as in docs/operate/access-control.md, and spread rules
while the orchestrator is gone. In turn, the machines have no default route, one into another network, and IPv6 only.
At last come two nodes without an orchestrator, and the page's smaller setups.

Needs root, ip, setpriv, curl, openssl and pebble.
"""

import json
import os
import re
import shutil
import sys
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

from harness.waiting import wait_until
from netns.network import ROOT, connected, documented, machines
from netns.pebble import DIRECTORY, start_pebble
from netns.servers import Server

BINARY = os.path.realpath(sys.argv[1])
# Of `one`, `two`, and the application's machines in `fra` and `iad`.
IPV4 = [f"10.202.0.{number}" for number in range(1, 5)]
IPV6 = [f"fd00:202::{number}" for number in range(1, 5)]
# The longest wait is about 20 s, until `check` is content with a target that has recovered.
TIMEOUT = 60


def hosts_file(addresses):
    one, two, fra, iad = addresses
    site = f"{one} shop.example.com\n{two} shop.example.com\n"
    return f"{one} one.example.com\n{two} two.example.com\n{fra} app.fra.internal\n{iad} app.iad.internal\n{site}"


def eventually(machine, script, text="", fails=False):
    """Repeats commands until they print this text, because a person types them seconds after the previous step."""

    def is_as_expected():
        has_failed = machine.tries(script) is None
        return has_failed == fails and text in machine.said

    try:
        wait_until(f"{text!r} from {script.strip()}", is_as_expected, TIMEOUT)
    except SystemExit:
        print(machine.said)
        raise


def start_application(machine, region):
    command = documented("application").replace("REGION", region)
    if ":" in machine.address:
        command = command.replace("0.0.0.0:3000", "'[::]:3000'")
    process = machine.starts(command)
    eventually(machine, "curl -sf http://localhost:3000/healthz")
    return process


def set_up(one, two, fra, iad):
    """Steps 1 to 7, up to a healthy fleet. Returns the process of the application in `iad`."""
    start_pebble(one)
    for machine in [one, two, fra, iad]:
        Path(machine.home, "tradewind").symlink_to(BINARY)
    for machine in [one, two]:
        machine.trusts(f"{one.home}/pebble.pem", f"{one.home}/root.pem")
        for unit in Path(ROOT, "docs/examples").glob("*.service"):
            shutil.copy(unit, machine.home)
        machine.does(documented("install"))

    one.does(documented("orchestrator").replace("=letsencrypt", f"={DIRECTORY}"))
    tokens = one.does(documented("join tokens")).split()
    for machine, token in zip([one, two], tokens, strict=True):
        machine.does(documented("node").replace("TOKEN", token))
    connected(one, 2)

    start_application(fra, "fra")
    application = start_application(iad, "iad")
    one.does(documented("rule"))
    one.does(documented("certificate"))
    for name in ["app-fra", "app-iad"]:
        eventually(one, documented("requests"), name)
    for node in [one, two]:
        plain = "curl -sfL --connect-to ::localhost: -w '%{url_effective}' http://shop.example.com/cart"
        assert node.does(plain).endswith("https://shop.example.com/cart")
    for node, other in [("fra1", "iad1"), ("iad1", "fra1")]:
        eventually(one, f"tradewind neighbours {node}", other)
    eventually(one, documented("check"), "2 nodes, all well")
    # What a browser does through the SSH tunnel of step 7.
    one.does('curl -sf -c cookies --data-urlencode "token=$(tradewind token --show)" http://127.0.0.1:7401/login')
    assert "iad1" in one.does("curl -sf -b cookies http://127.0.0.1:7401/v1/fleet")
    for node in ["fra1", "iad1"]:
        eventually(one, f"curl -sNm 1 -b cookies http://127.0.0.1:7401/v1/nodes/{node}/requests", ": events", fails=True)
    return application


def stop_the_application(one, iad, application):
    """The rest of step 6."""
    application.terminate()
    application.wait()
    one.does(documented("requests"))
    eventually(one, "tradewind check", documented("problem"), fails=True)
    # A node that has only seen requests fail reports the target until it sends it another request.
    for node in ["fra1", "iad1"]:
        eventually(one, f"tradewind explain https://shop.example.com/ --node {node}", "fails its health check")
    assert one.does(documented("requests")).count("app-fra") == 2
    start_application(iad, "iad")
    eventually(one, documented("check"), "2 nodes, all well")


def write_rule(machine, name):
    """Writes rule.json, which answers http://localhost/NAME with its name."""
    match = {"hosts": ["localhost"], "any": [{"path": {"exact": f"/{name}"}}]}
    rule = {"id": name, "data": {"match": match, "respond": {"body": name}}}
    Path(machine.home, "rule.json").write_text(json.dumps(rule))


def stop_the_orchestrator(one, two):
    """The operator writes a rule at one node, and a person with her own token at the other."""
    manual = Path(ROOT, "docs/operate/access-control.md").read_text()
    give, use = re.search(r"```sh\n(tradewind token anna.*?)```", manual, re.DOTALL)[1].strip().splitlines()[:2]
    two.does(use.replace("TOKEN", one.does(give).strip()))

    one.does("systemctl stop tradewind-orchestrator")
    one.does(documented("requests"))
    for machine, other, name in [(one, two, "shop-one"), (two, one, "shop-two")]:
        write_rule(machine, name)
        machine.does("tradewind apply -f rule.json --node http://127.0.0.1:7500")
        eventually(other, f"curl -sf --insecure https://localhost/{name}", name)


def without_orchestrator(one, two):
    """A rule that is written at one node reaches the other, also from the one that knew no peer."""
    one.does("tradewind token --out token")
    shutil.copy(f"{one.home}/token", f"{two.home}/token")
    node = "tradewind node --data ./node --token-file token --peer-listen :7500 --listen :8080"
    one.starts(f"{node} --id one")
    two.starts(f"{node} --id two --seed http://{one.address}:7500")
    for machine, other, name in [(one, two, "from-one"), (two, one, "from-two")]:
        write_rule(machine, name)
        eventually(machine, "tradewind apply -f rule.json --node http://127.0.0.1:7500 --token-file token")
        eventually(other, f"curl -sf http://localhost:8080/{name}", name)


def smaller_setups(one, two):
    for server in documented("local fleet").splitlines():
        one.starts(server)
    connected(one, 1)
    write_rule(two, "solo")
    Path(two.home, "rule.json").rename(f"{two.home}/shop.yaml")
    two.starts(documented("single node"))
    eventually(two, "curl -sf http://localhost:8080/solo", "solo")


def main():
    print("machines: without a default route", flush=True)
    with machines(BINARY, IPV4, [hosts_file(IPV4)] * 4, kind=Server) as (one, two, fra, iad):
        application = set_up(one, two, fra, iad)
        stop_the_application(one, iad, application)
        stop_the_orchestrator(one, two)

    debian = [hosts_file(IPV4).replace(f"{IPV4[0]} one.", "127.0.1.1 one."), *[hosts_file(IPV4)] * 3]
    for title, addresses, names, elsewhere in [
        ("with a default route into another network, and the name as Debian writes it", IPV4, debian, True),
        ("with IPv6 only", IPV6, [hosts_file(IPV6)] * 4, False),
    ]:
        print(f"machines: {title}", flush=True)
        with machines(BINARY, addresses, names, elsewhere, kind=Server) as (one, two, fra, iad):
            set_up(one, two, fra, iad)
            stop_the_orchestrator(one, two)

    print("machines: without an orchestrator", flush=True)
    with machines(BINARY, IPV4[:2], ["", ""], elsewhere=True) as both:
        without_orchestrator(*both)
    print("machines: the smaller setups", flush=True)
    with machines(BINARY, IPV4[:2], ["", ""]) as both:
        smaller_setups(*both)
    print("machines: the documented commands make a fleet that serves a site over HTTPS in two regions")


if __name__ == "__main__":
    main()
