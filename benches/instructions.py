#!/usr/bin/env python3
"""Instructions that a node spends on one small request, counted by callgrind.

    benches/instructions.py target/dist/tradewind [ANOTHER…]     needs valgrind
    benches/instructions.py --filters target/dist/tradewind      what each filter of a rule adds

64 kept connections, answers of 1 KiB, one target, one traffic thread. Each binary runs twice, with
few requests and with many: the difference leaves out the start. Two runs of one binary differ by
less than 1 %, whatever else the machine does; compare binaries of the same build profile.
"""

import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

CONNECTIONS = 64
FEW, MANY = 100, 500  # requests on each connection
REQUEST = (b"GET /items/7?page=2 HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: instructions\r\n"
           b"Accept: */*\r\nAccept-Encoding: identity\r\nCookie: session=0123456789abcdef\r\n\r\n")
ANSWER = (b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nCache-Control: no-store\r\n"
          b"Content-Length: 1024\r\n\r\n" + b"x" * 1024)


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def origin():
    listener = socket.create_server(("127.0.0.1", 0), backlog=256)

    def serve(stream):
        held = b""
        while data := stream.recv(65536):
            held += data
            while b"\r\n\r\n" in held:
                held = held.split(b"\r\n\r\n", 1)[1]
                stream.sendall(ANSWER)

    def accept():
        while True:
            stream, _ = listener.accept()
            threading.Thread(target=serve, args=(stream,), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return listener.getsockname()[1]


def ask(port, times):
    clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(CONNECTIONS)]
    request = REQUEST
    for _ in range(times):
        for client in clients:
            client.sendall(request)
        for client in clients:
            answer = b""
            while not answer.endswith(b"x" * 1024):
                data = client.recv(65536)
                assert data, answer
                answer += data
            assert answer.startswith(b"HTTP/1.1 200 "), answer
            if sticky := re.search(rb"set-cookie: ([^;]+)", answer):
                request = REQUEST.replace(b"Cookie: ", b"Cookie: " + sticky[1] + b"; ")
    for client in clients:
        client.close()


def instructions(binary, target, times, folder, more=""):
    traffic, peer = free_port(), free_port()
    rules = os.path.join(folder, "rules.yaml")
    own, site = more if isinstance(more, tuple) else (more, "")
    with open(rules, "w") as file:
        file.write(f"id: shop\ndata:\n  targets: [{{ url: 'http://127.0.0.1:{target}' }}]\n{own}")
        if site:
            file.write(f"---\nid: site\ndata:\n  site: {{}}\n{site}")
    with tempfile.TemporaryDirectory(dir=folder) as data, open(f"{folder}/log", "w") as log:
        node = subprocess.Popen(
            ["valgrind", "--tool=callgrind", f"--callgrind-out-file={data}/out", binary, "node",
             "--id", "counted", "--listen", f"127.0.0.1:{traffic}", "--peer-listen",
             f"127.0.0.1:{peer}", "--data", f"{data}/node", "--rules", rules, "--access-log", "off",
             "--traffic-threads", "1"], stdout=log, stderr=log)
        try:
            for _ in range(600):
                try:
                    urllib.request.urlopen(f"http://127.0.0.1:{peer}/readyz", timeout=5).close()
                    break
                except OSError:
                    time.sleep(0.1)
            ask(traffic, times)
        finally:
            node.send_signal(signal.SIGTERM)
            node.wait()
    with open(f"{folder}/log") as log:
        return int(re.search(r"Collected : (\d+)", log.read())[1])


def each_request(binary, target, folder, more=""):
    few, many = (instructions(binary, target, times, folder, more) for times in (FEW, MANY))
    return (many - few) / ((MANY - FEW) * CONNECTIONS)


def filters(binary):
    """Prints how many instructions each filter adds to a request that it lets pass."""
    target = origin()
    with tempfile.TemporaryDirectory() as folder:
        bare = each_request(binary, target, folder)
        print(f"no filter: {bare:,.0f} instructions a request", flush=True)
        for name, more in FILTERS.items():
            added = each_request(binary, target, folder, more) - bare
            print(f"{name}: {added:+,.0f}, {100 * added / bare:+.1f} %", flush=True)


def main(binaries):
    target = origin()
    with tempfile.TemporaryDirectory() as folder:
        first = None
        for binary in binaries:
            each = each_request(binary, target, folder)
            first = first or each
            print(f"{binary}: {each:,.0f} instructions a request, {each / first:.3f}", flush=True)


def rule_filter(filter):
    return f"  filters: [{filter}]\n"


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
    "compression, a client without it": rule_filter("{ compression: {} }"),
    "errors, no error": rule_filter('{ errors: { pages: [{ statuses: ["5xx"], html: soon }] } }'),
    "responseHeaders, security": rule_filter(SECURITY),
    "rewrite, pathTemplate": rule_filter('{ rewrite: { pathTemplate: "/v1{path}" } }'),
    "a sticky cookie that is kept": "  balance: { sticky: { cookie: at } }\n",
    "a site without filters": ("", "  limits: { maxRequestBody: 10MiB }\n"),
    "a site with security": ("", rule_filter(SECURITY)),
}

if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if sys.argv[1] == "--filters":
        filters(*sys.argv[2:])
    else:
        main(sys.argv[1:])
