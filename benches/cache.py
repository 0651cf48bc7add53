#!/usr/bin/env python3
"""CPU time of a cache hit, beside nginx and Varnish in the same run.

    benches/cache.py target/dist/tradewind     needs nginx and wrk; Varnish if it is installed

Each proxy has one worker and no access log. The proxies take turns, and each figure is the median of
the rounds. A run fails if the origin gets a request during a measurement.
"""

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import nginx_config
from cpu_time import cpu_seconds

sys.path.insert(1, str(Path(__file__).resolve().parents[1] / "tests/system"))

from harness.ports import free_port, is_listening, loopback
from harness.waiting import poll

ROUNDS = 9
SECONDS = 2
SIZES = {"1 KiB": 1 << 10, "100 KiB": 100 << 10}
# Varnish loads its compiled configuration from there, which some systems forbid.
TMPFS = None if os.statvfs("/dev/shm").f_flag & os.ST_NOEXEC else "/dev/shm"

Proxy = tuple["subprocess.Popen[bytes]", int]


def started(command: list[str], port: int) -> "subprocess.Popen[bytes]":
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    if not poll(lambda: is_listening(loopback(port)), timeout=30, interval=0.05):
        process.terminate()
        sys.exit(f"{command[0]} does not listen")
    return process


def nginx(folder: Path, name: str, settings: str, server: str) -> Proxy:
    port = free_port()
    file = folder / f"{name}.conf"
    file.write_text(f"""
        {nginx_config.USER} daemon off; worker_processes 1; pid {folder}/{name}.pid; error_log /dev/null; events {{ }}
        http {{ {nginx_config.TEMPORARY_PATHS} keepalive_requests 100000000; {settings}
                server {{ listen 127.0.0.1:{port}; {server} }} }}""")
    return started(["nginx", "-e", "stderr", "-c", str(file), "-p", str(folder)], port), port


def caching_nginx(folder: Path, origin: int) -> Proxy:
    """With what its documentation recommends for serving files."""
    settings = f"""access_log off;
        # The kernel sends the body from the cache file, in the same packets as the head.
        sendfile on; tcp_nopush on;
        # Cache files stay open between hits.
        open_file_cache max=1000;
        # A response is written directly to the cache's folder, and is read in large parts.
        proxy_cache_path {folder}/cache keys_zone=pages:1m use_temp_path=off;
        proxy_buffers 8 32k; proxy_buffer_size 8k;"""
    server = f"location / {{ proxy_pass http://127.0.0.1:{origin}; proxy_cache pages; }}"
    return nginx(folder, "proxy", settings, server)


def varnish(folder: Path, origin: int) -> Proxy:
    """With objects in memory. Its manual asks for a `folder` on tmpfs, since it always logs there."""
    port = free_port()
    command = ["varnishd", "-F", "-j", "none", "-n", f"{folder}/varnish", "-T", "none",
               "-a", f"127.0.0.1:{port}", "-b", f"127.0.0.1:{origin}", "-s", "malloc,64m"]
    return started(command, port), port


def tradewind(binary: str, folder: Path, origin: int) -> Proxy:
    port = free_port()
    rules = folder / "rules.yaml"
    rules.write_text("id: pages\ndata:\n  filters: [{ cache: {} }]\n"
                     f"  targets: [{{ url: 'http://127.0.0.1:{origin}' }}]\n")
    command = [binary, "node", "--id", "a", "--data", f"{folder}/data", "--rules", str(rules),
               "--listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{free_port()}",
               "--traffic-threads", "1", "--access-log", "off"]
    return started(command, port), port


def microseconds_per_hit(proxy: Proxy, size: int, origin_log: Path) -> float:
    process, port = proxy
    url = f"http://127.0.0.1:{port}/{size}"
    with urllib.request.urlopen(url) as response:
        if len(response.read()) != size:
            sys.exit(f"{url} has the wrong length")
    time.sleep(0.1)
    fetches = origin_log.stat().st_size
    before = cpu_seconds(process.pid)
    output = subprocess.run(
        ["wrk", "-t1", "-c32", f"-d{SECONDS}s", url], capture_output=True, text=True, check=True
    ).stdout
    used = cpu_seconds(process.pid) - before
    if "Non-2xx" in output or origin_log.stat().st_size != fetches:
        sys.exit(f"not all responses of {url} were hits:\n{output}")
    requests = next(int(line.split()[0]) for line in output.splitlines() if "requests in" in line)
    return used / requests * 1e6


def compare(proxies: dict[str, Proxy], origin_log: Path) -> None:
    print("| response | proxy | CPU per hit | ratio to nginx |\n|---|---|---|---|")
    for label, size in SIZES.items():
        rounds: dict[str, list[float]] = {name: [] for name in proxies}
        for _ in range(ROUNDS):
            for name, proxy in proxies.items():
                rounds[name].append(microseconds_per_hit(proxy, size, origin_log))
        for name, times in rounds.items():
            ratios = [own / other for own, other in zip(times, rounds["nginx"], strict=True)]
            print(f"| {label} | {name} | {statistics.median(times):.1f} µs "
                  f"| {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |")


def main(binary: str) -> None:
    os.environ["PATH"] += ":/usr/sbin"
    running: dict[str, Proxy] = {}
    with tempfile.TemporaryDirectory() as name, tempfile.TemporaryDirectory(dir=TMPFS) as in_memory:
        folder = Path(name)
        folder.chmod(0o755)
        for size in SIZES.values():
            (folder / str(size)).write_bytes(b"x" * size)
        log = folder / "origin.log"
        try:
            running["origin"] = nginx(
                folder, "origin", f"access_log {log};", f"root {folder}; expires 1h;")
            origin = running["origin"][1]
            running["nginx"] = caching_nginx(folder, origin)
            if shutil.which("varnishd"):
                running["Varnish"] = varnish(Path(in_memory), origin)
            running["Tradewind"] = tradewind(binary, folder, origin)
            time.sleep(1)
            compare({name: proxy for name, proxy in running.items() if name != "origin"}, log)
        finally:
            for process, _ in running.values():
                process.terminate()
            for process, _ in running.values():
                process.wait()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
