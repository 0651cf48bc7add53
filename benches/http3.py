#!/usr/bin/env python3
"""Processor time per HTTP/3 request, in ratio to HTTP/2 over TLS of the same node.

    cargo build --release --bin tradewind --example http3_load
    benches/http3.py target/release/tradewind      needs h2load, openssl, and two cores

The node has one traffic thread on a core of its own, and is loaded in turn over both protocols from the other
one. So are Envoy and Caddy over HTTP/3, where they are installed. Prints the median of the rounds, and the
least and the greatest ratio.
"""

import argparse
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import certificates
import cpu_time
import envoy_config
from http2 import QUIET, free_port, wait_for

ROUNDS, CLIENTS, STREAMS = 9, 8, 16
REQUESTS_BY_SIZE = {1024: 10_000, 102_400: 1_000}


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
    header X-Request-Id {{http.request.uuid}}
    reverse_proxy 127.0.0.1:{origin} {{
        header_up X-Request-Id {{http.request.uuid}}
        header_up Via "1.1 bench"
        header_up CDN-Loop bench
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


def envoy_beside(folder, chain, key, origin):
    """Envoy on the same core; the process and its port. The client repeats its first packet until it listens."""
    port = free_port()
    listener = envoy_config.http3_listener(port, {"/": "origin"}, chain, key)
    command = envoy_config.command(folder, listener, [envoy_config.cluster("origin", origin)])
    return subprocess.Popen(["taskset", "-c", "0", *command], **QUIET), port


def main(binary, client):
    folder = pathlib.Path(tempfile.mkdtemp())
    key, chain, both = folder / "key.pem", folder / "chain.pem", folder / "certificate.pem"
    certificates.write_self_signed(chain, key)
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
    peers = {name: start(folder, chain, key, origin)
             for name, start in (("envoy", envoy_beside), ("caddy", caddy_beside)) if shutil.which(name)}
    target = subprocess.Popen(
        ["taskset", "-c", "1", binary, "bench", "origin", "--listen", f"127.0.0.1:{origin}"], **QUIET)
    try:
        for each in (origin, port):
            wait_for(each)
        results = []
        for size, requests in REQUESTS_BY_SIZE.items():
            path = f"/?bytes={size}"
            commands = {
                "tradewind": [client, f"127.0.0.1:{port}", chain, requests, CLIENTS, STREAMS, path],
                "tradewind, HTTP/2": ["h2load", f"-n{requests}", f"-c{CLIENTS}", f"-m{STREAMS}",
                                      f"https://localhost:{port}{path}"],
            }
            pids = {name: node.pid for name in commands}
            for name, (process, at) in peers.items():
                commands[name] = [client, f"127.0.0.1:{at}", *commands["tradewind"][2:]]
                pids[name] = process.pid
            results.append(cpu_time.compare(
                "http3", size, pids, lambda name: load(commands[name], requests), requests, ROUNDS))
        return results
    finally:
        for process in (node, target, *(process for process, _ in peers.values())):
            process.terminate()
            process.wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="also write the results")
    parser.add_argument("--client", metavar="FILE", help="default: examples/http3_load beside the binary")
    arguments = parser.parse_args()
    program = arguments.binary.resolve()
    measured = main(str(program), arguments.client or program.parent / "examples" / "http3_load")
    if arguments.json:
        arguments.json.write_text(json.dumps(measured))
