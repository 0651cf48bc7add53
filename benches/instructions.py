#!/usr/bin/env python3
"""Instructions that a node spends on one small request, counted by callgrind (needs valgrind).

    benches/instructions.py BINARY [ANOTHER…]     compare binaries of the same build profile
    benches/instructions.py --nginx BINARY        nginx first, set up as for `tradewind bench`
    benches/instructions.py --peers BINARY        nginx and HAProxy; also with --connect or --http2
    benches/instructions.py --connect BINARY      with a new connection for each request
    benches/instructions.py --handshake BINARY    a full TLS handshake with X25519, without a request
    benches/instructions.py --http2 BINARY        a browser's request over TLS, with the access log
    benches/instructions.py --grpc BINARY         a call in clear text, with the access log
    benches/instructions.py --messages BINARY     a message of 100 bytes in a burst; also --events
    benches/instructions.py --redirects BINARY    with 2,000 path expressions, beside nginx
    benches/instructions.py --filters BINARY      what each filter of a rule adds
    benches/instructions.py --keep DIR BINARY     keeps the profiles, for callgrind_annotate
    benches/instructions.py --check BINARY        fails at 3 % over benches/instructions.toml

64 kept connections, responses of 1 KiB, one target, one traffic thread. Only that thread is
counted, after a warm-up, because the work of the others depends on time and not on requests. The
proxy is stopped while the 64 requests or responses of a round are sent to it. It therefore always
finds a full batch. Count on an idle machine even so: a busy one has added up to 9 %.
"""

import argparse
import contextlib
import functools
import os
import pathlib
import platform
import re
import select
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import tomllib
import urllib.request

import bursts
import certificates
import http2_load

CONNECTIONS = 64
WARM_UP_ROUNDS, COUNTED_ROUNDS = 50, 50  # each with one request on every connection
STREAM_ROUNDS = 200  # more, because these include the opening of their connections
TIMEOUT_SECONDS = 120
MAX_GROWTH = 0.03
REPOSITORY = pathlib.Path(__file__).resolve().parent.parent
RECORD = "benches/instructions.toml"
REQUEST = (b"GET /items/7?page=2 HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: instructions\r\n"
           b"Accept: */*\r\nAccept-Encoding: identity\r\nCookie: session=0123456789abcdef\r\n\r\n")
ANSWER = (b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nCache-Control: no-store\r\n"
          b"Content-Length: 1024\r\n\r\n" + b"x" * 1024)


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


TLS_PORT = free_port()


class Origin:
    """A target that collects requests, so that the caller decides when they are answered."""

    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.held = {}

    def requests(self, count):
        """Waits for this many requests, and returns their connections."""
        waiting = []
        while len(waiting) < count:
            ready, _, _ = select.select([self.listener, *self.held], [], [], TIMEOUT_SECONDS)
            assert ready, f"only {len(waiting)} of {count} requests reached the target"
            for stream in ready:
                if stream is self.listener:
                    self.held[stream.accept()[0]] = b""
                elif data := stream.recv(65536):
                    *heads, self.held[stream] = (self.held[stream] + data).split(b"\r\n\r\n")
                    waiting += [stream] * len(heads)
                else:
                    del self.held[stream]
                    stream.close()
        return waiting


def stop(proxy):
    proxy.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, proxy.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


def send_at_once(proxy, streams, data):
    stop(proxy)
    for stream in streams:
        stream.sendall(data)
    proxy.send_signal(signal.SIGCONT)


def ask(proxy, clients, origin, request, rounds):
    """Returns the request with the sticky cookie, if the proxy has set one."""
    for _ in range(rounds):
        send_at_once(proxy, clients, request)
        send_at_once(proxy, origin.requests(len(clients)), ANSWER)
        for client in clients:
            answer = b""
            while not answer.endswith(b"x" * 1024):
                data = client.recv(65536)
                answer += data
                assert data and answer.startswith(b"HTTP/1.1 200 "), answer
            if sticky := re.search(rb"set-cookie: ([^;]+)", answer):
                request = REQUEST.replace(b"Cookie: ", b"Cookie: " + sticky[1] + b"; ")
    return request


def ask_over_new_connections(proxy, port, origin, rounds):
    for _ in range(rounds):
        with contextlib.ExitStack() as stack:
            # The proxy continues once the requests have been sent.
            stop(proxy)
            ask(proxy, connect(port, stack), origin, REQUEST, 1)
            stop(proxy)
    proxy.send_signal(signal.SIGCONT)


def shake_hands(rounds):
    context = ssl._create_unverified_context()
    context.set_ecdh_curve("X25519")
    for _ in range(rounds * CONNECTIONS):
        with socket.create_connection(("127.0.0.1", TLS_PORT), TIMEOUT_SECONDS) as stream:
            context.wrap_socket(stream, server_hostname="localhost").unwrap().close()


def write_certificate(folder):
    certificates.write_self_signed(folder / "site.pem", folder / "site.key")


def connect(port, stack):
    return [stack.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS))
            for _ in range(CONNECTIONS)]


def node(binary, more="", tls=False, redirects=(), log="off"):
    """Returns a function that writes a node's rules, and returns its command and readiness check."""
    own, site = more if isinstance(more, tuple) else (more, "")

    def prepare(folder, port, origin):
        url = origin if "://" in origin else f"http://{origin}"
        rules = f"id: shop\ndata:\n  targets: [{{ url: '{url}' }}]\n{own}"
        if site:
            rules += f"---\nid: site\ndata:\n  site: {{}}\n{site}"
        for number, expression in enumerate(redirects):
            rules += (f"---\nid: moved-{number}\ndata:\n  redirect: {{ path: /new }}\n"
                      f"  match: {{ any: [{{ path: {{ regex: '{expression}' }} }}] }}\n")
        (folder / "rules.yaml").write_text(rules)
        peer = f"127.0.0.1:{free_port()}"
        command = [binary, "node", "--id", "counted", "--listen", f"127.0.0.1:{port}",
                   "--peer-listen", peer, "--data", folder / "node", "--rules",
                   folder / "rules.yaml", "--access-log", log, "--traffic-threads", "1"]
        if tls:
            write_certificate(folder)
            command += ["--listen-tls", f"127.0.0.1:{TLS_PORT}", "--certificate", folder / "site.pem"]
        return command, lambda: urllib.request.urlopen(f"http://{peer}/readyz", timeout=5).close()

    return prepare


def nginx(folder, port, origin, redirects=(), logs=False):
    """Like the result of `node`, for the nginx of `tradewind bench` as a single process."""
    moved = "".join(f"location ~ ^{it}$ {{ return 302 /new; }}\n" for it in redirects)
    edits = {"location / {": moved + "location / {"}
    if logs:
        edits["{site.location}"] = "access_log /dev/null combined buffer=64k flush=400ms;"
    command, ready = built_in_peer("nginx", folder, port, origin, edits)
    return [*command, "-g", "master_process off; pcre_jit on;"], ready


def haproxy(folder, port, origin, logs=False):
    # Under valgrind, a process cannot raise its limit of open files.
    edits = {"maxconn 8192": "maxconn 200", "maxpipes 256": "maxpipes 64"}
    # With so few files, or while it is stopped, HAProxy would close idle connections to the target.
    edits["nbthread 1"] = "nbthread 1\n  tune.pool-low-fd-ratio 90\n  tune.pool-high-fd-ratio 90"
    edits["server origin {origin}"] = "server origin {origin} pool-purge-delay 1h"
    if logs:
        edits["{site.frontend}"] = "  log stdout format raw local0\n  option httplog"
    return built_in_peer("haproxy", folder, port, origin, edits)


def built_in_peer(name, folder, port, origin, edits):
    write_certificate(folder)
    key, certificate, both = folder / "site.key", folder / "site.pem", folder / "both.pem"
    both.write_text(certificate.read_text() + key.read_text())
    values = {"dir": folder, "origin": origin.removeprefix("http://"), "key": key, "certificate": certificate,
              "both": both, "listen": f"127.0.0.1:{port}", "tls_listen": f"127.0.0.1:{TLS_PORT}"}

    def fill(text):
        for old, new in edits.items():
            text = text.replace(old, new)
        # The other settings of the site are left out.
        text = re.sub(r"\{site\.\w+\}", "", text)
        return re.sub(r"\{(\w+)\}", lambda found: str(values[found[1]]), text)

    peer = tomllib.loads((REPOSITORY / f"src/program/lab/bench/peers/{name}.toml").read_text())
    for file, text in peer["files"].items():
        (folder / file).write_text(fill(text))
    return [*map(fill, peer["command"])], lambda: socket.create_connection(("127.0.0.1", port)).close()


def wait_until(ready, proxy):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while proxy.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            return ready()
        time.sleep(0.1)
    raise AssertionError("the proxy did not start")


def total(profile):
    return int(re.search(rb"^totals: (\d+)", profile, re.M)[1])


def each_request(prepare, name, keep, reconnects=False, handshakes=False, streams=None):
    """Counts one proxy. Its profile, of the counted rounds only, is copied to the folder `keep`."""
    origin, port = Origin(), free_port()
    count = (STREAM_ROUNDS if streams else COUNTED_ROUNDS) * CONNECTIONS
    with tempfile.TemporaryDirectory() as temporary, contextlib.ExitStack() as stack:
        folder = pathlib.Path(temporary)
        address = origin.address
        if streams in bursts.KINDS:
            address = stack.enter_context(bursts.target(streams))
            send = functools.partial(bursts.receive, port)
        elif streams:
            is_grpc = streams == "grpc"
            address = stack.enter_context(http2_load.target(is_grpc, folder, free_port()))
            send = functools.partial(http2_load.send, is_grpc, folder, port if is_grpc else TLS_PORT)
        command, ready = prepare(folder, port, address)
        log = stack.enter_context(open(folder / "log", "w"))
        vgdb = f"--vgdb-prefix={folder}/vgdb"
        proxy = subprocess.Popen(
            ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes",
             f"--callgrind-out-file={folder}/out", vgdb, *command], stdout=log, stderr=log)

        def callgrind(order):
            subprocess.run(["vgdb", vgdb, f"--pid={proxy.pid}", order], check=True,
                           capture_output=True, timeout=TIMEOUT_SECONDS)

        try:
            wait_until(ready, proxy)
            if streams:
                send(WARM_UP_ROUNDS * CONNECTIONS)
            else:
                clients = connect(port, stack)
                request = ask(proxy, clients, origin, REQUEST, WARM_UP_ROUNDS)
            callgrind("instrumentation on")
            if streams:
                send(count)
            elif handshakes:
                shake_hands(COUNTED_ROUNDS)
            elif reconnects:
                ask_over_new_connections(proxy, port, origin, COUNTED_ROUNDS)
            else:
                ask(proxy, clients, origin, request, COUNTED_ROUNDS)
            callgrind("dump")
        except Exception:
            print((folder / "log").read_text(), file=sys.stderr)
            raise
        finally:
            proxy.kill()
            proxy.wait()
        profile = max((file.read_bytes() for file in folder.glob("out.1-*")), key=total)
    if keep:
        keep.mkdir(parents=True, exist_ok=True)
        (keep / f"callgrind.{re.sub(r'[^A-Za-z0-9]+', '-', name).strip('-')}").write_bytes(profile)
    return total(profile) / count


def filters(binary, only, keep):
    """Prints how many instructions each filter adds to a request that it lets pass."""
    bare = each_request(node(binary), "no filter", keep)
    print(f"no filter: {bare:,.0f} instructions a request", flush=True)
    for name, more in FILTERS.items():
        if re.search(only, name):
            added = each_request(node(binary, more), name, keep) - bare
            print(f"{name}: {added:+,.0f}, {100 * added / bare:+.1f} %", flush=True)


def compare(proxies, keep, reconnects=False, handshakes=False, streams=None):
    first = None
    for name, prepare in proxies:
        each = each_request(prepare, name, keep, reconnects, handshakes, streams)
        first = first or each
        print(f"{name}: {each:,.0f} instructions a request, {each / first:.3f}", flush=True)


def node_for(binary, streams):
    return node(binary, tls=True, log="/dev/null") if streams else node(binary)


def check(binary, keep, streams):
    """Fails if the binary needs more instructions than the recorded figure allows."""
    machine = platform.machine() + (f"-{streams}" if streams else "")
    recorded = tomllib.loads((REPOSITORY / RECORD).read_text()).get(machine)
    each = round(each_request(node_for(binary, streams), binary, keep, streams=streams))
    how = f"write `{machine} = {each}` in {RECORD}"
    if recorded is None:
        sys.exit(f"{each:,} instructions a request, but {machine} has no recorded figure: {how}.")
    growth = each / recorded - 1
    print(f"{each:,} instructions a request, {100 * growth:+.1f} % against the recorded {recorded:,}")
    if growth > MAX_GROWTH:
        sys.exit(f"That is more than {100 * MAX_GROWTH:.0f} %. Find the cause with --keep and "
                 f"callgrind_annotate. If the cost is intended, {how}.")
    if growth < -MAX_GROWTH:
        print(f"To keep this gain, {how}.")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="*", metavar="BINARY")
    parser.add_argument("--keep", type=pathlib.Path, metavar="DIR")
    parser.add_argument("--only", default="", metavar="REGEX", help="selects among --filters")
    clients = parser.add_mutually_exclusive_group()
    clients.add_argument("--connect", action="store_true")
    for name in ("http2", "grpc", *bursts.KINDS):
        clients.add_argument(f"--{name}", action="store_const", const=name, dest="streams")
    mode = parser.add_mutually_exclusive_group()
    for flag in ("--nginx", "--peers", "--filters", "--check", "--handshake", "--redirects"):
        mode.add_argument(flag, action="store_true")
    arguments = parser.parse_args()
    if (arguments.filters or arguments.check) and len(arguments.binaries) != 1:
        parser.error("--filters and --check take one binary")
    if (arguments.filters or arguments.check) and arguments.connect:
        parser.error("--filters and --check use kept connections; leave out --connect")
    if arguments.streams and (arguments.nginx or arguments.filters or arguments.handshake or arguments.redirects):
        parser.error("--http2, --grpc, --messages and --events take only binaries, --keep and --check")
    if arguments.peers and arguments.streams not in (None, "http2"):
        parser.error("--peers compares only HTTP/1.1 and --http2")
    if arguments.filters:
        filters(arguments.binaries[0], arguments.only, arguments.keep)
    elif arguments.check:
        check(arguments.binaries[0], arguments.keep, arguments.streams)
    elif arguments.peers:
        peers = [(name, functools.partial(prepare, logs=bool(arguments.streams)))
                 for name, prepare in (("nginx", nginx), ("HAProxy", haproxy))]
        nodes = [(binary, node_for(binary, arguments.streams)) for binary in arguments.binaries]
        compare(peers + nodes, arguments.keep, arguments.connect, streams=arguments.streams)
    elif arguments.binaries and arguments.streams:
        nodes = [(binary, node_for(binary, arguments.streams)) for binary in arguments.binaries]
        compare(nodes, arguments.keep, streams=arguments.streams)
    elif arguments.binaries or arguments.nginx or arguments.redirects:
        redirects = REDIRECTS if arguments.redirects else ()
        peer = ("nginx", functools.partial(nginx, redirects=redirects))
        peers = [peer] if arguments.nginx or arguments.redirects else []
        nodes = [(binary, node(binary, tls=arguments.handshake, redirects=redirects))
                 for binary in arguments.binaries]
        compare(peers + nodes, arguments.keep, arguments.connect, arguments.handshake)
    else:
        parser.error("name a binary")


def rule_filter(filter):
    return f"  filters: [{filter}]\n"


# None of them matches the request.
REDIRECTS = [f"/[a-z]+/[0-9]+/old-title-{number}/?" for number in range(2000)]
NETWORKS = ", ".join(f"10.{number}.0.0/16" for number in range(64))
AGENT = "{ headerText: [{ name: user-agent, contains: bot, ignoreCase: true }] }"
SECURITY = "{ responseHeaders: { security: true } }"
FILTERS = {
    "access, 64 networks": rule_filter(
        f"{{ access: {{ deny: [{{ clientAddress: [{NETWORKS}] }}] }} }}"),
    "access, a path": rule_filter("{ access: { deny: [{ path: { prefix: /.git } }] } }"),
    "access, a part of the user agent": rule_filter(f"{{ access: {{ deny: [{AGENT}] }} }}"),
    "redirect of another scheme": rule_filter(
        "{ redirect: { scheme: http }, when: [{ scheme: https }] }"),
    "cors, a request without Origin": rule_filter('{ cors: { origins: ["https://shop.example"] } }'),
    "rateLimit, one node": rule_filter("{ rateLimit: { rate: 1000000/s } }"),
    "rateLimit, the fleet": rule_filter("{ rateLimit: { rate: 1000000/s, scope: fleet } }"),
    "rateLimit, inFlight": rule_filter("{ rateLimit: { inFlight: 1000 } }"),
    "tenant, by host": rule_filter("{ tenant: { host: true } }"),
    "compression, a client without it": rule_filter("{ compression: {} }"),
    "errors, no error": rule_filter('{ errors: { pages: [{ statuses: ["5xx"], html: soon }] } }'),
    "responseHeaders, security": rule_filter(SECURITY),
    "rewrite, pathTemplate": rule_filter('{ rewrite: { pathTemplate: "/v1{path}" } }'),
    "a sticky cookie that is kept": "  balance: { sticky: { cookie: at } }\n",
    "a site without filters": ("", "  limits: { maxRequestBody: 10MiB }\n"),
    "a site with security": ("", rule_filter(SECURITY)),
}

if __name__ == "__main__":
    main()
