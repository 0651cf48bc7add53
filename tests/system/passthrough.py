#!/usr/bin/env python3
"""Real programs speak their own TLS through a node, directly and over a relay, and no connection leaks.

    target/venv/bin/python tests/system/passthrough.py target/release/tradewind

Needs PostgreSQL 17 or later, redis, grpcurl, nginx, curl, chromium with certutil, and grpcio-reflection.
Everything listens on loopback, and the browser resolves no other name. The targets are in the region sin,
so its node connects to them, and the node in fra uses the relay.
"""

import concurrent.futures
import contextlib
import functools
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
import time

import grpc
from cryptography import x509
from grpc_reflection.v1alpha import reflection

from client_certificates import issue
from harness.checks import expect
from harness.fleet import Fleet
from harness.ports import free_address, is_listening, loopback, split
from harness.processes import QUIET, output, running, wait_until_started
from harness.targets import TargetServer
from harness.waiting import expect_eventually

VISITOR = "127.0.0.9"
MIB = 1 << 20
CONNECTIONS = 100_000


def start_regions(fleet):
    """Starts a relay in sin and one in fra. Returns the address of the port named `tcp` in each region."""
    fleet.start_orchestrator()
    token = pathlib.Path("orchestrator/operator.token").read_text()
    subprocess.run([fleet.binary, "login"], input=token, text=True, stdout=subprocess.DEVNULL, check=True)
    expect_eventually("the orchestrator", lambda: subprocess.call([fleet.binary, "status"], **QUIET), 0)

    tcp_addresses = {region: loopback(next(fleet.ports)) for region in ("sin", "fra")}
    for region, address in tcp_addresses.items():
        node = fleet.start_node(
            region, "--join", fleet.join_token(region, region), "--certificate", "node.pem",
            "--allow-target", "127.0.0.0/8", "--port", f"tcp={address}", "--hot-restart", f"./{region}.socket",
            tls=True, relay=True,
        )  # fmt: skip
        wait_until_started(node.process, functools.partial(is_listening, loopback(node.tls_port)))
    expect_eventually("connected nodes", fleet.connected_nodes, 2)
    return tcp_addresses


def tls_addresses(fleet):
    return {region: loopback(node.tls_port) for region, node in fleet.nodes.items()}


def put(fleet, name, **data):
    rule = {"id": name, "data": {"match": {"hosts": [f"{name}.shop.test"]}, **data}}
    fleet.run("apply", "-f", "-", "--wait=all", given=json.dumps(rule))


def pass_through(fleet, name, address, idle="1h", **settings):
    target = {"url": f"https://{address}", "region": "sin", "via": "region"}
    put(fleet, name, filters=[{"passthrough": settings}], timeouts={"idle": idle}, targets=[target])


def descriptors(fleet):
    return [len(os.listdir(f"/proc/{node.process.pid}/fd")) for node in fleet.nodes.values()]


def check_redis(fleet):
    address = free_address()
    tls = ["--tls-cert-file", "redis.pem", "--tls-key-file", "redis.key", "--tls-auth-clients", "no"]
    with running(["redis-server", "--bind", "127.0.0.1", "--port", "0", "--tls-port", str(split(address)[1]), *tls], address):
        pass_through(fleet, "redis", address)
        for region, node in tls_addresses(fleet).items():
            client = ["redis-cli", "--tls", "--cacert", "ca.pem", "--sni", "redis.shop.test", "-p", str(split(node)[1])]
            expect_eventually(f"redis-cli at {region}", lambda client=client: output(*client, "ping").strip(), "PONG")


def check_postgres(fleet):
    address = free_address()
    # PostgreSQL does not run as root.
    user = ["unshare", "--map-user=65534"] if os.getuid() == 0 else []
    output(*user, "initdb", "--no-sync", "-U", "shop", "database")
    os.chmod("db.key", 0o600)
    tls = ["-l", "--ssl_cert_file=../db.pem", "--ssl_key_file=../db.key"]
    with running([*user, "postgres", "-FD", "database", "-k", "", "-h", "127.0.0.1", "-p", str(split(address)[1]), *tls], address):
        pass_through(fleet, "db", address)
        to = f"host=db.shop.test hostaddr=127.0.0.1 port={split(tls_addresses(fleet)['fra'])[1]} user=shop dbname=postgres"
        to += " sslnegotiation=direct sslmode=verify-full sslrootcert=ca.pem"
        expect_eventually("pgbench creates its tables", lambda: subprocess.call(["pgbench", "-i", to], **QUIET), 0)
        loads = [subprocess.Popen(["pgbench", "-T", "10", "-c", "4", *more, to], **QUIET) for more in ([], ["--connect"])]
        for edit in range(10):
            time.sleep(0.5)
            pass_through(fleet, "db", address, idle=f"{edit + 1}m")
        expect("exit codes of pgbench over the relay, during ten edits", [it.wait() for it in loads], [0, 0])


def check_grpc(fleet):
    address, server = free_address(), grpc.server(concurrent.futures.ThreadPoolExecutor())
    pair = tuple(pathlib.Path(f"grpc.{kind}").read_bytes() for kind in ("key", "pem"))
    server.add_secure_port(address, grpc.ssl_server_credentials([pair]))
    reflection.enable_server_reflection(["shop.Orders"], server)
    server.start()
    pass_through(fleet, "grpc", address)
    for region, node in tls_addresses(fleet).items():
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
            pass_through(fleet, name, address, proxyProtocol=True)
        curl = ["curl", "-sS", "--noproxy", "*", "--cacert", "ca.pem", "--cert", "good.pem", "--key", "good.key"]
        for region, node in tls_addresses(fleet).items():
            seen = output(*curl, "--interface", VISITOR, "--connect-to", f"::{node}", "https://web.shop.test/")
            expect(f"nginx behind {region} sees", seen, f"{VISITOR} CN=good")

        # The node's wildcard certificate invites the browser to reuse the first connection.
        port = split(tls_addresses(fleet)["fra"])[1]
        put(fleet, "www", redirect={"host": "app.shop.test", "port": port})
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
    for region, node in tls_addresses(fleet).items():
        with socket.create_connection(split(node), 60) as stream, concurrent.futures.ThreadPoolExecutor() as pool:
            received = pool.submit(hashlib.file_digest, stream.makefile("rb"), "sha256")
            sent, block = hashlib.sha256(), random.Random(1).randbytes(MIB)
            for number in range(1025):
                data = block[number:] + block[:number] if number else hello("echo.shop.test")
                stream.sendall(data)
                sent.update(data)
                if number % 100 == 50:
                    pass_through(fleet, "echo", echo, idle=f"{number}m")
            stream.shutdown(socket.SHUT_WR)
            expect(f"1 GiB each way at {region}, during ten edits", received.result().hexdigest(), sent.hexdigest())


def check_descriptors(fleet, echo):
    pass_through(fleet, "echo", echo, idle="2s")
    nodes = tls_addresses(fleet)
    before, first, silent = descriptors(fleet), hello("echo.shop.test"), []
    for number in range(CONNECTIONS):
        node = nodes["sin" if number % 11 else "fra"]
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
        return [max(now - then, 0) for now, then in zip(descriptors(fleet), before, strict=True)]

    expect_eventually(f"descriptors left after {CONNECTIONS:,} connections", left, [0, 0])


def main():
    with Fleet(sys.argv[1], "passthrough") as fleet:
        os.chdir(fleet.home)
        os.environ.update(HOME=str(fleet.home), XDG_CONFIG_HOME=str(fleet.home))
        company = issue("ca")
        issue("good", company)
        issue("node", company, usage=x509.OID_SERVER_AUTH, host="*.shop.test")
        for name in ("redis", "db", "grpc", "web", "app"):
            issue(name, company, usage=x509.OID_SERVER_AUTH, host=f"{name}.shop.test")
        start_regions(fleet)
        for check in (check_redis, check_postgres, check_grpc, check_nginx_and_chromium):
            check(fleet)
        echo = TargetServer(Echo).address
        pass_through(fleet, "echo", echo)
        check_hashes(fleet, echo)
        check_descriptors(fleet, echo)


if __name__ == "__main__":
    main()
