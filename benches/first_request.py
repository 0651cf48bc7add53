#!/usr/bin/env python3
"""Counts the round trips until a distant Chromium receives the first byte of its first request.

    sudo benches/first_request.py target/release/tradewind

It runs in its own network namespace, over the line of distance.py, and needs chromium, iproute2 and openssl. nginx,
Caddy and Envoy take part if they are installed. The minimum is three round trips for HTTP/2, and two for HTTP/3.

The certificate chains have the keys and extensions of Let's Encrypt's, including its cross-signed roots. Their size
matters for HTTP/3: until a client has proved its address, a server may send only three times the bytes that it has
received. Chromium's post-quantum key share makes both its first flight and the server's reply larger.
"""

import argparse
import base64
import contextlib
import hashlib
import http.server
import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import envoy_config
import nginx_config
from distance_proxies import PORTS, Address, Proxies
from line import FAR, ROUND_TRIP, SERVER, Line, opened

HOST = "shop.example"
# A busy moment can only add time, so the fastest visit counts.
VISITS = 3
P256, P384 = "ec -pkeyopt ec_paramgen_curve:P-256", "ec -pkeyopt ec_paramgen_curve:P-384"
# The keys of each chain, from the trusted root, which is not sent, to the site.
CHAINS = {"ECDSA": ["rsa:4096", P384, P384, P384, P256], "RSA": ["rsa:4096", "rsa:4096", "rsa:2048", "rsa:2048"]}
PAGE = b"""<body><script>
const [timing] = performance.getEntriesByType("navigation");
document.body.textContent = `took ${timing.responseStart - timing.connectStart} over ${timing.nextHopProtocol}`;
</script>"""


@dataclass(frozen=True)
class Certificate:
    chain: Path
    key: Path


class Origin(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        self.send_response_only(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(PAGE)))
        self.end_headers()
        self.wfile.write(PAGE)


def issue(folder: Path, keys: list[str]) -> Certificate:
    for depth, key in enumerate(keys):
        is_site = depth == len(keys) - 1
        extensions = [
            "basicConstraints=critical,CA:" + ("FALSE" if is_site else "TRUE"),
            "extendedKeyUsage=serverAuth",
            "certificatePolicies=2.23.140.1.2.1",
            f"authorityInfoAccess=caIssuers;URI:http://ca{depth}.i.example/",
            f"crlDistributionPoints=URI:http://ca{depth}.c.example/",
        ]
        if is_site:
            # Two signed certificate timestamps take about 240 bytes, which hardly compress.
            timestamps = "1.3.6.1.4.1.32473.1=DER:0481f0" + os.urandom(240).hex()
            extensions += [f"subjectAltName=DNS:{HOST},DNS:www.{HOST}", "keyUsage=critical,digitalSignature", timestamps]
        else:
            extensions += ["keyUsage=critical,keyCertSign,cRLSign"]

        subject = f"/CN={HOST}" if is_site else f"/C=US/O=Example Security Research Group/CN=Example CA {depth}"
        command = ["openssl", "req", "-x509", "-nodes", "-newkey", *key.split(), "-subj", subject]
        command += ["-keyout", f"{depth}.key", "-out", f"{depth}.pem"]
        command += ["-CA", f"{depth - 1}.pem", "-CAkey", f"{depth - 1}.key"] if depth else []
        command += [word for extension in extensions for word in ("-addext", extension)]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)

    site = len(keys) - 1
    certificate = Certificate(folder / "site.pem", folder / "site.key")
    certificate.chain.write_text("".join((folder / f"{depth}.pem").read_text() for depth in range(site, 0, -1)))
    shutil.copy(folder / f"{site}.key", certificate.key)
    return certificate


def tradewind(proxies: Proxies, target: Address, certificate: Certificate, _http3: bool) -> int | None:
    port = next(PORTS)
    flags = ["--listen-tls", f"{SERVER}:{port}", "--http3", "--certificate", str(certificate.chain)]
    proxies.tradewind(target, flags=flags)
    return port


def nginx(proxies: Proxies, target: Address, certificate: Certificate, http3: bool) -> int | None:
    modules = subprocess.check_output(["nginx", "-V"], text=True, stderr=subprocess.STDOUT)
    if http3 and "http_v3_module" not in modules:
        return None

    folder, port = proxies.folder(), next(PORTS)
    (folder / "nginx.conf").write_text(f"""
{nginx_config.USER} master_process off; daemon off; pid pid; error_log stderr; events {{ }}
http {{
  access_log off; {nginx_config.TEMPORARY_PATHS}
  server {{
    listen {SERVER}:{port} {"quic" if http3 else "ssl http2"};
    ssl_protocols TLSv1.2 TLSv1.3; ssl_certificate {certificate.chain}; ssl_certificate_key {certificate.key};
    location / {{ proxy_pass http://{target[0]}:{target[1]}; }}
  }}
}}
""")
    return proxies.start(["nginx", "-e", "stderr", "-p", str(folder), "-c", "nginx.conf"], port)


def caddy(proxies: Proxies, target: Address, certificate: Certificate, _http3: bool) -> int | None:
    folder, port = proxies.folder(), next(PORTS)
    (folder / "Caddyfile").write_text(f"""
{{
    admin off
    auto_https off
    persist_config off
    storage file_system {folder}
}}
https://{HOST}:{port} {{
    bind {SERVER}
    tls {certificate.chain} {certificate.key}
    reverse_proxy {target[0]}:{target[1]}
}}
""")
    return proxies.start(["caddy", "run", "--config", f"{folder}/Caddyfile"], port)


def envoy(proxies: Proxies, target: Address, certificate: Certificate, http3: bool) -> int | None:
    port = next(PORTS)
    build = envoy_config.http3_listener if http3 else envoy_config.https_listener
    listener = build(port, {"/": "target"}, certificate.chain, certificate.key)
    listener["address"] = envoy_config.address(port, "UDP" if http3 else "TCP", SERVER)
    return proxies.start_envoy(listener, port, target)


def round_trips(profile: Path, port: int, certificate: Certificate, http3: bool) -> float:
    """Visits the site with a new profile, so that Chromium has no session or address token."""
    public_key = subprocess.check_output(["openssl", "pkey", "-pubout", "-outform", "der", "-in", certificate.key])
    pin = base64.b64encode(hashlib.sha256(public_key).digest()).decode()
    command = ["chromium", "--headless", "--no-sandbox", "--disable-gpu", "--no-proxy-server", "--dump-dom"]
    command += [f"--user-data-dir={profile}", f"--ignore-certificate-errors-spki-list={pin}"]
    command += [f"--host-resolver-rules=MAP {HOST} {FAR}, MAP * ~NOTFOUND"]
    command += [f"--origin-to-force-quic-on={HOST}:{port}" if http3 else "--disable-quic", f"https://{HOST}:{port}/"]

    page = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout
    found = re.search(rf"took ([\d.]+) over {'h3' if http3 else 'h2'}<", page)
    if not found:
        sys.exit(f"Chromium did not load the page: {json.dumps(page[-300:])}")
    return float(found[1]) / 1000 / ROUND_TRIP


Starter = Callable[[Proxies, Address, Certificate, bool], int | None]
PEERS: dict[str, Starter] = {"nginx": nginx, "Caddy": caddy, "Envoy": envoy}


def measure(binary: str, stack: contextlib.ExitStack) -> None:
    stack.enter_context(opened(Line()))
    origin = stack.enter_context(http.server.ThreadingHTTPServer((SERVER, 0), Origin))
    threading.Thread(target=origin.serve_forever, daemon=True).start()
    target = (SERVER, origin.server_port)

    proxies = Proxies(binary, stack)
    certificates = {name: issue(proxies.folder(), keys) for name, keys in CHAINS.items()}
    columns = list(itertools.product((False, True), certificates))
    print("| proxy |", *(f"HTTP/{3 if http3 else 2}, {kind} |" for http3, kind in columns))

    installed = {name: start for name, start in PEERS.items() if shutil.which(name.lower())}
    for name, start in {"Tradewind": tradewind, **installed}.items():
        cells = []
        for http3, kind in columns:
            certificate = certificates[kind]
            if port := start(proxies, target, certificate, http3):
                counts = [round_trips(proxies.folder(), port, certificate, http3) for _ in range(VISITS)]
                cells.append(f"{min(counts):.1f}")
            else:
                cells.append("not built in")
        print(f"| {name} | {' | '.join(cells)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-u", *sys.argv, "--isolated"])

    with contextlib.ExitStack() as stack:
        measure(arguments.binary, stack)


if __name__ == "__main__":
    main()
