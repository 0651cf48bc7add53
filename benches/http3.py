#!/usr/bin/env python3
"""Processor time per HTTP/3 request, in ratio to HTTP/2 over TLS of the same node.

    cargo build --release --bin tradewind --example http3_load
    benches/http3.py target/release/tradewind      needs h2load, openssl, and two cores

The node has one traffic thread on a core of its own, and is loaded in turn over both protocols from the other
one. So is Caddy over HTTP/3, where it is installed. Prints the median of the rounds, and the least and the
greatest ratio.
"""

import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile

from http2 import QUIET, cpu, free_port, wait_for

ROUNDS, CLIENTS, STREAMS = 9, 8, 16
SIZES = {"1 KiB": (1024, 10_000), "100 KiB": (102_400, 2_000)}


def load(command, requests):
    """Sends the requests, and fails unless all succeed."""
    done = subprocess.run(["taskset", "-c", "1", *map(str, command)], capture_output=True, text=True)
    if f"{requests} succeeded" not in done.stdout:
        sys.exit(f"requests failed:\n{done.stdout}{done.stderr}")


def caddy_beside(folder, chain, key, origin):
    """Caddy on the same core, with one thread for its own code; the process and its port."""
    port = free_port()
    (folder / "Caddyfile").write_text(f"""
{{
    admin off
    auto_https disable_redirects
    storage file_system {folder}/caddy
}}
https://localhost:{port} {{
    bind 127.0.0.1
    tls {chain} {key}
    reverse_proxy 127.0.0.1:{origin} {{
        transport http {{
            # The default of 32 is less than the number of streams, so connections would be reopened.
            keepalive_idle_conns_per_host 1024
            # Caddy does not ask the origin for gzip on its own, and neither does the node.
            compression off
        }}
    }}
}}
""")
    process = subprocess.Popen(
        ["taskset", "-c", "0", "caddy", "run", "--config", folder / "Caddyfile"],
        env={**os.environ, "GOMAXPROCS": "1", "HOME": str(folder)}, **QUIET)
    wait_for(port)
    return process, port


def main(binary):
    folder = pathlib.Path(tempfile.mkdtemp())
    client = pathlib.Path(binary).parent / "examples" / "http3_load"
    key, chain, both = folder / "key.pem", folder / "chain.pem", folder / "certificate.pem"
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
         "-days", "2", "-subj", "/CN=localhost", "-keyout", key, "-out", chain,
         "-addext", "basicConstraints=critical,CA:FALSE", "-addext", "subjectAltName=DNS:localhost"],
        check=True, capture_output=True)
    both.write_bytes(chain.read_bytes() + key.read_bytes())
    origin, port, plain, peer = (free_port() for _ in range(4))
    (folder / "rules.yaml").write_text(
        f'[{{ id: all, data: {{ targets: [{{ url: "http://127.0.0.1:{origin}" }}] }} }}]')
    node = subprocess.Popen(
        ["taskset", "-c", "0", binary, "node", "--id", "http3", "--data", folder / "data",
         "--listen", f"127.0.0.1:{plain}", "--listen-tls", f"127.0.0.1:{port}", "--http3",
         "--certificate", both, "--peer-listen", f"127.0.0.1:{peer}", "--rules",
         folder / "rules.yaml", "--allow-target", "127.0.0.0/8", "--access-log", "off",
         "--traffic-threads", "1"], **QUIET)
    caddy = caddy_beside(folder, chain, key, origin) if shutil.which("caddy") else None
    target = subprocess.Popen(
        ["taskset", "-c", "1", binary, "bench", "origin", "--listen", f"127.0.0.1:{origin}"], **QUIET)
    try:
        for each in (origin, port):
            wait_for(each)
        for what, (size, requests) in SIZES.items():
            path = f"/?bytes={size}"
            commands = {
                "HTTP/3": [client, f"127.0.0.1:{port}", chain, requests, CLIENTS, STREAMS, path],
                "HTTP/2": ["h2load", f"-n{requests}", f"-c{CLIENTS}", f"-m{STREAMS}",
                           f"https://localhost:{port}{path}"],
            }
            pids = {name: node.pid for name in commands}
            if caddy:
                process, at = caddy
                commands["Caddy, HTTP/3"] = [client, f"127.0.0.1:{at}", *commands["HTTP/3"][2:]]
                pids["Caddy, HTTP/3"] = process.pid
            used = {name: [] for name in commands}
            for number in range(ROUNDS + 1):
                for name, command in commands.items():
                    before = cpu(pids[name])
                    load(command, requests)
                    if number > 0:  # The first round fills caches.
                        used[name].append(1e6 * (cpu(pids[name]) - before) / requests)
            ratios = sorted(a / b for a, b in zip(used["HTTP/3"], used["HTTP/2"]))
            medians = ", ".join(f"{name} {statistics.median(of):.1f} µs" for name, of in used.items())
            print(f"{what}: {medians}, ratio {statistics.median(ratios):.2f} "
                  f"({ratios[0]:.2f} to {ratios[-1]:.2f})", flush=True)
    finally:
        for process in (node, target, *(caddy or ())[:1]):
            process.terminate()
            process.wait()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(str(pathlib.Path(sys.argv[1]).resolve()))
