#!/usr/bin/env python3
"""Throughput of one upload and one download by a client 100 ms away, beside nginx.

    benches/distance.py target/release/tradewind      needs curl with HTTP/2, and nginx

The distance is a relay between client and proxy that passes bytes on 50 ms later, in both directions.
It has no limit of its own, so that the figures show how much each protocol has under way. Prints the
median of the rounds in MiB/s.
"""

import pathlib
import queue
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

import http2

ROUNDS, MIB, ONE_WAY = 3, 32, 0.05


def pass_on(source, target):
    """Sends what is received after the delay."""
    under_way = queue.Queue()

    def send():
        while True:
            due, data = under_way.get()
            time.sleep(max(0, due - time.monotonic()))
            try:
                target.sendall(data) if data else target.shutdown(socket.SHUT_WR)
            except OSError:
                return
            if not data:
                return

    threading.Thread(target=send, daemon=True).start()
    while True:
        try:
            data = source.recv(1 << 20)
        except OSError:
            data = b""
        under_way.put((time.monotonic() + ONE_WAY, data))
        if not data:
            return


def relay(port):
    """A port that leads to this one over the distance."""
    listener = socket.create_server(("127.0.0.1", 0))

    def serve():
        while True:
            client, _ = listener.accept()
            there = socket.create_connection(("127.0.0.1", port))
            for pair in ((client, there), (there, client)):
                threading.Thread(target=pass_on, args=pair, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return listener.getsockname()[1]


def origin(size):
    """Reads uploads, and answers with so many bytes or with few."""
    listener, body = socket.create_server(("127.0.0.1", 0)), bytes(size)

    def answer(client):
        stream = client.makefile("rb")
        while line := stream.readline():
            length = 0
            while (field := stream.readline()) not in (b"\r\n", b""):
                name, _, value = field.partition(b":")
                length = int(value) if name.lower() == b"content-length" else length
            while length > 0:
                length -= len(stream.read(min(length, 1 << 20)))
            sent = body if line.startswith(b"GET") else b"ok"
            client.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(sent) + sent)

    def serve():
        while True:
            threading.Thread(target=answer, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return listener.getsockname()[1]


def seconds(port, version, more):
    command = ["curl", "-sS", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code} %{time_total}",
               version, *more, f"http://127.0.0.1:{port}/"]
    status, took = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    if status != "200":
        sys.exit(f"{' '.join(command)}: {status}")
    return float(took)


def main(binary):
    folder = pathlib.Path(tempfile.mkdtemp())
    (folder / "file").write_bytes(bytes(MIB << 20))
    back, peer, ours, theirs = origin(MIB << 20), *(http2.free_port() for _ in range(3))
    (folder / "rules.yaml").write_text(
        f"id: all\ndata: {{ targets: [{{ url: 'http://127.0.0.1:{back}' }}] }}\n")
    (folder / "nginx.conf").write_text(f"""
worker_processes 1; daemon off; pid {folder}/pid; error_log stderr crit;
events {{ }}
http {{
  access_log off; client_max_body_size 0; client_body_temp_path {folder}/body;
  proxy_temp_path {folder}/proxy; proxy_request_buffering off; proxy_buffering off;
  # The same windows for HTTP/2 uploads as Tradewind has. The default of 64 KiB gives 1 MiB/s.
  http2_body_preread_size 4m; client_body_buffer_size 16m;
  proxy_buffers 4 128k; proxy_buffer_size 128k;
  server {{ listen 127.0.0.1:{theirs} http2; location / {{
    proxy_pass http://127.0.0.1:{back}; proxy_http_version 1.1; }} }}
  server {{ listen 127.0.0.1:{theirs + 1}; location / {{
    proxy_pass http://127.0.0.1:{back}; proxy_http_version 1.1; }} }}
}}
""")
    programs = [
        [binary, "node", "--id", "distance", "--data", folder / "data", "--listen",
         f"127.0.0.1:{ours}", "--peer-listen", f"127.0.0.1:{peer}", "--rules",
         folder / "rules.yaml", "--allow-target", "127.0.0.0/8", "--access-log", "off"],
        ["nginx", "-p", folder, "-c", folder / "nginx.conf"],
    ]
    running = [subprocess.Popen(command, **http2.QUIET) for command in programs]
    try:
        for port in (ours, theirs, theirs + 1):
            http2.wait_for(port)
        versions = {"HTTP/2": ("--http2-prior-knowledge", ours, theirs),
                    "HTTP/1.1": ("--http1.1", ours, theirs + 1)}
        ways = {"upload": ["-H", "Expect:", "--data-binary", f"@{folder}/file"], "download": []}
        for name, (version, *ports) in versions.items():
            ports = [relay(port) for port in ports]
            for way, more in ways.items():
                took = [[seconds(port, version, more) for port in ports] for _ in range(ROUNDS)]
                tradewind, nginx = (MIB / statistics.median(column) for column in zip(*took))
                print(f"{name}, {way}: {tradewind:.0f} MiB/s, nginx {nginx:.0f} MiB/s", flush=True)
    finally:
        for process in running:
            process.terminate()
            process.wait()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(str(pathlib.Path(sys.argv[1]).resolve()))
