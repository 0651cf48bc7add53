#!/usr/bin/env python3
"""Slow and impatient visitors make no request of another visitor fail.

    target/venv/bin/python tests/system/bystanders.py target/release/tradewind [SECONDS]

Chromium (HTTP/2 and HTTP/3), curl (HTTP/1.1 and HTTP/2) and grpcio visit two nodes. One reaches the
targets directly, the other over a relay. The targets are nginx and grpcio. They speak HTTP/2, and each
node has one thread, so that the visitors share connections.

Bystanders send requests and keep streams open. Others cancel, pause, close tabs and read at 16 kB/s.
Nothing may fail that its client has not cancelled, and every node must stay within --max-memory. The
access logs must show that the disturbances reached the nodes.

It needs the Python packages grpcio and websockets. Everything listens on loopback.
"""

import argparse
import base64
import collections
import concurrent.futures
import contextlib
import hashlib
import http.server
import itertools
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time

import grpc

from harness.checks import require
from harness.fleet import Node
from harness.https_fleet import HOST, HttpsFleet
from harness.targets import TargetServer
from harness.waiting import wait_until

sys.path.append(str(pathlib.Path(__file__).with_name("clients")))
from fleet_page import Browser

RELAY, DIRECT, DISTANT = "fra1", "fra3", "iad1"
MAX_MEMORY_MIB = 256
SLOW_BYTES_PER_SECOND = 16_000
# Longer than a client may acknowledge nothing, and shorter than timeouts.idle.
PAUSE = 150
TIMEOUT = 60
PAGE_TIMEOUT = 120
ARTICLE_BYTES = 20_000
# More than all buffers between a node and its client hold.
VIDEO_BYTES = 24 << 20
CHUNK_BYTES = 16 << 10
CURL_PROTOCOLS = {"HTTP/1.1": "--http1.1", "HTTP/2": "--http2"}
BROWSER_PROTOCOLS = ["HTTP/2", "HTTP/3"]

NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {{ worker_connections 4096; }}
http {{
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
    uwsgi_temp_path temp; scgi_temp_path temp;
    # The target ends neither a connection nor a paused response.
    keepalive_requests 10000000;
    send_timeout 1h;
    server {{
        listen 127.0.0.1:{port} http2;
        root .;
        # Otherwise Chromium goes on downloading while a page pauses.
        add_header cache-control no-store;
        location /site/photo {{ limit_rate 8k; }}
        location ~ /events|/search {{ proxy_pass http://127.0.0.1:{application}; proxy_buffering off; }}
    }}
}}
"""


class Application(http.server.BaseHTTPRequestHandler):
    """Sends events for ever, and never answers a search."""

    def do_GET(self):
        with contextlib.suppress(ConnectionError):
            if self.path == "/site/search":
                self.rfile.read()
                return
            self.send_response_only(200)
            self.send_header("content-type", "text/event-stream")
            self.end_headers()
            for number in itertools.count():
                self.wfile.write(f"data: {number}\n\n".encode())
                time.sleep(0.2)


def start_web_target(fleet):
    application = TargetServer(Application)
    site = fleet.home / "site"
    site.mkdir()
    shutil.copy(pathlib.Path(__file__).with_suffix(".html"), site / "index.html")
    (site / "article").write_bytes(bytes(ARTICLE_BYTES))
    for name in ["photo", "slow", "paused", "paused-in-browser"]:
        with open(site / name, "wb") as file:
            file.truncate(VIDEO_BYTES)
    port = next(fleet.ports)
    (fleet.home / "nginx.conf").write_text(NGINX.format(port=port, application=application.port))
    fleet.spawn("nginx", ["nginx", "-p", fleet.home, "-c", "nginx.conf", "-e", "stderr"])
    return port


def start_grpc_target(cleanup):
    def events(_request, _context):
        for number in itertools.count():
            yield str(number).encode()
            time.sleep(0.2)

    def search(request, _context):
        time.sleep(1)
        return request

    def export(_request, _context):
        return itertools.repeat(bytes(CHUNK_BYTES), VIDEO_BYTES // CHUNK_BYTES)

    methods = {
        "Echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request),
        "Search": grpc.unary_unary_rpc_method_handler(search),
        "Events": grpc.unary_stream_rpc_method_handler(events),
        "Export": grpc.unary_stream_rpc_method_handler(export),
    }
    service = grpc.method_handlers_generic_handler("calls", methods)
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(100), [service])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    cleanup.callback(server.stop, None)
    return port


def set_up(fleet, cleanup):
    ports = {"site": start_web_target(fleet), "calls": start_grpc_target(cleanup)}
    fleet.start_orchestrator()
    fleet.upload_certificate()
    for name in [RELAY, DIRECT, DISTANT]:
        token = fleet.write_join_token(name, "--id", name, "--region", name[:3])
        fleet.start_https_node(name, token, "--http3", "--max-memory", f"{MAX_MEMORY_MIB}MiB", relay=name == RELAY)
    fleet.wait_for_nodes("is ready", Node.is_ready)
    fleet.wait_for_nodes("knows the relay", fleet.known_parents)
    for name, port in ports.items():
        target = {"url": f"h2c://127.0.0.1:{port}", "region": "fra", "via": "region"}
        fleet.run("apply", fleet.rule_file(name, {"targets": [target]}), "--wait=all")
    fleet.wait_for_nodes("reaches the target", lambda node: fleet.get(node.name, "/site/").status == 200)


class Crowd:
    """Repeats the actions of visitors, each in its own thread, and collects the results."""

    def __init__(self, seconds):
        self.seconds, self.pause = seconds, min(PAUSE, seconds * 3 // 4)
        self.stopping = threading.Event()
        self.threads, self.failures, self.successes = [], [], {}

    def repeat(self, who, action, interval=1):
        label = f"{who}, {action.__name__}"
        self.successes[label] = 0

        def run():
            while not self.stopping.wait(interval):
                try:
                    action()
                    self.successes[label] += 1
                except (Exception, SystemExit) as error:  # noqa: BLE001
                    self.failures.append(f"{label}: {error!r}")

        thread = threading.Thread(target=run, name=label, daemon=True)
        self.threads.append(thread)
        thread.start()

    def finish(self):
        """Waits for the end of the run, or for its first failure."""
        end = time.monotonic() + self.seconds
        while time.monotonic() < end and not self.failures:
            time.sleep(1)
        self.stopping.set()
        deadline = time.monotonic() + 3 * TIMEOUT
        for thread in self.threads:
            thread.join(deadline - time.monotonic())
            if thread.is_alive():
                self.failures.append(f"{thread.name}: hangs")
        require(not self.failures, "\n".join(self.failures))
        for label, count in self.successes.items():
            print(f"{label}: {count} times")
            require(count, f"{label} never happened")

    def follow(self, events):
        """Reads numbered events until the run ends."""
        for expected, number in enumerate(events):
            require(int(number) == expected, f"got event {number} instead of {expected}")
            if self.stopping.is_set():
                return
        require(False, "the stream has ended")


class Curl:
    def __init__(self, fleet, crowd, node, protocol):
        self.crowd, self.port = crowd, fleet.nodes[node].tls_port
        self.command = [
            "curl", "--silent", "--show-error", "--fail", "--no-buffer", "--noproxy", "*", CURL_PROTOCOLS[protocol],
            "--cacert", fleet.home / "certificate.pem", "--resolve", f"{HOST}:{self.port}:127.0.0.1",
        ]  # fmt: skip
        for action in [self.request, self.listen, self.pause, self.read_slowly]:
            crowd.repeat(f"{node}, curl, {protocol}", action)

    @contextlib.contextmanager
    def get(self, name, *flags):
        """Gives the body as a pipe, so curl reads only as fast as the caller."""
        url = f"https://{HOST}:{self.port}/site/{name}"
        with subprocess.Popen([*self.command, *flags, url], stdout=subprocess.PIPE) as process:
            try:
                yield process.stdout
            finally:
                process.kill()

    def request(self):
        with self.get("article", "--max-time", str(TIMEOUT)) as body:
            require_size(len(body.read()), ARTICLE_BYTES)

    def listen(self):
        with self.get("events") as body:
            self.crowd.follow(line.removeprefix(b"data:") for line in body if line.strip())

    def pause(self):
        with self.get("paused") as body:
            self.crowd.stopping.wait(self.crowd.pause)
            require_size(len(body.read()), VIDEO_BYTES)

    def read_slowly(self):
        with self.get("slow") as body:
            size = 0
            while not self.crowd.stopping.wait(1) and (piece := body.read(SLOW_BYTES_PER_SECOND)):
                size += len(piece)
            # Buffers can hide a cut for minutes, so the rest is read too.
            require_size(size + len(body.read()), VIDEO_BYTES)


class Grpc:
    """All calls share one connection."""

    def __init__(self, fleet, crowd, node):
        self.crowd = crowd
        credentials = grpc.ssl_channel_credentials((fleet.home / "certificate.pem").read_bytes())
        options = [
            ("grpc.ssl_target_name_override", HOST),
            ("grpc.enable_http_proxy", 0),
            # Retries would hide a failure, and a growing window would hide a pause.
            ("grpc.enable_retries", 0),
            ("grpc.http2.bdp_probe", 0),
        ]
        self.channel = grpc.secure_channel(f"127.0.0.1:{fleet.nodes[node].tls_port}", credentials, options)
        for action in [self.request, self.listen, self.pause, self.cancel]:
            crowd.repeat(f"{node}, grpcio", action)

    def request(self):
        answer = self.channel.unary_unary("/calls/Echo")(bytes(ARTICLE_BYTES), timeout=TIMEOUT)
        require_size(len(answer), ARTICLE_BYTES)

    def listen(self):
        call = self.channel.unary_stream("/calls/Events")(b"")
        self.crowd.follow(call)
        call.cancel()

    def pause(self):
        call = self.channel.unary_stream("/calls/Export")(b"")
        self.crowd.stopping.wait(self.crowd.pause)
        require_size(sum(map(len, call)), VIDEO_BYTES)

    def cancel(self):
        calls = [self.channel.unary_unary("/calls/Search").future(b"") for _ in range(8)]
        time.sleep(0.4)
        for call in calls:
            call.cancel()


class Chromium:
    """Runs bystanders.html: in one tab that stays, and in others that are closed while they load."""

    def __init__(self, fleet, crowd, node, protocol, cleanup):
        origin = f"{HOST}:{fleet.nodes[node].tls_port}"
        self.crowd, self.url, self.name = crowd, f"https://{origin}/site/", f"{node}, Chromium, {protocol}"
        self.browser = Browser(
            tempfile.mkdtemp(prefix="chromium-", dir=fleet.home),
            f"--host-resolver-rules=MAP {HOST} 127.0.0.1, MAP * ~NOTFOUND",
            f"--ignore-certificate-errors-spki-list={public_key_digest(fleet.home / 'key.pem')}",
            f"--origin-to-force-quic-on={origin}" if protocol == "HTTP/3" else "--disable-quic",
            "--disable-background-timer-throttling",
            "--disable-renderer-backgrounding",
        )
        cleanup.callback(self.browser.close)
        self.tab = self.open_tab()

    def start(self):
        self.crowd.repeat(self.name, self.visit)
        self.crowd.repeat(self.name, self.close_tab, interval=15)

    def open_tab(self):
        tab = self.browser.open_another(self.url)
        wait_until("the page is loaded", lambda: tab.run("typeof visit") == "function", PAGE_TIMEOUT)
        return tab

    def visit(self):
        self.tab.run(f"visit({self.crowd.pause})")
        while True:
            if self.crowd.stopping.is_set():
                self.tab.run("isStopping = true")
            report = self.tab.run("report")
            require(not report["failures"], report["failures"])
            if report["isDone"]:
                break
            time.sleep(1)
        counts = {name: report[name] for name in ["requests", "events", "pauses"]}
        print(f"{self.name}: {counts}")
        require(all(counts.values()), "the page was idle")

    def close_tab(self):
        tab = self.open_tab()
        tab.run("openGallery()")
        wait_until("photos arrive", lambda: tab.run("report.requests") >= 30, PAGE_TIMEOUT)
        target = tab.call("Target.getTargetInfo")["targetInfo"]["targetId"]
        tab.socket.close()
        self.browser.call("Target.closeTarget", targetId=target)


def public_key_digest(key_file):
    key = subprocess.check_output(["openssl", "pkey", "-in", key_file, "-pubout", "-outform", "der"])
    return base64.b64encode(hashlib.sha256(key).digest()).decode()


def require_size(size, expected):
    require(size == expected, f"got {size} of {expected} bytes")


def require_disturbances(fleet, crowd, node):
    """Checks in the access log that the node saw each disturbance, in each protocol and on the right route."""

    def require_logged(path, protocols, least, claim):
        entries = [entry for entry in fleet.logged_requests(node, path) if claim(entry)]
        counts = collections.Counter(entry["protocol"] for entry in entries)
        print(f"{node}, {path}: {dict(counts)}")
        require(all(counts[protocol] >= least for protocol in protocols), f"expected {least} for each of {protocols}")
        relays = {entry.get("relay") for entry in entries if entry["status"] == 200}
        require(relays <= {RELAY if node == DISTANT else None}, f"{node} used the relays {relays}")

    def is_cancelled(entry):
        return entry["status"] == 0

    def is_abandoned(entry):
        return entry["status"] == 200 and not entry["complete"]

    def lasted(seconds):
        return lambda entry: entry["duration_ms"] / 1000 > 0.9 * seconds

    require_logged("/site/search", BROWSER_PROTOCOLS, crowd.seconds, is_cancelled)
    require_logged("/calls/Search", ["HTTP/2"], crowd.seconds, is_cancelled)
    require_logged("/site/photo", BROWSER_PROTOCOLS, crowd.seconds // 2, is_abandoned)
    require_logged("/site/paused-in-browser", BROWSER_PROTOCOLS, 1, lasted(crowd.pause))
    require_logged("/site/paused", list(CURL_PROTOCOLS), 1, lasted(crowd.pause))
    require_logged("/calls/Export", ["HTTP/2"], 1, lasted(crowd.pause))
    require_logged("/site/slow", list(CURL_PROTOCOLS), 1, lasted(min(crowd.seconds, 600)))


def require_bounded_memory(name, process):
    require(process.poll() is None, f"{name} has ended")
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    peak = int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) / 1024
    print(f"{name} used at most {peak:.0f} of {MAX_MEMORY_MIB} MiB")
    require(peak <= MAX_MEMORY_MIB, f"{name} exceeded --max-memory")


def scenario(fleet, seconds, cleanup):
    set_up(fleet, cleanup)
    crowd, nodes = Crowd(seconds), [DIRECT, DISTANT]
    cleanup.callback(crowd.stopping.set)
    browsers = [Chromium(fleet, crowd, node, protocol, cleanup) for node in nodes for protocol in BROWSER_PROTOCOLS]
    for browser in browsers:
        browser.start()
    for node in nodes:
        Grpc(fleet, crowd, node)
        for protocol in CURL_PROTOCOLS:
            Curl(fleet, crowd, node, protocol)
    crowd.finish()

    for name, node in fleet.nodes.items():
        require_bounded_memory(name, node.process)
    for node in nodes:
        # This completes the access log.
        fleet.stop(fleet.nodes[node].process)
        require_disturbances(fleet, crowd, node)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("seconds", type=int, nargs="?", default=600)
    parser.add_argument("--first-port", type=int, default=27000)
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    with HttpsFleet(options.binary, "bystanders", options.first_port) as fleet, contextlib.ExitStack() as cleanup:
        scenario(fleet, options.seconds, cleanup)
    print("passed")


if __name__ == "__main__":
    main()
