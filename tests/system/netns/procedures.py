#!/usr/bin/env python3
"""What the pages in docs/operate say about changing and recovering the control plane, word for word:
tests/system/netns/procedures.py BINARY

Three machines (network namespaces) with etcd, orchestrators and nodes. Clients ask the nodes all the time,
and every request has to be answered. Needs root, ip, curl, etcd and etcdctl.
"""

import os
import re
import shutil
import subprocess
import sys
import time

from network import Clients, connected, documented, machines, until

BINARY = os.path.realpath(sys.argv[1])
NAMES = ["one", "two", "three"]
ADDRESSES = [f"10.204.0.{number}" for number in (1, 2, 3)]
HOSTS = "".join(f"{address} {name}.example.com\n" for address, name in zip(ADDRESSES, NAMES))
MEMBERS = ",".join(f"{name}=http://{name}.example.com:2380" for name in NAMES)


def operations(mark, page="high-availability.md"):
    return documented(mark, f"docs/operate/{page}").strip()


def etcd(machine, name, state="new"):
    at = f"http://{machine.address}"
    return machine.starts(
        f"etcd --name {name} --data-dir ./etcd --initial-cluster {MEMBERS} --initial-cluster-state {state} "
        f"--listen-peer-urls {at}:2380 --initial-advertise-peer-urls http://{name}.example.com:2380 "
        f"--listen-client-urls {at}:2379,http://127.0.0.1:2379 --advertise-client-urls {at}:2379"
    )


def end(process):
    process.terminate()
    process.wait()


def write(machine, name, more="", wait="--wait=all --timeout 10s"):
    """A rule that is in force at all nodes then."""
    data = f"{{ match: {{ any: [{{ path: {{ exact: /{name} }} }}] }}, respond: {{ body: {name} }} }}"
    with open(f"{machine.home}/rule.yaml", "w") as file:
        file.write(f"id: {name}\ndata: {data}\n")
    command = f"tradewind apply -f rule.yaml {wait} {more}"
    until(lambda: machine.tries(command) is not None, f"the rule {name}")


def certificates_and_etcd(one, two, three):
    nodes, token = [two, three], "--token-file ./token"
    one.does("tradewind token --out token")
    for node in nodes:
        shutil.copy(f"{one.home}/token", f"{node.home}/token")
    former = f"--grpc-listen {one.address}:7400 --http-listen {one.address}:7401"
    orchestrator = one.starts(f"tradewind orchestrator --data ./orchestrator {token} {former}")
    there = f"--orchestrator http://{one.address}:7400 {token}"
    flags, running = {}, {}
    for number, node in enumerate(nodes, 1):
        flags[node] = (
            f"--id fra{number} --region fra --data ./node --listen :8080 --peer-listen {node.address}:7500 "
            f"--orchestrator http://{one.address}:7400 --hot-restart ./socket"
        )
        running[node] = node.starts(f"tradewind node {flags[node]} {token}")
    connected(one, 2, there)
    write(one, "steady", there)
    clients = Clients(nodes)

    end(orchestrator)
    members = [etcd(machine, name) for machine, name in zip((one, two, three), NAMES)]
    until(lambda: one.tries("etcdctl endpoint health") is not None, "etcd")
    one.does(operations("to etcd"))
    start = operations("with certificates")
    first = one.starts(start)
    connected(one, 2)
    write(one, "in-etcd")

    os.makedirs(f"{two.home}/orchestrator")
    for key in ("cluster.key", "authority.key"):
        shutil.copy(f"{one.home}/orchestrator/{key}", f"{two.home}/orchestrator/{key}")
    second = two.starts(start.replace("--advertise one.", "--advertise two."))
    until(lambda: two.tries("tradewind status"), "the second orchestrator")

    for number, node in enumerate(nodes, 1):
        joining = one.does(operations("join token").replace("fra1", f"fra{number}")).strip()
        before = running[node]
        running[node] = node.starts(f"tradewind node {flags[node]} {token} --join {joining}")
        until(lambda: before.poll() is not None, "the former process has ended")
        connected(one, 2)
        write(two, f"joined-{number}")
    end(first)
    first = one.starts(start.replace(f" {token}", ""))
    until(lambda: one.tries("tradewind status"), "the first orchestrator")
    end(second)
    second = two.starts(start.replace(f" {token}", "").replace("--advertise one.", "--advertise two."))
    for node in nodes:
        before = running[node]
        running[node] = node.starts(f"tradewind node {flags[node]}")
        until(lambda: before.poll() is not None, "the former process has ended")
    connected(one, 2)
    write(one, "without-the-token")

    # `check` names an orchestrator that was killed until it is back.
    second.kill()
    second.wait()
    until(lambda: "two.example.com:7400 is not responding" in said(one), "check names it")
    start = start.replace(f" {token}", "")
    commands = [start, start.replace("--advertise one.", "--advertise two.")]
    second = two.starts(commands[1])
    until(lambda: "is not responding" not in said(one), "check is content")
    return clients, members, [(one, first, commands[0]), (two, second, commands[1])]


def replace_the_keys(orchestrators, away):
    """A node is away meanwhile, and an orchestrator is killed before it has the new key."""
    (one, first, start), (two, second, start_second) = orchestrators
    link = ["ip", "-n", away.name, "link", "set", "eth0"]
    former = one.does("cat ./orchestrator/operator.token")
    subprocess.run([*link, "down"], check=True)
    one.does(operations("rotate the keys", "access-control.md"))
    first.kill()
    first.wait()
    first = one.starts(start)
    until(lambda: one.tries("tradewind status"), "the first orchestrator")
    write(one, "with-the-new-key", wait="")
    until(lambda: "the cluster key was replaced" in said(two), "the second one says what it needs")
    for key in ("cluster.key", "authority.key"):
        shutil.copy(f"{one.home}/orchestrator/{key}", f"{two.home}/orchestrator/{key}")
    end(second)
    two.starts(start_second)
    until(lambda: two.tries("tradewind status"), "the second orchestrator")
    subprocess.run([*link, "up"], check=True)
    connected(one, 2)
    write(two, "after-the-absence")
    listed = lambda: [machine.tries("tradewind keys") or "used by" for machine in (one, two)]
    until(lambda: not any("used by" in keys for keys in listed()), "all nodes have new certificates")
    one.does(operations("retire the keys", "access-control.md"))
    write(two, "after-the-retirement")
    with open(f"{one.home}/former", "w") as file:
        file.write(former)
    assert one.tries("tradewind rule list --token-file ./former") is None, "a former token counts no more"


def replace_a_member(one, three, members):
    members[2].kill()
    members[2].wait()
    until(lambda: "three.example.com:2379 is not responding" in said(one), "check names it")
    write(one, "with-two-members")
    one.does(operations("replace a member"))
    shutil.rmtree(f"{three.home}/etcd")
    members[2] = etcd(three, "three", "existing")
    until(lambda: three.tries("etcdctl endpoint health") is not None, "the new member")
    until(lambda: "is not responding" not in said(one), "check is content")
    write(one, "with-three-members")


def restore(one, two, three, members):
    one.does(operations("snapshot"))
    write(one, "after-the-snapshot")
    for member in members:
        member.kill()
        member.wait()
    for number, (machine, name) in enumerate(zip((one, two, three), NAMES)):
        if machine is not one:
            shutil.copy(f"{one.home}/etcd.snapshot", f"{machine.home}/etcd.snapshot")
        shutil.rmtree(f"{machine.home}/etcd")
        command = operations("restore").replace("--name one", f"--name {name}")
        machine.does(command.replace("urls http://one.", f"urls http://{name}."))
        members[number] = etcd(machine, name)
    until(lambda: one.tries("etcdctl endpoint health") is not None, "etcd")
    write(one, "after-the-restore")
    assert one.tries("tradewind rule get after-the-snapshot"), "the orchestrators add what the snapshot lacks"


def back_up_and_recover(one, two, three):
    """One orchestrator: its disk, its store and its key are lost, one after the other."""
    one.does("tradewind token --out token")
    shutil.copy(f"{one.home}/token", f"{two.home}/token")
    shutil.copy(f"{one.home}/token", f"{three.home}/token")
    start = "tradewind orchestrator --data ./orchestrator --grpc-listen :7400 --http-listen :7401 --token-file ./token"
    token = "export TRADEWIND_TOKEN_FILE=./token; "
    flags = f"--data ./node --listen :8080 --peer-listen :7500 --orchestrator http://{one.address}:7400 --token-file ./token"
    nodes = {node: f"tradewind node --id {name} {flags}" for node, name in [(two, "fra1"), (three, "fra2")]}
    orchestrator = one.starts(start)
    running = {node: node.starts(command) for node, command in nodes.items()}
    connected(one, 2, "--token-file ./token")
    write(one, "steady", "--token-file ./token")
    clients = Clients(nodes)
    has = lambda rule: one.tries(f"{token} tradewind rule get {rule}") is not None

    end(orchestrator)
    one.does(operations("back up", "backup.md").replace("FILE", "./backup.redb").replace("DIR", "./orchestrator"))
    orchestrator = one.starts(start)
    write(one, "after-the-backup", "--token-file ./token")
    end(orchestrator)
    # "To restore, put the copy as `store.redb` beside `cluster.key` and start the orchestrator."
    shutil.copy(f"{one.home}/backup.redb", f"{one.home}/orchestrator/store.redb")
    orchestrator = one.starts(start)
    # "Nothing to do: the orchestrator merges the rules that the nodes hold."
    until(lambda: has("after-the-backup"), "the rules of the nodes are merged")

    end(orchestrator)
    os.remove(f"{one.home}/orchestrator/store.redb")
    orchestrator = one.starts(start)
    connected(one, 2, "--token-file ./token")
    assert not has("steady"), "it takes no writes until you let it recover the rules"
    one.does(token + operations("recover", "backup.md"))
    until(lambda: has("steady") and has("after-the-backup"), "the rules are recovered")
    write(one, "after-the-recovery", "--token-file ./token")

    end(orchestrator)
    shutil.rmtree(f"{one.home}/orchestrator")
    orchestrator = one.starts(start)
    key = until(lambda: one.tries("tradewind orchestrator keys --data ./orchestrator"), "the new key")
    key = re.search(r"[0-9a-f]{64}", key)[0]
    rules = "id: steady\ndata: { match: { any: [{ path: { exact: /steady } }] }, respond: { body: steady } }\n"
    with open(f"{one.home}/rules.yaml", "w") as file:
        file.write(rules)
    until(lambda: one.tries(f"{token} tradewind apply -f rules.yaml") is not None, "the rules are applied")
    clients.end()
    for node, command in nodes.items():
        end(running[node])
        running[node] = node.starts(f"{command} --trust {key}")
    connected(one, 2, "--token-file ./token")
    write(one, "with-the-new-key", "--token-file ./token")
    assert all(node.tries("curl -sf http://127.0.0.1:8080/steady") == "steady" for node in nodes)


def said(machine):
    machine.tries("tradewind check")
    return machine.said


with machines(BINARY, ADDRESSES, [HOSTS] * 3) as (one, two, three):
    clients, members, orchestrators = certificates_and_etcd(one, two, three)
    try:
        replace_a_member(one, three, members)
        restore(one, two, three, members)
        replace_the_keys(orchestrators, three)
    finally:
        clients.end()
with machines(BINARY, ADDRESSES, [HOSTS] * 3) as those:
    back_up_and_recover(*those)
print("procedures: the documented commands change the control plane while clients are served")
