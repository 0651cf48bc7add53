#!/usr/bin/env python3
"""Real programs use TCP rules, directly and over a relay. No connection is refused or leaks.

    target/venv/bin/python tests/system/tcp.py target/release/tradewind [CHECK…]

Needs root for sshd, and git, PostgreSQL, redis and what passthrough.py imports. Everything listens on loopback.
"""

import concurrent.futures
import contextlib
import hashlib
import os
import pathlib
import random
import socket
import socketserver
import struct
import subprocess
import sys

from cryptography import x509

from client_certificates import issue
from harness.checks import expect
from harness.fleet import Fleet
from harness.ports import free_address, split
from harness.processes import QUIET, output, running
from harness.targets import TargetServer
from harness.waiting import expect_eventually
from passthrough import CONNECTIONS, MIB, descriptors, put, start_regions, tls_addresses

BANNER = b"220 ready\n"
CHANGES = 1_000


class Digest(socketserver.StreamRequestHandler):
    """Speaks first, and answers the end of what it gets with its hash."""

    def handle(self):
        with contextlib.suppress(OSError):
            self.wfile.write(BANNER)
            self.wfile.write(hashlib.file_digest(self.rfile, "sha256").digest())


def forward(fleet, address):
    target = {"url": f"tcp://{address}", "region": "sin", "via": "region"}
    put(fleet, "tcp", match={"ports": ["tcp"]}, filters=[{"tcp": {}}], targets=[target])


@contextlib.contextmanager
def serving(fleet, handler):
    with TargetServer(handler) as server:
        forward(fleet, server.address)
        yield


def greeted(node, source=None):
    stream = socket.create_connection(split(node), 90, source)
    assert stream.recv(len(BANNER)) == BANNER
    return stream


def check_git(fleet, tcp_addresses):
    address, here = free_address(), pathlib.Path.cwd()
    output("ssh-keygen", "-N", "", "-t", "ed25519", "-f", "key")
    output("git", "init", "project")
    content = random.Random(1).randbytes(20 * MIB)
    pathlib.Path("project/file").write_bytes(content)
    output("git", "-C", "project", "add", "file")
    output("git", "-C", "project", "-c", "user.name=a", "-c", "user.email=a@shop.test", "commit", "-m", "a")
    os.makedirs("/run/sshd", exist_ok=True)
    options = [f"ListenAddress={address}", f"AuthorizedKeysFile={here}/key.pub", "StrictModes=no", "PidFile=none"]
    with running(["/usr/sbin/sshd", "-D", "-f", "/dev/null", "-h", here / "key", *(f"-o{it}" for it in options)], address):
        forward(fleet, address)
        ssh = f"core.sshCommand=ssh -i {here}/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
        for region, node in tcp_addresses.items():
            output("git", "-c", ssh, "clone", f"ssh://{node}{here}/project", f"clone-{region}")
            expect(f"git clone at {region}", pathlib.Path(f"clone-{region}/file").read_bytes() == content, True)


def check_postgres(fleet, tcp_addresses):
    address = free_address()
    # PostgreSQL does not run as root.
    user = ["unshare", "--map-user=65534"]
    output(*user, "initdb", "--no-sync", "-U", "shop", "database")
    with running([*user, "postgres", "-FD", "database", "-k", "", "-h", "127.0.0.1", "-p", str(split(address)[1])], address):
        forward(fleet, address)
        urls = [f"postgresql://shop@{node}/postgres" for node in tcp_addresses.values()]
        expect_eventually("pgbench creates its tables", lambda: subprocess.call(["pgbench", "-i", urls[1]], **QUIET), 0)
        commands = [["pgbench", "-n", "-T", "10", "-R", "20", "-c", "2", *more, url] for url in urls for more in ([], ["-C"])]
        codes = set()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            changing = pool.submit(lambda: [put(fleet, f"other{it % 9}", respond={"body": f"v{it}"}) for it in range(CHANGES)])
            while not changing.done():
                codes.update(pool.map(lambda command: subprocess.call(command, **QUIET), commands))
        expect(f"exit codes of pgbench during {len(changing.result()):,} changes", codes, {0})


def check_redis(fleet, tcp_addresses):
    address = free_address()
    with running(["redis-server", "--bind", "127.0.0.1", "--port", str(split(address)[1])], address):
        filters = [{"tcp": {"terminateTls": True}}, {"clientCertificate": {"ca": pathlib.Path("ca.pem").read_text()}}]
        targets = [{"url": f"tcp://{address}", "region": "sin", "via": "region"}]
        put(fleet, "tcp", match={"ports": ["tcp"]}, filters=filters, targets=targets)
        put(fleet, "redis", filters=filters, targets=targets)

        def answers(node, *flags):
            command = ["redis-cli", "--tls", "--cacert", "ca.pem", "-p", str(split(node)[1]), *flags, "ping"]
            return subprocess.run(command, capture_output=True, timeout=30, check=False).stdout.strip() == b"PONG"

        name, identity = ["--sni", "redis.shop.test"], ["--cert", "good.pem", "--key", "good.key"]
        for region, node in tls_addresses(fleet).items():
            found = [answers(tcp_addresses[region], *identity), answers(node, *name, *identity), answers(node, *name)]
            expect(f"redis-cli at {region} by port, by name, and without a certificate", found, [True, True, False])


def send_gibibyte(stream):
    sent, block = hashlib.sha256(), random.Random(1).randbytes(MIB)
    for number in range(1024):
        stream.sendall(data := block[number:] + block[:number])
        sent.update(data)
    stream.shutdown(socket.SHUT_WR)
    return sent.digest()


def check_hashes(fleet, tcp_addresses):
    class Download(Digest):
        def handle(self):
            super().handle()
            send_gibibyte(self.request)

    with serving(fleet, Download):
        for region, node in tcp_addresses.items():
            with greeted(node) as stream, stream.makefile("rb") as answer:
                sent = send_gibibyte(stream)
                found = {sent, answer.read(len(sent)), hashlib.file_digest(answer, "sha256").digest()}
                expect(f"different hashes of 1 GiB at {region}, up and then down after a half-close", len(found), 1)


def check_descriptors(fleet, tcp_addresses):
    class Closing(Digest):
        def handle(self):
            with contextlib.suppress(OSError):
                self.wfile.write(BANNER)
                self.request.recv(1)

    with serving(fleet, Closing):
        before, half_open = descriptors(fleet), []
        for number in range(CONNECTIONS):
            stream = greeted(tcp_addresses["sin" if number % 11 else "fra"], (f"127.0.1.{number % 250 + 1}", 0))
            if number % 201 == 0:
                # The target closes, and the client never does.
                stream.sendall(b"q")
                half_open.append(stream)
                continue
            if number % 3 == 1:
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif number % 3 == 2:
                stream.shutdown(socket.SHUT_WR)
                assert stream.recv(1) == b"", number
            stream.close()

        def left():
            return [max(now - then, 0) for now, then in zip(descriptors(fleet), before, strict=True)]

        # Keep-alive probes find a closed peer after about 75 s, first at the relay and then at the node before it.
        expect_eventually(f"descriptors left after {CONNECTIONS:,} connections", left, [0, 0], timeout=180)


def check_hot_restart(fleet, tcp_addresses):
    with serving(fleet, Digest):
        for region, node in tcp_addresses.items():
            old, count = fleet.nodes[region].process, 0
            fleet.respawn(fleet.nodes[region])
            while old.poll() is None:
                greeted(node).close()
                count += 1
            expect(f"exit code of {region} after a hot restart with {count:,} connections", old.returncode, 0)


def main():
    with Fleet(sys.argv[1], "tcp") as fleet:
        os.chdir(fleet.home)
        os.environ.update(HOME=str(fleet.home), XDG_CONFIG_HOME=str(fleet.home))
        company = issue("ca")
        issue("good", company)
        issue("node", company, usage=x509.OID_SERVER_AUTH, host="*.shop.test")
        tcp_addresses = start_regions(fleet)
        for check in (check_git, check_postgres, check_redis, check_hashes, check_descriptors, check_hot_restart):
            if not sys.argv[2:] or check.__name__.removeprefix("check_") in sys.argv[2:]:
                check(fleet, tcp_addresses)


if __name__ == "__main__":
    main()
