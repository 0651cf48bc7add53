#!/usr/bin/env python3
"""Transfers over a line of 100 ms that delays, drops and limits packets, beside nginx, HAProxy and Envoy.

    sudo benches/distance.py target/release/tradewind [PART...]

It runs in a network namespace of its own, and needs iproute2, curl and gtlsclient (ngtcp2-client). A proxy takes
part if it is installed. A relay is compared with two proxies in a row, which keep HTTP/1.1 connections.
"""

import argparse
import contextlib
import functools
import http.client
import itertools
import os
import random
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator

from distance_proxies import Proxies, Starter
from line import FAR, ROUND_TRIP, SERVER, Line, opened

MIB = 1 << 20
ENDLESS = 1 << 40


class Lab(contextlib.ExitStack):
    """A line, a target at its far end, and clients. The target responds with as many bytes as the path says."""

    def __init__(self, binary: str, line: Line) -> None:
        super().__init__()
        self.dropped = self.enter_context(opened(line))
        self.proxies = Proxies(binary, self)
        # The bytes of uploads and of endless downloads that have arrived.
        self.arrived = 0

        listener = self.keep(socket.create_server((SERVER, 0)))
        self.target = listener.getsockname()
        in_background(self.accept, listener)

    def keep(self, stream: socket.socket) -> socket.socket:
        def close() -> None:
            with stream, contextlib.suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)

        self.callback(close)
        return stream

    def accept(self, listener: socket.socket) -> None:
        while True:
            in_background(self.serve, self.keep(listener.accept()[0]))

    def serve(self, stream: socket.socket) -> None:
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        reader = stream.makefile("rb")
        while request := reader.readline():
            left = int(http.client.parse_headers(reader).get("content-length", 0))
            while left and (piece := reader.read1(min(left, MIB))):
                left -= len(piece)
                self.arrived += len(piece)

            path = request.split()[1]
            if path == b"/events":
                stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n")
            else:
                stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %s\r\n\r\n" % path[1:])
                fill(stream, int(path[1:]))

    def download(self, address: tuple[str, int], path: str = f"/{ENDLESS}") -> None:
        stream = self.keep(socket.create_connection(address))
        stream.sendall(f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        in_background(self.drain, stream)

    def upload(self, address: tuple[str, int]) -> None:
        stream = self.keep(socket.create_connection(address))
        stream.sendall(f"PUT /0 HTTP/1.1\r\nHost: a\r\nContent-Length: {ENDLESS}\r\n\r\n".encode())
        in_background(functools.partial(fill, size=ENDLESS), stream)

    def drain(self, stream: socket.socket) -> None:
        while piece := stream.recv(MIB):
            self.arrived += len(piece)


def in_background(work: Callable[[socket.socket], None], stream: socket.socket) -> None:
    def run() -> None:
        with contextlib.suppress(OSError):
            work(stream)

    threading.Thread(target=run, daemon=True).start()


def fill(stream: socket.socket, size: int) -> None:
    for sent in range(0, size, MIB):
        stream.sendall(bytes(min(MIB, size - sent)))


def curl(url: str, *flags: str) -> float:
    """The seconds that a successful request takes."""
    command = ["curl", "-sf", "--noproxy", "*", "-o", os.devnull, "-w", "%{time_total}", *flags, url]
    return float(subprocess.check_output(command))


def http3_client(port: int, size: int) -> list[str]:
    """A command that downloads with the windows of Chromium."""
    flags = ["-q", "--exit-on-all-streams-close", "--max-data=15M", "--max-stream-data-bidi-local=6M"]
    return ["gtlsclient", *flags, "--sni=localhost", FAR, str(port), f"https://localhost/{size}"]


def chains(binary: str, line: Line) -> Iterator[tuple[str, Lab, int]]:
    """Each way over the line to the target, with the port of its first proxy."""
    for name in ("no relay", "relay", "nginx", "HAProxy", "Envoy"):
        with Lab(binary, line) as lab:
            if name == "no relay":
                port = lab.proxies.tradewind((FAR, lab.target[1]))
            elif name == "relay":
                port = lab.proxies.relayed(lab.target)
            elif start := lab.proxies.peers().get(name):
                port = start((FAR, start(lab.target, False)), False)
            else:
                continue
            curl(f"http://{SERVER}:{port}/0", "--retry", "5")
            yield name, lab, port


def pages_beside(lab: Lab, port: int) -> str:
    """Requests small pages beside the running transfers, once those have left slow start."""
    time.sleep(5)
    begun, before = time.monotonic(), lab.arrived
    pages = []
    while time.monotonic() - begun < 20:
        pages.append(curl(f"http://{SERVER}:{port}/1000"))
        time.sleep(random.uniform(0, 0.2))

    rate = (lab.arrived - before) / (time.monotonic() - begun) / MIB
    return f"a page takes {statistics.median(pages):.2f} s beside {rate:.2f} MiB/s"


def single(binary: str) -> None:
    """One client at the far end transfers 32 MiB."""
    with Lab(binary, Line(congestion="bbr")) as lab:
        file = lab.proxies.folder() / "upload"
        file.write_bytes(bytes(32 * MIB))
        starters: dict[str, Starter] = {"Tradewind": lab.proxies.tradewind, **lab.proxies.peers()}
        for http2, (name, start) in itertools.product((False, True), starters.items()):
            url = f"http://{FAR}:{start(lab.target, http2)}"
            version = "--http2-prior-knowledge" if http2 else "--http1.1"
            up = rate_of_32_mib(f"{url}/0", version, "-HExpect:", f"-T{file}")
            down = rate_of_32_mib(f"{url}/{32 * MIB}", version)
            print(f"  {name}, HTTP/{2 if http2 else 1.1}: upload {up}, download {down}")


def rate_of_32_mib(url: str, *flags: str) -> str:
    try:
        return f"{32 / statistics.median(curl(url, *flags) for _ in range(3)):.1f} MiB/s"
    except subprocess.CalledProcessError as error:
        return f"fails with curl error {error.returncode}"


def downloads(binary: str) -> None:
    """Six downloads begin half a second apart, on a line with 0.5 % of loss."""
    for name, lab, port in chains(binary, Line(loss=0.005)):
        for _ in range(6):
            lab.download((SERVER, port))
            time.sleep(0.5)
        print(f"  {name}: {pages_beside(lab, port)}")


def upload(binary: str) -> None:
    """One upload fills a line of 20 Mbit/s."""
    for name, lab, port in chains(binary, Line(mbit=20, congestion="bbr")):
        lab.upload((SERVER, port))
        print(f"  {name}: {pages_beside(lab, port)}")


def events(binary: str) -> None:
    """The round trips of 3 MiB over a warm connection, alone and beside twenty event streams."""
    for name, lab, port in chains(binary, Line()):
        url = f"http://{SERVER}:{port}/{3 * MIB}"
        alone = min(curl(url) for _ in range(10))
        for _ in range(20):
            lab.download((SERVER, port), "/events")
        beside = min(curl(url) for _ in range(10))
        print(f"  {name}: {alone / ROUND_TRIP:.1f} alone, {beside / ROUND_TRIP:.1f} beside them")


def http3(binary: str) -> None:
    """A new HTTP/3 connection loads 2 MiB, on a line of 20 Mbit/s with 1 % of loss."""
    for jitter in (0, 0.01):
        with Lab(binary, Line(loss=0.01, mbit=20, jitter=jitter)) as lab:
            ports = {"Tradewind": lab.proxies.tradewind_http3(lab.target)}
            if "Envoy" in lab.proxies.peers():
                ports["Envoy"] = lab.proxies.envoy_http3(lab.target)
            for name, port in ports.items():
                times = [load_over_http3(lab, port, 2 * MIB) for _ in range(15)]
                print(f"  {name}, jitter {jitter} s: median {statistics.median(times):.2f} s, worst {max(times):.2f} s")


def load_over_http3(lab: Lab, port: int, size: int) -> float:
    folder = lab.proxies.folder()
    begun = time.monotonic()
    subprocess.run([*http3_client(port, size), f"--download={folder}"], check=True, capture_output=True)
    assert (folder / str(size)).stat().st_size == size
    return time.monotonic() - begun


def fairness(binary: str) -> None:
    """A TCP download with Cubic shares a line of 20 Mbit/s with an HTTP/3 download for a minute."""
    for queue, jitter, kind in itertools.product((0.01, 0.2), (0, 0.01), ("cubic", "tolerant")):
        with Lab(binary, Line(mbit=20, queue=queue, jitter=jitter)) as lab:
            port = lab.proxies.tradewind_http3(lab.target, "--http3-congestion", kind)
            lab.download((FAR, lab.target[1]))
            with subprocess.Popen(http3_client(port, ENDLESS)) as client:
                time.sleep(60)
                assert client.poll() is None, "the HTTP/3 download has ended"
                client.kill()

            kept = f"TCP keeps {lab.arrived / 60 / MIB:.2f} MiB/s, {lab.dropped.value} packets are dropped"
            print(f"  queue {queue} s, jitter {jitter} s, {kind}: {kept}")


def main() -> None:
    parts = {part.__name__: part for part in (single, downloads, upload, events, http3, fairness)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(parts))
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not set(arguments.parts) <= set(parts):
        parser.error(f"the parts are {', '.join(parts)}")
    if not arguments.isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-u", *sys.argv, "--isolated"])

    for name in arguments.parts or parts:
        print(parts[name].__doc__)
        parts[name](arguments.binary)


if __name__ == "__main__":
    main()
