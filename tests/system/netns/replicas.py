#!/usr/bin/env python3
"""Scales, replaces and kills the replicas behind one name under load, over HTTP/1.1 and gRPC.

    tests/system/netns/replicas.py target/release/tradewind

Each replica is a process with Python's HTTP server and a server of grpcio. The name comes from a hosts
file that changes as a service registry would: after a replica has started, and after it was killed.
The test fails if a GET or a reading call fails, if a POST or a writing call arrives twice, or if a new
replica lacks half of an equal share 30 s after its address was published.

It needs root and grpcio, and runs in a network and mount namespace of its own.
"""

import collections
import concurrent.futures
import http.client
import http.server
import itertools
import json
import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time

import grpc

NODE, HTTP_PORT, GRPC_PORT = "127.0.0.1:8080", 9000, 9001
KILLS = 12
SHARE_WITHIN = 30
# A node resolves a name every 5 s.
DRAIN_SECONDS = 7
READS = ("GET", "Read")
RULES = [
    {"id": "web", "data": {"targets": [{"url": f"http://shop.test:{HTTP_PORT}"}]}},
    *(
        {
            "id": method.lower(),
            "data": {
                "match": {"any": [{"path": {"exact": f"/shop/{method}"}}]},
                "targets": [{"url": f"h2c://shop.test:{GRPC_PORT}"}],
                "retry": retry,
            },
        }
        for method, retry in [("Read", {"grpcStatuses": ["UNAVAILABLE"]}), ("Write", {})]
    ),
]


def require(condition, message):
    if not condition:
        sys.exit(f"FAILED: {message}")


def serve(address, journal):
    """Runs one replica. It notes each write before it answers."""
    writes = os.open(journal, os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def answer(body):
        if body:
            os.write(writes, body + b"\n")
        time.sleep(0.02)
        return address.encode()

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = -1

        def do_GET(self):
            body = answer(self.rfile.read(int(self.headers.get("content-length", 0))))
            self.send_response(200)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 128

    methods = {
        "Read": grpc.unary_unary_rpc_method_handler(lambda *_: answer(b"")),
        "Write": grpc.unary_unary_rpc_method_handler(lambda body, _: answer(body)),
    }
    calls = grpc.server(concurrent.futures.ThreadPoolExecutor(16))
    calls.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("shop", methods)])
    calls.add_insecure_port(f"{address}:{GRPC_PORT}")
    calls.start()
    pages = Server((address, HTTP_PORT), Handler)
    print("ready", flush=True)
    pages.serve_forever()


class Service:
    """The replicas, and the hosts file that names them."""

    def __init__(self, home):
        self.hosts, self.journal = home / "hosts", home / "journal"
        self.replicas, self.listed, self.numbers = {}, set(), itertools.count(2)
        self.hosts.write_text("")
        subprocess.run(["mount", "--bind", self.hosts, "/etc/hosts"], check=True)

    def publish(self):
        # One write of a constant length, so that a lookup never sees a part.
        text = "".join(f"{address} shop.test\n" for address in sorted(self.listed))
        with open(self.hosts, "r+") as hosts:
            hosts.write(text.ljust(1024, "\n"))

    def add(self, count=1):
        new = [f"127.0.0.{next(self.numbers)}" for _ in range(count)]
        for address in new:
            command = [sys.executable, __file__, "--replica", address, self.journal]
            self.replicas[address] = subprocess.Popen(command, stdout=subprocess.PIPE)
            require(self.replicas[address].stdout.readline(), f"{address} does not start")
        self.listed.update(new)
        self.publish()
        return new

    def retire(self, addresses):
        self.listed.difference_update(addresses)
        self.publish()
        time.sleep(DRAIN_SECONDS)
        for address in addresses:
            self.stop(address, signal.SIGTERM)

    def stop(self, address, how):
        process = self.replicas.pop(address)
        process.send_signal(how)
        process.wait()


class Clients:
    """Three clients for each kind of request. `seen` has the time, the kind and the replica or None."""

    def __init__(self):
        self.seen, self.ends, self.numbers = [], False, itertools.count()
        self.channel = grpc.insecure_channel(NODE, [("grpc.enable_retries", 0)])
        kinds = ["GET", "POST", "Read", "Write"] * 3
        self.threads = [threading.Thread(target=self.run, args=[it], daemon=True) for it in kinds]
        for thread in self.threads:
            thread.start()

    def run(self, kind):
        connection = http.client.HTTPConnection(NODE, timeout=20)
        while not self.ends:
            body = b"" if kind in READS else str(next(self.numbers)).encode()
            try:
                if kind.isupper():
                    connection.request(kind, "/", body or None)
                    response = connection.getresponse()
                    text = response.read().decode()
                    replica = text if response.status == 200 else None
                else:
                    replica = self.channel.unary_unary(f"/shop/{kind}")(body, timeout=20).decode()
            except (OSError, http.client.HTTPException, grpc.RpcError):
                connection.close()
                replica = None
            self.seen.append((time.monotonic(), kind, replica))

    def wait_for_share(self, new, count):
        """The seconds until each of these replicas has half of an equal share, over both protocols."""
        begun = time.monotonic()

        def has_share(kind):
            since = time.monotonic() - 2
            recent = [replica for at, of, replica in self.seen[-3000:] if at > since and of == kind]
            return recent and all(recent.count(it) >= len(recent) / count / 2 for it in new)

        while not all(map(has_share, READS)):
            require(time.monotonic() - begun < SHARE_WITHIN, f"{new} lack their share")
            time.sleep(0.2)
        return time.monotonic() - begun

    def failures(self, since):
        return collections.Counter(kind for at, kind, by in self.seen if at > since and not by)

    def stop(self):
        self.ends = True
        for thread in self.threads:
            thread.join()


def exercise(service, clients):
    begun = time.monotonic()
    clients.wait_for_share(list(service.listed), 3)
    added = service.add(3)
    waits = [clients.wait_for_share(added, 6)]
    service.retire(added)
    for old in sorted(service.listed):
        waits.append(clients.wait_for_share(service.add(), 4))
        service.retire([old])
    require(not clients.failures(begun), f"deployments failed {clients.failures(begun)}")

    choose = random.Random(1).choice
    for _ in range(KILLS):
        victim = choose(sorted(service.listed))
        service.stop(victim, signal.SIGKILL)
        time.sleep(1)
        service.listed.remove(victim)
        waits.append(clients.wait_for_share(service.add(), 3))
    clients.stop()

    failed = clients.failures(begun)
    writes = collections.Counter(service.journal.read_text().split())
    print(f"{len(clients.seen)} requests; failed at kills: {dict(failed)}; "
          f"a new replica had its share after at most {max(waits):.1f} s")
    require(not any(failed[kind] for kind in READS), "reading requests have failed")
    require(max(writes.values()) == 1, f"a write has arrived twice: {writes.most_common(3)}")


def main(binary):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as directory:
        home = pathlib.Path(directory)
        (home / "rules.json").write_text(json.dumps(RULES))
        service, node = Service(home), None
        try:
            service.add(3)
            command = [binary, "node", "--id", "edge", "--rules", home / "rules.json",
                       "--data", home / "node", "--listen", NODE, "--access-log", "off",
                       "--allow-target", "127.0.0.0/8"]
            node = subprocess.Popen(command)
            grpc.channel_ready_future(grpc.insecure_channel(NODE)).result(timeout=30)
            exercise(service, Clients())
        finally:
            for process in filter(None, [node, *service.replicas.values()]):
                process.kill()
                process.wait()


if __name__ == "__main__":
    if sys.argv[1] == "--replica":
        serve(*sys.argv[2:])
    elif sys.argv[1] == "--isolated":
        main(sys.argv[2])
    else:
        isolated = [sys.executable, __file__, "--isolated", sys.argv[1]]
        os.execvp("unshare", ["unshare", "--net", "--mount", *isolated])
