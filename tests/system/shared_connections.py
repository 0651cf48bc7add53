#!/usr/bin/env python3
"""One client cannot break the requests of others at nginx, HAProxy or Tomcat as HTTP/2 targets.

    tests/system/shared_connections.py target/release/tradewind [nginx haproxy tomcat]

Bystanders keep event streams open and send POSTs, which are never retried. Meanwhile, one client
sends large request heads and cancels requests. The bystanders may lose requests only when Tomcat
closes a connection for the first time, and the node must not eject a target.

Needs openssl, nginx, haproxy, a JDK, and Debian's libtomcat10-embed-java and
libjakarta-annotation-api-java. Everything listens on loopback.
"""

import collections
import contextlib
import http.client
import json
import pathlib
import random
import socket
import string
import subprocess
import sys
import tempfile
import threading
import time

from harness.ports import free_address
from harness.processes import QUIET, running
from harness.targets import QuietHandler, TargetServer

TIMEOUT = 60
HEAD_KIB = [8, 9, 12, 15, 17, 24, 31, 33, 48, 63]
JARS = "/usr/share/java/tomcat10-embed-core.jar:/usr/share/java/jakarta-annotation-api.jar"

NGINX = """
daemon off; master_process off; pid {folder}/nginx-{port}.pid; error_log /dev/null; events {{ worker_connections 4096; }}
http {{
  access_log off; client_body_temp_path {folder}; proxy_temp_path {folder};
  server {{
    listen 127.0.0.1:{port} ssl http2; ssl_certificate {pem}; ssl_certificate_key {pem};
    location / {{ proxy_pass http://{application}; proxy_buffering off; }}
  }}
}}
"""
HAPROXY = """
defaults
  mode http
  timeout connect 10s
  timeout client 60s
  timeout server 60s
listen site
  bind 127.0.0.1:{port} ssl crt {pem} alpn h2
  server application {application}
"""
TOMCAT = """
import jakarta.servlet.http.*;
import java.util.concurrent.locks.LockSupport;
import org.apache.catalina.startup.Tomcat;
import org.apache.tomcat.util.net.*;

public class Site extends HttpServlet {
    protected void service(HttpServletRequest request, HttpServletResponse response) throws java.io.IOException {
        request.getInputStream().readAllBytes();
        while (request.getRequestURI().equals("/events")) {
            response.getOutputStream().write("event\\n".getBytes());
            response.flushBuffer();
            LockSupport.parkNanos(100_000_000L);
        }
        if (request.getRequestURI().equals("/slow")) LockSupport.parkNanos(500_000_000L);
    }

    public static void main(String[] arguments) throws Exception {
        var tls = new SSLHostConfig();
        var certificate = new SSLHostConfigCertificate(tls, SSLHostConfigCertificate.Type.UNDEFINED);
        certificate.setCertificateFile(arguments[1]);
        certificate.setCertificateKeyFile(arguments[1]);
        tls.addCertificate(certificate);

        var tomcat = new Tomcat();
        tomcat.setPort(Integer.parseInt(arguments[0]));
        var connector = tomcat.getConnector();
        connector.setProperty("address", "127.0.0.1");
        connector.setProperty("SSLEnabled", "true");
        connector.addSslHostConfig(tls);
        connector.addUpgradeProtocol(new org.apache.coyote.http2.Http2Protocol());
        Tomcat.addServlet(tomcat.addContext("", null), "site", new Site()).addMapping("/*");
        tomcat.start();
        tomcat.getServer().await();
    }
}
"""


class Application(QuietHandler):
    """What Tomcat's servlet does, for the servers that need an application behind them."""

    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path == "/slow":
            time.sleep(0.5)
        with contextlib.suppress(OSError):
            self.send_response(200)
            self.end_headers()
            while self.path == "/events":
                self.wfile.write(b"event\n")
                time.sleep(0.1)

    do_POST = do_GET


class Bystanders:
    """Clients that watch events and send POSTs until the `with` block ends."""

    def __init__(self, address):
        self.address = address
        self.results = collections.Counter()
        self.is_over = threading.Event()
        self.threads = [threading.Thread(target=job) for job in [self.watch, self.post] * 6]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        deadline = time.monotonic() + TIMEOUT
        while not (self.results["stream"] >= 6 and self.results[200]) and time.monotonic() < deadline:
            time.sleep(0.05)
        return self

    def __exit__(self, *_):
        self.is_over.set()
        for thread in self.threads:
            thread.join()

    def watch(self):
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT)) as client:
            client.request("GET", "/events")
            response = client.getresponse()
            self.results["stream"] += 1
            with contextlib.suppress(OSError, http.client.HTTPException):
                while response.readline() == b"event\n":
                    if self.is_over.is_set():
                        return
            self.results["lost stream"] += 1

    def post(self):
        while not self.is_over.is_set():
            self.results[status_of(self.address, "POST /slow", b"content-length: 0\r\n")] += 1

    def losses(self):
        return {result: count for result, count in self.results.items() if result not in (200, "stream")}


def connect(address):
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), TIMEOUT)


def status_of(address, request, fields=b""):
    with connect(address) as client:
        client.sendall(request.encode() + b" HTTP/1.1\r\nhost: shop.example\r\n" + fields + b"\r\n")
        response = http.client.HTTPResponse(client)
        response.begin()
        response.read()
        return response.status


def large_heads():
    """Yields the request line and the fields of heads that are large in different ways."""
    generator = random.Random(1)

    def token(length):
        return "".join(generator.choices(string.ascii_letters + string.digits, k=length))

    for size in (kib << 10 for kib in HEAD_KIB):
        yield f"GET /?{'a' * size}", b""
        yield f"GET /?{token(size)}", b""
        yield "POST /", f"content-length: 0\r\nx-token: {token(size)}\r\n".encode()
        yield "GET /", f"cookie: {'; '.join(f'c{n}={token(1000)}' for n in range(size >> 10))}\r\n".encode()
        yield "GET /", "".join(f"x-{n}: {token(1000)}\r\n" for n in range(size >> 10)).encode()
        yield "GET /", "".join(f"x-{n}: 1\r\n" for n in range(size >> 6)).encode()
        yield "GET /", f"x-name: {'ä' * (size // 5)}\r\n".encode()


def cancel_requests(address, rounds):
    for _ in range(rounds):
        clients = [connect(address) for _ in range(40)]
        for client in clients:
            client.sendall(b"GET /slow HTTP/1.1\r\nhost: shop.example\r\n\r\n")
        time.sleep(0.3)
        for client in clients:
            client.close()
        time.sleep(0.3)


def target(kind, folder, application):
    """Returns the address of a new server, and the command that starts it."""
    address = free_address()
    values = {"port": address.split(":")[1], "pem": folder / "site.pem", "folder": folder, "application": application}
    if kind == "tomcat":
        (folder / "Site.java").write_text(TOMCAT)
        java = ["java", "-XX:TieredStopAtLevel=1", f"-Dcatalina.base={folder}", "-cp", JARS]
        return address, [*java, folder / "Site.java", values["port"], values["pem"]]

    settings = folder / f"{values['port']}.conf"
    settings.write_text((NGINX if kind == "nginx" else HAPROXY).format(**values))
    return address, ["nginx", "-e", "/dev/null", "-c", settings] if kind == "nginx" else ["haproxy", "-db", "-f", settings]


def check(binary, kind, folder, application):
    """Returns what went wrong with two targets of this kind."""
    targets = [target(kind, folder, application) for _ in range(2)]
    data = {
        "targets": [{"url": f"https://{address}"} for address, _ in targets],
        "filters": [{"targetTls": {"insecureSkipVerify": True}}],
    }
    (folder / "rules.json").write_text(json.dumps({"id": "shop", "data": data}))
    address = free_address()
    node = [binary, "node", "--id", "one", "--data", folder / kind, "--rules", folder / "rules.json",
            "--listen", address, "--peer-listen", free_address(), "--allow-target", "127.0.0.0/8"]

    with contextlib.ExitStack() as stack:
        for target_address, command in targets:
            stack.enter_context(running(command, target_address))
        log = stack.enter_context((folder / "node.log").open("w"))
        stack.enter_context(running(node, address, stdout=log, stderr=log))

        with Bystanders(address) as beside_heads:
            statuses = collections.Counter(status_of(address, *head) for head in large_heads())
        if kind == "tomcat":
            with Bystanders(address) as at_first_close:
                cancel_requests(address, 4)
            print(f"{kind}: the first closes cost {at_first_close.losses()}")
        with Bystanders(address) as beside_cancellations:
            cancel_requests(address, 10)

    print(f"{kind}: large heads got {dict(statuses)}", flush=True)
    problems = {
        "lost beside large heads": beside_heads.losses(),
        "lost beside cancellations": beside_cancellations.losses(),
        "server errors for large heads": {status: count for status, count in statuses.items() if status >= 500},
        "no head was rejected": not statuses[431],
        "ejections": [line for line in (folder / "node.log").read_text().splitlines() if "eject" in line],
    }
    return [f"{kind}: {name}: {found}" for name, found in problems.items() if found]


def main():
    binary, *kinds = sys.argv[1:]
    application = TargetServer(Application)

    problems = []
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        request = ["openssl", "req", "-x509", "-nodes", "-subj", "/CN=shop.example", "-newkey", "rsa:2048"]
        subprocess.run([*request, "-out", folder / "site.pem", "-keyout", folder / "site.pem"], check=True, **QUIET)
        for kind in kinds or ["nginx", "haproxy", "tomcat"]:
            problems += check(binary, kind, folder, application.address)

    if problems:
        sys.exit("FAILED:\n" + "\n".join(problems))
    print("ok: no bystander lost a request, and no target was ejected")


if __name__ == "__main__":
    main()
