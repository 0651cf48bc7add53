#!/usr/bin/env python3
"""Two machines, set up with the commands of docs/start/fleet.md and docs/operate/access-control.md:
tests/system/netns/machines.py BINARY

Takes the commands from the documents, word for word, and puts in what a person would: the token that a
command printed. A fleet has to have certificates, neighbours and a first rule then, and rules have to
reach both nodes when the orchestrator is gone. Each machine is a network namespace. In turn, they have
no default route, one into another network, and IPv6 only. At last, two nodes without an orchestrator.

Needs root, ip and curl.
"""

import json
import os
import re
import shutil
import sys

from network import ROOT, documented, machines, until

BINARY = os.path.realpath(sys.argv[1])


def rule(name):
    match = {"hosts": ["localhost"], "any": [{"path": {"exact": f"/{name}"}}]}
    data = {"match": match, "respond": {"body": name}}
    return json.dumps({"id": name, "data": data})


def answers(machine, path, body):
    found = until(lambda: machine.tries(f"curl -sf http://localhost:8080/{path}"), f"/{path} at {machine.address}")
    assert body in found, found


def as_documented(one, two):
    """The commands of the documents, by people who take their time."""
    orchestrator = one.starts(documented("orchestrator"))
    until(lambda: one.tries("tradewind status"), "the orchestrator")

    *tokens, first = documented("first node").strip().splitlines()
    tokens = [one.does(command).strip() for command in tokens]
    one.starts(first.replace("TOKEN", tokens[0]))
    two.starts(documented("second node").replace("TOKEN", tokens[1]))
    connected = lambda: (one.tries("tradewind status -o json") or "").count('"connected": true') == 2
    until(connected, "two nodes that follow the orchestrator")

    one.does(documented("first rule"))
    answers(two, "hello", "hello from the proxy")
    for machine, other in [(one, "fra2"), (two, "fra1")]:
        own = "fra1" if machine is one else "fra2"
        until(lambda: other in (one.tries(f"tradewind neighbours {own}") or ""), f"{other} as a neighbour")

    # What the manual says about access for people.
    with open(f"{ROOT}/docs/operate/access-control.md") as manual:
        block = re.search(r"```sh\n(tradewind token anna.*?)```", manual.read(), re.S)[1]
    give, use = block.strip().splitlines()[:2]
    two.does(use.replace("TOKEN", one.does(give).strip()))

    orchestrator.terminate()
    orchestrator.wait()
    for machine, other, name in [(one, two, "shop-one"), (two, one, "shop-two")]:
        with open(f"{machine.home}/rule.json", "w") as file:
            file.write(rule(name))
        machine.does("tradewind apply -f rule.json --node http://127.0.0.1:7500")
        answers(other, name, name)


def without_orchestrator(one, two):
    """A rule that is written at one node reaches the other, also from the one that knew no peer."""
    one.does("tradewind token --out token")
    shutil.copy(f"{one.home}/token", f"{two.home}/token")
    node = "tradewind node --data ./node --token-file token --peer-listen :7500 --listen :8080"
    one.starts(f"{node} --id one")
    two.starts(f"{node} --id two --seed http://{one.address}:7500")
    for machine, other, name in [(one, two, "from-one"), (two, one, "from-two")]:
        with open(f"{machine.home}/rule.json", "w") as file:
            file.write(rule(name))
        write = "tradewind apply -f rule.json --node http://127.0.0.1:7500 --token-file token"
        until(lambda: machine.tries(write) is not None, f"a rule at {machine.address}")
        answers(other, name, name)


FOUR, SIX = ("10.202.0.1", "10.202.0.2"), ("fd00:202::1", "fd00:202::2")
NAME = "one.example.com\n"

print("machines: without a default route", flush=True)
with machines(BINARY, FOUR, [f"{FOUR[0]} {NAME}"] * 2) as both:
    as_documented(*both)
print("machines: with a default route into another network, and the name as Debian writes it", flush=True)
with machines(BINARY, FOUR, [f"127.0.1.1 {NAME}", f"{FOUR[0]} {NAME}"], elsewhere=True) as both:
    as_documented(*both)
print("machines: with IPv6 only", flush=True)
with machines(BINARY, SIX, [f"{SIX[0]} {NAME}"] * 2) as both:
    as_documented(*both)
print("machines: without an orchestrator", flush=True)
with machines(BINARY, FOUR, ["", ""], elsewhere=True) as both:
    without_orchestrator(*both)
print("machines: the documented commands make a fleet whose nodes find each other")
