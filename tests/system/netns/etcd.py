#!/usr/bin/env python3
"""Several orchestrators on etcd while processes and links fail: tests/system/netns/etcd.py BINARY [SECONDS] [SEED]

Three members of etcd, three orchestrators and twelve nodes, each on a host of its own: a network
namespace on a common bridge. Random ones are killed, stopped or disconnected while rules are written
and requests are proxied. From time to time etcd is restored from an older snapshot, emptied or compacted,
or an orchestrator loses its directory. Nothing that was acknowledged may be lost, no version may fall, no
request may fail, and in the end everybody has the same rules. Then etcd loses its majority.

Needs root, ip and etcd.
"""

import base64
import ctypes
import http.client
import http.server
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

BINARY = os.path.realpath(sys.argv[1])
SECONDS = int(sys.argv[2]) if len(sys.argv) > 2 else 600
SEED = int(sys.argv[3]) if len(sys.argv) > 3 else random.randrange(1 << 32)
ID = f"twe{os.getpid()}"
HOME = tempfile.mkdtemp(prefix="tradewind-etcd-")
NODES = 12
ETCD = [f"10.201.1.{n}" for n in (1, 2, 3)]
ORCHESTRATORS = [f"http://10.201.2.{n}:7400" for n in (1, 2, 3)]
STORE = "etcd://" + ",".join(f"{ip}:2379" for ip in ETCD) + "/test"
libc = ctypes.CDLL(None, use_errno=True)


def enter(host):
    """Everything that this thread opens or starts from now on is on that host."""
    with open(f"/run/netns/{ID}-{host}") as namespace:
        if libc.setns(namespace.fileno(), 0) != 0:
            raise OSError(ctypes.get_errno(), "setns")


def run(*command):
    subprocess.run(command, check=True, capture_output=True)


class Host:
    """A network namespace, with a link to the others and at most one process that may fail."""

    hosts = {}

    def __init__(self, name, ip):
        self.name, self.ip, self.process, self.command = name, ip, None, None
        self.lock = threading.Lock()
        Host.hosts[name] = self
        port = f"p{len(Host.hosts)}"
        run("ip", "netns", "add", f"{ID}-{name}")
        self.port = port
        self.switch("add", port, "type", "veth", "peer", "name", "eth0", "netns", f"{ID}-{name}")
        self.switch("set", port, "master", "bridge", "up")
        inside = ["ip", "netns", "exec", f"{ID}-{name}", "ip"]
        run(*inside, "link", "set", "lo", "up")
        run(*inside, "address", "add", f"{ip}/16", "dev", "eth0")
        run(*inside, "link", "set", "eth0", "up")

    @staticmethod
    def switch(*arguments):
        run("ip", "netns", "exec", f"{ID}-switch", "ip", "link", *arguments)

    def start(self, *command):
        self.command = command or self.command
        with open(f"{HOME}/{self.name}.log", "a") as log:
            inside = ["ip", "netns", "exec", f"{ID}-{self.name}", *self.command]
            self.process = subprocess.Popen(inside, stdout=log, stderr=log, cwd=HOME)

    def signal(self, number):
        if self.process.poll() is None:
            self.process.send_signal(number)

    def fail(self, kind, seconds):
        """Is gone for so long."""
        with self.lock:
            if kind == "kill":
                self.signal(signal.SIGKILL)
                self.process.wait()
                time.sleep(seconds)
                self.start()
            elif kind == "stop":
                self.signal(signal.SIGSTOP)
                time.sleep(seconds)
                self.signal(signal.SIGCONT)
            else:
                self.switch("set", self.port, "down")
                time.sleep(seconds)
                self.switch("set", self.port, "up")


class Failed(Exception):
    pass


class Check:
    """What went wrong, and what was counted."""

    problems, counts, lock = [], {}, threading.Lock()

    @classmethod
    def count(cls, what, by=1):
        with cls.lock:
            cls.counts[what] = cls.counts.get(what, 0) + by

    @classmethod
    def problem(cls, text):
        with cls.lock:
            if len(cls.problems) < 20:
                print(f"PROBLEM: {text}", flush=True)
            cls.problems.append(text)


def tradewind(*arguments, text=None, timeout=30):
    """Runs a command on the host of this thread: exit code, output, seconds."""
    begun = time.monotonic()
    try:
        done = subprocess.run(
            [BINARY, *arguments], input=text, capture_output=True, text=True, timeout=timeout
        )
        return done.returncode, done.stdout + done.stderr, time.monotonic() - begun
    except subprocess.TimeoutExpired:
        return -1, "no answer", time.monotonic() - begun


def rule(name, body):
    """A rule that is proxied nowhere; `body` tells its writes apart."""
    return json.dumps(
        {"id": name, "data": {"match": {"hosts": [f"{name}.example"]}, "respond": {"body": body}}}
    )


class Writer(threading.Thread):
    """Writes one rule again and again, each time with the next number."""

    may_write = threading.Event()
    may_write.set()

    def __init__(self, number, until):
        super().__init__(daemon=True)
        self.rule, self.until, self.random = f"rule-{number}", until, random.Random(SEED + number)
        self.acknowledged, self.sent = 0, 0

    def run(self):
        enter("ops")
        while time.monotonic() < self.until:
            if Writer.may_write.wait(0.1):
                self.write(self.random.choice(ORCHESTRATORS))
                time.sleep(self.random.uniform(0, 0.3))

    def write(self, orchestrator, timeout=8):
        self.sent += 1
        code, said, took = tradewind(
            "apply", "-f", "-", "--orchestrator", orchestrator,
            text=rule(self.rule, str(self.sent)), timeout=timeout,
        )
        if code == 0:
            self.acknowledged = self.sent
        Check.count("writes acknowledged" if code == 0 else "writes refused or not answered")
        return code, said, took


class Client(threading.Thread):
    """Proxies requests through one node to a target on the same host."""

    all, is_over = [], False

    def __init__(self, host):
        super().__init__(daemon=True)
        self.host = host
        Client.all.append(self)

    def run(self):
        enter(self.host.name)
        handler = type("Target", (http.server.BaseHTTPRequestHandler,), {
            "protocol_version": "HTTP/1.1",
            "do_GET": lambda it: (
                it.send_response(200), it.send_header("content-length", "2"), it.end_headers(),
                it.wfile.write(b"ok"),
            ),
            "log_message": lambda *_: None,
        })
        target = http.server.ThreadingHTTPServer(("127.0.0.1", 9000), handler)
        threading.Thread(target=target.serve_forever, daemon=True).start()
        connection = http.client.HTTPConnection("127.0.0.1", 8080, timeout=5)
        while not Client.is_over:
            try:
                connection.request("GET", "/", headers={"host": "shop.example"})
                answer = connection.getresponse()
                if (answer.status, answer.read()) != (200, b"ok"):
                    Check.problem(f"{self.host.name} answered {answer.status}")
            except (OSError, http.client.HTTPException) as error:
                Check.problem(f"a request through {self.host.name} failed: {error!r}")
                connection.close()
            Check.count("requests")
            time.sleep(0.02)


class Watcher(threading.Thread):
    """Looks at the rules of one node: no version may fall."""

    def __init__(self, host, until):
        super().__init__(daemon=True)
        self.host, self.until, self.seen = host, until, {}

    def run(self):
        enter(self.host.name)
        while time.monotonic() < self.until:
            try:
                found = versions(self.host)
            except OSError:
                # Where the machine has too much to do; requests are judged elsewhere.
                found = {}
            for name, version in found.items():
                if version < self.seen.get(name, 0):
                    Check.problem(f"{self.host.name}: {name} fell from {self.seen[name]} to {version}")
                self.seen[name] = version
            time.sleep(0.5)


def read(host, path):
    """From the peer port of a node."""
    connection = http.client.HTTPConnection(host.ip, 7500, timeout=5)
    connection.request("GET", path, headers=credentials())
    answer = connection.getresponse()
    said = answer.read()
    if answer.status != 200:
        raise OSError(f"{path}: {answer.status} {said[:200]}")
    return json.loads(said)


def credentials():
    with open(f"{HOME}/token") as token:
        return {"authorization": f"Bearer {token.read().strip()}"}


def versions(host):
    return {name: found["version"] for name, found in read(host, "/v1/configuration").items()}


class Store:
    """What may happen to what etcd and the orchestrators have stored. The rules come back each time."""

    members = ("e1", "e2", "e3")

    def __init__(self, draw):
        self.draw, self.snapshot = draw, f"{HOME}/snapshot"

    def fail(self):
        if not os.path.exists(self.snapshot):
            return self.with_members_stopped(self.save)
        kind = self.draw.choice(("restore", "empty", "compact", "remove"))
        Check.count(f"{kind} the store" if kind != "remove" else "remove a directory")
        getattr(self, kind)()
        time.sleep(self.draw.uniform(0, 3))
        Writer.may_write.clear()
        within(90, f"everybody has the same rules after: {kind}", everybody_agrees)
        Writer.may_write.set()

    def with_members_stopped(self, action):
        for name in self.members:
            host = Host.hosts[name]
            host.signal(signal.SIGKILL)
            host.process.wait()
        for name in self.members:
            action(f"{HOME}/{name}", f"{self.snapshot}/{name}")
        for name in self.members:
            Host.hosts[name].start()

    @staticmethod
    def save(disk, snapshot):
        shutil.copytree(disk, snapshot)

    def restore(self):
        def put_back(disk, snapshot):
            shutil.rmtree(disk)
            shutil.move(snapshot, disk)

        self.with_members_stopped(put_back)
        shutil.rmtree(self.snapshot)

    def empty(self):
        """As `etcdctl del --prefix`; then an operator has the rules put back."""
        first = base64.b64encode(b"/test/").decode()
        last = base64.b64encode(b"/test0").decode()
        ask_etcd("/v3/kv/deleterange", {"key": first, "range_end": last})
        chosen = self.draw.choice(ORCHESTRATORS)

        def recovered():
            code, said, _ = tradewind("orchestrator", "recover", "--orchestrator", chosen, timeout=60)
            return code == 0 or said[-300:]

        within(60, "a recovery", recovered)

    def compact(self):
        revision = ask_etcd("/v3/kv/range", {"key": base64.b64encode(b"/").decode()})["header"]["revision"]
        ask_etcd("/v3/kv/compaction", {"revision": revision, "physical": True})

    def remove(self):
        name = self.draw.choice(("o1", "o2", "o3"))
        host = Host.hosts[name]
        with host.lock:
            host.signal(signal.SIGKILL)
            host.process.wait()
            shutil.rmtree(f"{HOME}/{name}")
            host.start()


def ask_etcd(path, body):
    for ip in ETCD * 20:
        connection = http.client.HTTPConnection(ip, 2379, timeout=3)
        try:
            connection.request("POST", path, json.dumps(body))
            answer = connection.getresponse()
            said = answer.read()
            if answer.status == 200:
                return json.loads(said)
        except (OSError, http.client.HTTPException):
            pass
        time.sleep(0.2)
    raise Failed(f"etcd does not answer {path}")


def faults(until, seed):
    """One failure after another, of up to two hosts at once; etcd keeps its majority."""
    draw = random.Random(seed)
    store = Store(draw)
    groups = [[f"e{n}" for n in (1, 2, 3)], [f"o{n}" for n in (1, 2, 3)], [f"n{n}" for n in range(1, NODES + 1)]]
    while time.monotonic() < until:
        if draw.random() < 0.2:
            store.fail()
            continue
        chosen = [draw.choice(group) for group in draw.sample(groups, draw.choice((1, 2)))]
        running = []
        for name in chosen:
            # Requests go through nodes: those lose their links only.
            kind = "cut" if name[0] == "n" else draw.choice(("kill", "stop", "cut"))
            seconds = draw.uniform(0.2, 6)
            Check.count(f"{kind} {name[0]}")
            failing = threading.Thread(target=Host.hosts[name].fail, args=(kind, seconds))
            failing.start()
            running.append(failing)
        for failing in running:
            failing.join()
        time.sleep(draw.uniform(0, 3))


def within(seconds, what, test):
    end = time.monotonic() + seconds
    while True:
        try:
            found = test()
        except (OSError, ValueError, KeyError, http.client.HTTPException) as error:
            found = error
        if found is True:
            return
        if time.monotonic() > end:
            raise Failed(f"not within {seconds} s: {what}: {found}")
        time.sleep(0.2)


def heads():
    """Where each orchestrator is, and the nodes as each of them sees them."""
    found = []
    for orchestrator in ORCHESTRATORS:
        code, said, _ = tradewind("status", "-o", "json", "--orchestrator", orchestrator, timeout=10)
        if code != 0:
            return f"{orchestrator}: {said[-300:]}"
        found.append(json.loads(said))
    return found


def everybody_agrees():
    found = heads()
    if isinstance(found, str):
        return found
    first = (found[0]["epoch"], found[0]["revision"])
    for orchestrator, status in zip(ORCHESTRATORS, found):
        if (status["epoch"], status["revision"]) != first:
            return f"{orchestrator} is at {status['epoch']}.{status['revision']}, another at {first}"
        behind = [
            (node["node"], node["state"], node["activeRevision"]) for node in status["nodes"]
            if node["state"] != "live" or node["activeRevision"] != first[1]
        ]
        if behind or len(status["nodes"]) != NODES:
            return f"{orchestrator}: {len(status['nodes'])} nodes, not at {first}: {behind}"
    rules = [tradewind("rule", "list", "-o", "json", "--orchestrator", url)[:2] for url in ORCHESTRATORS]
    return rules.count(rules[0]) == 3 or "the orchestrators have other rules"


def set_up():
    run("ip", "netns", "add", f"{ID}-switch")
    Host.switch("add", "bridge", "type", "bridge")
    Host.switch("set", "bridge", "up")
    members = ",".join(f"e{n}=http://{ip}:2380" for n, ip in enumerate(ETCD, 1))
    for n, ip in enumerate(ETCD, 1):
        Host(f"e{n}", ip).start(
            "etcd", "--name", f"e{n}", "--data-dir", f"{HOME}/e{n}", "--initial-cluster", members,
            "--listen-client-urls", f"http://{ip}:2379", "--advertise-client-urls", f"http://{ip}:2379",
            "--listen-peer-urls", f"http://{ip}:2380", "--initial-advertise-peer-urls", f"http://{ip}:2380",
            "--log-level", "error", "--logger", "zap",
        )
    token = f"{HOME}/token"
    run(BINARY, "token", "--out", token)
    os.environ["TRADEWIND_TOKEN_FILE"] = token
    Host("ops", "10.201.0.1")
    enter("ops")
    for n in (1, 2, 3):
        Host(f"o{n}", f"10.201.2.{n}").start(
            BINARY, "orchestrator", "--data", f"{HOME}/o{n}", "--keys", f"{HOME}/keys", "--store", STORE,
            "--grpc-listen", "0.0.0.0:7400", "--http-listen", "127.0.0.1:7401",
        )
        # The first one creates the keys.
        url = ORCHESTRATORS[n - 1]
        within(20, f"o{n} starts", lambda: tradewind("status", "--orchestrator", url)[0] == 0 or "no")
    for n in range(1, NODES + 1):
        # Each knows one, and learns of the others.
        Host(f"n{n}", f"10.201.3.{n}").start(
            BINARY, "node", "--id", f"n{n}", "--region", f"r{n % 3}", "--data", f"{HOME}/n{n}",
            "--orchestrator", ORCHESTRATORS[n % 3], "--listen", "127.0.0.1:8080",
            "--peer-listen", f"10.201.3.{n}:7500", "--allow-target", "127.0.0.1", "--access-log", "off",
        )


def test():
    set_up()
    text = json.dumps({"id": "shop", "data": {
        "match": {"hosts": ["shop.example"]}, "targets": [{"url": "http://127.0.0.1:9000"}]}})
    within(30, "the nodes connect", everybody_agrees)
    code, said, _ = tradewind("apply", "-f", "-", "--wait=all", "--orchestrator", ORCHESTRATORS[1], text=text)
    if code != 0:
        raise Failed(f"the first rule: {said}")
    until = time.monotonic() + SECONDS
    nodes = [Host.hosts[f"n{n}"] for n in range(1, NODES + 1)]
    clients = [Client(node) for node in nodes]
    watchers = [Watcher(node, until) for node in nodes]
    writers = [Writer(n, until) for n in range(4)]
    for thread in clients + watchers + writers:
        thread.start()
    faults(until, SEED)
    for thread in watchers + writers:
        thread.join()
    within(60, "everybody has the same rules", everybody_agrees)
    for writer in writers:
        command = ("rule", "history", writer.rule, "-o", "json", "--orchestrator", ORCHESTRATORS[0])
        code, said, _ = tradewind(*command)
        kept = [int(one["data"]["respond"]["body"]) for one in json.loads(said)] if code == 0 else []
        # In a merge it may have lost against another one, and is archived then.
        if writer.acknowledged not in kept and max(kept, default=-1) < writer.acknowledged:
            Check.problem(f"{writer.rule}: {writer.acknowledged} was acknowledged, kept are {kept}")
    without_majority(writers[0])


def without_majority(writer):
    """Reads and streams go on, writes are refused with the reason, and nodes take their own."""
    for name in ("e1", "e2"):
        Host.hosts[name].signal(signal.SIGSTOP)
    time.sleep(6)
    code, said, took = writer.write(ORCHESTRATORS[0])
    if code == 0 or took > 5 or "etcd has no majority" not in said:
        Check.problem(f"a write without a majority: {code} after {took:.1f} s: {said}")
    found = heads()
    if isinstance(found, str) or any(node["state"] != "live" for node in found[0]["nodes"]):
        Check.problem(f"without a majority, the nodes are not live: {found}")
    by_hand = {}

    def write_at_node():
        enter("n1")
        connection = http.client.HTTPConnection(Host.hosts["n1"].ip, 7500, timeout=5)
        headers = {"content-type": "application/json", **credentials()}
        data = json.loads(rule("by-hand", "1"))["data"]
        connection.request("POST", "/v1/configuration/by-hand", json.dumps({"data": data}), headers)
        answer = connection.getresponse()
        by_hand.update(status=answer.status, said=answer.read().decode())

    writing = threading.Thread(target=write_at_node)
    writing.start()
    writing.join()
    if by_hand.get("status") != 200:
        Check.problem(f"a write at a node without a majority: {by_hand}")
    for name in ("e1", "e2"):
        Host.hosts[name].signal(signal.SIGCONT)

    def adopted():
        command = ("rule", "get", "by-hand", "--orchestrator", ORCHESTRATORS[2])
        return tradewind(*command)[0] == 0 or "the rule of the node is not adopted"

    within(30, "the majority is back", adopted)
    within(30, "everybody has the same rules again", everybody_agrees)


def main():
    print(f"seed {SEED}, {SECONDS} s", flush=True)
    code = 1
    try:
        test()
        code = 1 if Check.problems else 0
    except Failed as why:
        print(f"FAILED: {why}")
    finally:
        Client.is_over = True
        for client in Client.all:
            client.join()
        for host in Host.hosts.values():
            if host.process:
                host.signal(signal.SIGCONT)
                host.signal(signal.SIGKILL)
        for name in [*Host.hosts, "switch"]:
            subprocess.run(["ip", "netns", "del", f"{ID}-{name}"], capture_output=True)
        for what, count in sorted(Check.counts.items()):
            print(f"{count:8} {what}")
        if code:
            for name in sorted(os.listdir(HOME)):
                if name.endswith(".log"):
                    with open(f"{HOME}/{name}") as log:
                        print(f"--- {name}", *log.read().splitlines()[-8:], sep="\n")
        else:
            print("nothing was lost")
        if not os.environ.get("KEEP"):
            shutil.rmtree(HOME, ignore_errors=True)
    # Threads may wait for answers that never come.
    sys.stdout.flush()
    os._exit(code)


main()
