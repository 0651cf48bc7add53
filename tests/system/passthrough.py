#!/usr/bin/env python3
"""Real programs speak their own TLS through a node, directly and over a relay, and no connection leaks.

    target/venv/bin/python tests/system/passthrough.py target/release/tradewind

Needs PostgreSQL 17 or later, redis, grpcurl, nginx, curl, chromium with certutil, and grpcio-reflection.
Everything listens on loopback, and the browser resolves no other name. The targets are in the region sin,
so its node connects to them, and the node in fra uses the relay.
"""

import concurrent.futures
import contextlib
import hashlib
import json
import os
import pathlib
import random
import socket
import socketserver
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import time

import grpc
from client_certificates import expect, issue
from cryptography import x509
from grpc_reflection.v1alpha import reflection
from key_exchange import QUIET, free_address, output, running

VISITOR = "127.0.0.9"
MIB = 1 << 20
CONNECTIONS = 100_000


def split(address):
    host, port = address.split(":")
    return host, int(port)


def eventually(what, read, wanted, seconds=60):
    deadline = time.monotonic() + seconds
    while (found := read()) != wanted and time.monotonic() < deadline:
        time.sleep(0.2)
    expect(what, found, wanted)


class Fleet:
    def __init__(self, binary, stack):
        self.binary, self.orchestrator, self.stack = binary, free_address(), stack
        self.nodes, self.ports, self.commands, self.processes = {}, {}, {}, {}
        serving = ["--data", "orchestrator", "--advertise", self.orchestrator]
        serving += ["--grpc-listen", self.orchestrator, "--http-listen", free_address()]
        stack.enter_context(running([binary, "orchestrator", *serving], self.orchestrator))
        token = pathlib.Path("orchestrator/operator.token")
        eventually("the operator's token", token.exists, True)
        self.run("login", given=token.read_text())
        eventually("the orchestrator", lambda: subprocess.call([binary, "status"], **QUIET), 0)
        for region in ("sin", "fra"):
            self.nodes[region], self.ports[region] = free_address(), free_address()
            self.commands[region] = [
                binary, "node", "--data", region, "--join", self.run("join-token", "--id", region, "--region", region),
                "--listen", free_address(), "--listen-tls", self.nodes[region], "--certificate", "node.pem",
                "--peer-listen", free_address(), "--relay-listen", free_address(), "--allow-target", "127.0.0.0/8",
                "--port", f"tcp={self.ports[region]}", "--hand-over", f"./{region}.socket",
            ]  # fmt: skip
            self.start(region)
        eventually("connected nodes", lambda: self.run("status", "-o", "json").count('"connected": true'), 2)

    def start(self, region):
        self.processes[region] = self.stack.enter_context(running(self.commands[region], self.nodes[region]))

    def run(self, *words, given=None):
        return subprocess.check_output([self.binary, *words], input=given, text=True).strip()

    def put(self, name, **data):
        rule = {"id": name, "data": {"match": {"hosts": [f"{name}.shop.test"]}, **data}}
        self.run("apply", "-f", "-", "--wait=all", given=json.dumps(rule))

    def pass_through(self, name, address, idle="1h", **settings):
        target = {"url": f"https://{address}", "region": "sin", "via": "region"}
        self.put(name, filters=[{"passthrough": settings}], timeouts={"idle": idle}, targets=[target])

    def descriptors(self):
        return [len(os.listdir(f"/proc/{it.pid}/fd")) for it in self.processes.values()]


def check_redis(fleet):
    address = free_address()
    tls = ["--tls-cert-file", "redis.pem", "--tls-key-file", "redis.key", "--tls-auth-clients", "no"]
    with running(["redis-server", "--bind", "127.0.0.1", "--port", "0", "--tls-port", str(split(address)[1]), *tls], address):
        fleet.pass_through("redis", address)
        for region, node in fleet.nodes.items():
            client = ["redis-cli", "--tls", "--cacert", "ca.pem", "--sni", "redis.shop.test", "-p", str(split(node)[1])]
            eventually(f"redis-cli at {region}", lambda client=client: output(*client, "ping").strip(), "PONG")


def check_postgres(fleet):
    address = free_address()
    # PostgreSQL does not run as root.
    user = ["unshare", "--map-user=65534"] if os.getuid() == 0 else []
    output(*user, "initdb", "--no-sync", "-U", "shop", "database")
    os.chmod("db.key", 0o600)
    tls = ["-l", "--ssl_cert_file=../db.pem", "--ssl_key_file=../db.key"]
    with running([*user, "postgres", "-FD", "database", "-k", "", "-h", "127.0.0.1", "-p", str(split(address)[1]), *tls], address):
        fleet.pass_through("db", address)
        to = f"host=db.shop.test hostaddr=127.0.0.1 port={split(fleet.nodes['fra'])[1]} user=shop dbname=postgres"
        to += " sslnegotiation=direct sslmode=verify-full sslrootcert=ca.pem"
        eventually("pgbench creates its tables", lambda: subprocess.call(["pgbench", "-i", to], **QUIET), 0)
        loads = [subprocess.Popen(["pgbench", "-T", "10", "-c", "4", *more, to], **QUIET) for more in ([], ["--connect"])]
        for edit in range(10):
            time.sleep(0.5)
            fleet.pass_through("db", address, idle=f"{edit + 1}m")
        expect("exit codes of pgbench over the relay, during ten edits", [it.wait() for it in loads], [0, 0])


def check_grpc(fleet):
    address, server = free_address(), grpc.server(concurrent.futures.ThreadPoolExecutor())
    pair = tuple(pathlib.Path(f"grpc.{kind}").read_bytes() for kind in ("key", "pem"))
    server.add_secure_port(address, grpc.ssl_server_credentials([pair]))
    reflection.enable_server_reflection(["shop.Orders"], server)
    server.start()
    fleet.pass_through("grpc", address)
    for region, node in fleet.nodes.items():
        listed = output("grpcurl", "-cacert", "ca.pem", "-authority", "grpc.shop.test", node, "list")
        expect(f"grpcurl at {region}", listed.strip(), "shop.Orders")
    server.stop(None)


def check_nginx_and_chromium(fleet):
    address = free_address()
    temporary = [f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")]
    pathlib.Path("nginx.conf").write_text(f"""daemon off; master_process off; pid nginx.pid; events {{}}
http {{ access_log off; {" ".join(temporary)} ssl_certificate web.pem; ssl_certificate_key web.key;
    server {{
        listen {address} ssl proxy_protocol; ssl_client_certificate ca.pem; ssl_verify_client optional;
        return 200 "$proxy_protocol_addr $ssl_client_s_dn";
    }}
    server {{ listen {address}; server_name app.shop.test; ssl_certificate app.pem; ssl_certificate_key app.key;
        return 200 "from nginx";
    }}
}}""")
    with running(["nginx", "-e", "stderr", "-p", os.getcwd(), "-c", "nginx.conf"], address):
        for name in ("web", "app"):
            fleet.pass_through(name, address, proxyProtocol=True)
        curl = ["curl", "-sS", "--noproxy", "*", "--cacert", "ca.pem", "--cert", "good.pem", "--key", "good.key"]
        for region, node in fleet.nodes.items():
            seen = output(*curl, "--interface", VISITOR, "--connect-to", f"::{node}", "https://web.shop.test/")
            expect(f"nginx behind {region} sees", seen, f"{VISITOR} CN=good")

        # The node's wildcard certificate invites the browser to reuse the first connection.
        port = split(fleet.nodes["fra"])[1]
        fleet.put("www", redirect={"host": "app.shop.test", "port": port})
        os.makedirs(".pki/nssdb")
        output("certutil", "-N", "--empty-password", "-d", "sql:.pki/nssdb")
        output("certutil", "-A", "-n", "ca", "-t", "C,,", "-i", "ca.pem", "-d", "sql:.pki/nssdb")
        page = output(
            "chromium", "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-background-networking",
            "--disable-component-update", "--no-proxy-server", "--dump-dom",
            "--host-resolver-rules=MAP *.shop.test 127.0.0.1, MAP * ~NOTFOUND", f"https://www.shop.test:{port}/",
        )  # fmt: skip
        expect("Chromium goes from a served host to a passed one", "from nginx" in page, True)


class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError):
            while data := self.request.recv(1 << 16):
                self.request.sendall(data)


def hello(name):
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=name).do_handshake()
    return outgoing.read()


def check_hashes(fleet, echo):
    for region, node in fleet.nodes.items():
        with socket.create_connection(split(node), 60) as stream, concurrent.futures.ThreadPoolExecutor() as pool:
            received = pool.submit(hashlib.file_digest, stream.makefile("rb"), "sha256")
            sent, block = hashlib.sha256(), random.Random(1).randbytes(MIB)
            for number in range(1025):
                data = block[number:] + block[:number] if number else hello("echo.shop.test")
                stream.sendall(data)
                sent.update(data)
                if number % 100 == 50:
                    fleet.pass_through("echo", echo, idle=f"{number}m")
            stream.shutdown(socket.SHUT_WR)
            expect(f"1 GiB each way at {region}, during ten edits", received.result().hexdigest(), sent.hexdigest())


def check_descriptors(fleet, echo):
    fleet.pass_through("echo", echo, idle="2s")
    before, first, silent = fleet.descriptors(), hello("echo.shop.test"), []
    for number in range(CONNECTIONS):
        node = fleet.nodes["sin" if number % 11 else "fra"]
        stream = socket.create_connection(split(node), 60, (f"127.0.1.{number % 250 + 1}", 0))
        kind = ("close", "reset", "half-close", "part of a hello")[number % 4]
        stream.sendall(first[:40] if kind == "part of a hello" else first)
        if kind == "half-close":
            # A client that closes before the target has answered counts as gone.
            assert stream.recv(1, socket.MSG_PEEK), number
            stream.shutdown(socket.SHUT_WR)
            assert stream.makefile("rb").read() == first, number
        elif kind == "reset":
            assert stream.recv(1), number
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if number % 201 == 0:
            # As after a loss of power, the node gets neither a FIN nor a reset.
            silent.append(stream)
        else:
            stream.close()

    def left():
        return [max(now - then, 0) for now, then in zip(fleet.descriptors(), before, strict=True)]

    eventually(f"descriptors left after {CONNECTIONS:,} connections", left, [0, 0])


def main():
    binary = pathlib.Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, contextlib.ExitStack() as stack:
        os.chdir(folder)
        os.environ.update(HOME=folder, XDG_CONFIG_HOME=folder)
        company = issue("ca")
        issue("good", company)
        issue("node", company, usage=x509.OID_SERVER_AUTH, host="*.shop.test")
        for name in ("redis", "db", "grpc", "web", "app"):
            issue(name, company, usage=x509.OID_SERVER_AUTH, host=f"{name}.shop.test")
        fleet = Fleet(binary, stack)
        for check in (check_redis, check_postgres, check_grpc, check_nginx_and_chromium):
            check(fleet)
        echo = free_address()
        server = socketserver.ThreadingTCPServer(split(echo), Echo)
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        fleet.pass_through("echo", echo)
        check_hashes(fleet, echo)
        check_descriptors(fleet, echo)


if __name__ == "__main__":
    main()
