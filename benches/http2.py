#!/usr/bin/env python3
"""Processor time per HTTP/2 request and per gRPC call, in ratio to nginx.

    benches/http2.py target/dist/tradewind      needs h2load, nghttpd and nginx, and two cores

The proxies have one worker each on the same core, and are loaded in turn from the other one, over
kept connections in clear text. HAProxy and Envoy take part if they are installed. Requests go to an
HTTP/1.1 origin, calls to an HTTP/2 one that ends its responses with trailers. Prints the median of the
rounds, and the least and the greatest ratio.
"""

import argparse
import json
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time

import cpu_time
import envoy_config
import forwarding_fields
import nginx_config

ROUNDS, REQUESTS, CLIENTS, STREAMS = 15, 10_000, 8, 16
QUIET = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def wait_for(port):
    for _ in range(200):
        try:
            return socket.create_connection(("127.0.0.1", port), timeout=1).close()
        except OSError:
            time.sleep(0.05)
    sys.exit(f"nothing listens on port {port}")


def load(port, grpc, folder):
    """Sends the requests, and fails unless all succeed."""
    command = ["taskset", "-c", "1", "h2load", f"-n{REQUESTS}", f"-c{CLIENTS}", f"-m{STREAMS}"]
    if grpc:
        command += ["-d", folder / "call", "-H", "content-type: application/grpc", "-H",
                    "te: trailers"]
    command.append(f"http://127.0.0.1:{port}/{'Call' if grpc else ''}")
    said = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    if f"{REQUESTS} succeeded" not in said:
        sys.exit(f"requests failed:\n{said}")


def node(binary, folder, port):
    return ["taskset", "-c", "0", binary, "node", "--id", "http2", "--data", folder / f"data-{port}",
            "--listen", f"127.0.0.1:{port}", "--peer-listen", "127.0.0.1:0",
            "--rules", folder / "rules.yaml", "--allow-target", "127.0.0.0/8", "--access-log", "off",
            "--traffic-threads", "1"]


def haproxy(folder, port, origin, calls):
    """Writes the configuration, and returns the command."""
    (folder / "haproxy.cfg").write_text(f"""
global
  nbthread 1
  maxconn 1024
defaults
  mode http
  timeout connect 3s
  timeout client 60s
  timeout server 30s
  http-reuse always
frontend in
  bind 127.0.0.1:{port} proto h2
  use_backend calls if {{ path_beg /Call }}
  default_backend origin
{forwarding_fields.of("haproxy")}
backend origin
  server origin 127.0.0.1:{origin}
backend calls
  server calls 127.0.0.1:{calls} proto h2
""")
    return ["haproxy", "-db", "-f", folder / "haproxy.cfg"]


def envoy(folder, port, origin, calls):
    """Writes the configuration, and returns the command."""
    listener = envoy_config.http2_listener(port, {"/Call": "calls", "/": "origin"})
    clusters = [envoy_config.cluster("origin", origin), envoy_config.cluster("calls", calls, http2=True)]
    return envoy_config.command(folder, listener, clusters)


def main(binary, dist):
    folder = pathlib.Path(tempfile.mkdtemp())
    (folder / "Call").write_bytes(b"\0\0\0\0\x40" + b"x" * 64)
    (folder / "call").write_bytes(b"\0\0\0\0\x40" + b"y" * 64)
    origin, calls = free_port(), free_port()
    listen = {"tradewind": free_port(), "nginx": free_port(), "nginx calls": free_port()}
    (folder / "rules.yaml").write_text(f"""
- id: calls
  data:
    match: {{ any: [{{ path: {{ prefix: /Call }} }}] }}
    targets: [{{ url: "h2c://127.0.0.1:{calls}" }}]
- id: requests
  data: {{ targets: [{{ url: "http://127.0.0.1:{origin}" }}] }}
""")
    (folder / "nginx.conf").write_text(f"""
{nginx_config.USER} worker_processes 1; daemon off; pid {folder}/pid; error_log stderr crit;
events {{ worker_connections 1024; }}
http {{
  access_log off; {nginx_config.TEMPORARY_PATHS}
  # Connections to clients and targets are kept. By default, they end after 1,000 requests.
  keepalive_requests 1000000000;
  upstream origin {{ server 127.0.0.1:{origin}; keepalive 256; keepalive_requests 1000000000; }}
  upstream calls {{ server 127.0.0.1:{calls}; keepalive 256; keepalive_requests 1000000000; }}
  # A response is read in large parts and never goes to a file.
  proxy_buffers 8 32k; proxy_buffer_size 8k; proxy_max_temp_file_size 0; grpc_buffer_size 8k;
  server {{ listen 127.0.0.1:{listen["nginx"]} http2; location / {{
    {forwarding_fields.of("nginx")}
    proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection ""; }} }}
  server {{ listen 127.0.0.1:{listen["nginx calls"]} http2; location / {{
    {forwarding_fields.of_nginx_for_grpc()}
    grpc_pass grpc://calls; }} }}
}}
""")
    programs = {
        "origin": ["taskset", "-c", "1", binary, "bench", "origin", "--listen",
                   f"127.0.0.1:{origin}"],
        "calls": ["taskset", "-c", "1", "nghttpd", "--no-tls", "-a", "127.0.0.1", "-d", folder,
                  "--trailer=grpc-status: 0", str(calls)],
        "tradewind": node(binary, folder, listen["tradewind"]),
        "nginx": ["taskset", "-c", "0", "nginx", "-p", folder, "-c", folder / "nginx.conf"],
    }
    if dist:
        listen["tradewind-dist"] = free_port()
        programs["tradewind-dist"] = node(dist, folder, listen["tradewind-dist"])
    for name, prepare in (("haproxy", haproxy), ("envoy", envoy)):
        if shutil.which(name):
            listen[name] = free_port()
            programs[name] = ["taskset", "-c", "0", *prepare(folder, listen[name], origin, calls)]
    running = {name: subprocess.Popen(command, **QUIET) for name, command in programs.items()}
    try:
        for port in (origin, calls, *listen.values()):
            wait_for(port)
        pids = {name: process.pid for name, process in running.items() if name in listen}
        for_calls = {**listen, "nginx": listen["nginx calls"]}
        return [
            cpu_time.compare("http2", 1024, pids, lambda name: load(listen[name], False, folder),
                             REQUESTS, ROUNDS),
            cpu_time.compare("grpc", 64, pids, lambda name: load(for_calls[name], True, folder),
                             REQUESTS, ROUNDS),
        ]
    finally:
        for process in running.values():
            process.terminate()
            process.wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="also write the results")
    parser.add_argument("--dist", metavar="FILE", help="also measure this build without PGO")
    arguments = parser.parse_args()
    measured = main(str(arguments.binary.resolve()), arguments.dist)
    if arguments.json:
        arguments.json.write_text(json.dumps(measured))
