#!/usr/bin/env python3
"""Offers a node, nginx and HAProxy twice the TLS handshakes that each can do on one core.

    unshare -rn sh -c 'ip link set lo up && benches/overload.py target/release/tradewind'

Needs two idle cores. An RSA key of 6,144 bits makes a handshake expensive for the proxy alone; with a smaller key,
the clients' core is overloaded too. Clients leave after 3 s. A bystander sends ten requests a second over a
connection that is already open.
"""

import asyncio
import contextlib
import os
import pathlib
import resource
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import nginx_config

FACTOR, SECONDS, PATIENCE = 2, 20, 3
# In a shorter time, one slow moment of a virtual machine can halve the measured capacity.
CAPACITY_SECONDS = 12
TLS = ssl._create_unverified_context()
NGINX = f"""{nginx_config.USER} daemon off; master_process off; pid %s.pid; error_log /dev/null;
events {{ worker_connections 8000; }}
http {{ {nginx_config.TEMPORARY_PATHS} access_log off; keepalive_requests 1000000; %s }}"""
NGINX_PROXY = """upstream target { server 127.0.0.1:9000; keepalive 64; }
server {
    listen 127.0.0.1:8443 ssl backlog=4096; ssl_protocols TLSv1.3; ssl_certificate site.pem; ssl_certificate_key site.pem;
    location / { proxy_http_version 1.1; proxy_set_header Connection ''; proxy_pass http://target; }
}"""
FILES = {
    "rules.yaml": '[{ id: site, data: { targets: ["http://127.0.0.1:9000"] } }]',
    "target.conf": NGINX % ("target", "server { listen 127.0.0.1:9000; return 200 ok; }"),
    "nginx.conf": NGINX % ("nginx", NGINX_PROXY),
    "haproxy.cfg": """global
  nbthread 1
  maxconn 8000
listen site
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s
  bind 127.0.0.1:8443 ssl crt site.pem
  server target 127.0.0.1:9000
""",
}
NODE = "node --id one --data data --rules rules.yaml --listen-tls 127.0.0.1:8443 --certificate site.pem --traffic-threads 1"
CERTIFICATE = "openssl req -x509 -newkey rsa:6144 -nodes -subj /CN=a.example -addext subjectAltName=DNS:a.example -keyout -"

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def connect() -> Connection:
    return await asyncio.open_connection("127.0.0.1", 8443, ssl=TLS, server_hostname="a.example")


async def ask(connection: Connection) -> bool:
    reader, writer = connection
    writer.write(b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n")
    head = await reader.readuntil(b"\r\n\r\n")
    return head.startswith(b"HTTP/1.1 200") and await reader.readexactly(2) == b"ok"


async def visit() -> bool:
    with contextlib.suppress(OSError, EOFError), contextlib.ExitStack() as stack:
        async with asyncio.timeout(PATIENCE):
            connection = await connect()
            stack.callback(connection[1].transport.abort)
            return await ask(connection)
    return False


async def seconds_until_served() -> float:
    begun = time.monotonic()
    while not await visit():
        await asyncio.sleep(0.1)
    return time.monotonic() - begun


async def visits_a_second(seconds: float) -> float:
    end, count = time.monotonic() + seconds, 0
    while time.monotonic() < end:
        count += await visit()
    return count / seconds


async def bystander(connection: Connection) -> list[float]:
    end, times = time.monotonic() + SECONDS, []
    while (begun := time.monotonic()) < end:
        assert await ask(connection)
        times.append(time.monotonic() - begun)
        await asyncio.sleep(0.1)
    return times


async def measure() -> str:
    await seconds_until_served()
    capacity = sum(await asyncio.gather(*(visits_a_second(CAPACITY_SECONDS) for _ in range(8))))
    times = asyncio.create_task(bystander(await connect()))
    rate, begun, visits = FACTOR * capacity, time.monotonic(), []
    for number in range(int(SECONDS * rate)):
        await asyncio.sleep(begun + number / rate - time.monotonic())
        visits.append(asyncio.create_task(visit()))
    if time.monotonic() - begun > SECONDS + 1:
        sys.exit(f"the clients cannot open {rate:.0f} connections a second; stop other programs, or use a larger key")

    recovery = await seconds_until_served()
    outcomes = await asyncio.gather(*visits)
    first, second = (FACTOR * statistics.mean(half) for half in (outcomes[: len(visits) // 2], outcomes[len(visits) // 2 :]))
    return (
        f"serves {second:.0%} ({first:.0%} in the first half) of its {capacity:.0f} connections a second, "
        f"the bystander waits {1000 * statistics.median(await times):.0f} ms, recovers after {recovery:.1f} s"
    )


@contextlib.contextmanager
def running(*command: str) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def main() -> None:
    proxies = {
        "tradewind": [os.path.abspath(sys.argv[1]), *NODE.split()],
        "nginx": ["nginx", "-p", ".", "-c", "nginx.conf"],
        "haproxy": ["haproxy", "-db", "-f", "haproxy.cfg"],
    }
    os.sched_setaffinity(0, {1})
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        site = subprocess.run(CERTIFICATE.split(), check=True, capture_output=True, text=True).stdout
        for name, text in {**FILES, "site.pem": site}.items():
            pathlib.Path(name).write_text(text)
        with running("nginx", "-p", ".", "-c", "target.conf"):
            for name, command in proxies.items():
                with running("taskset", "-c", "0", *command):
                    print(name, asyncio.run(asyncio.wait_for(measure(), 120)), flush=True)


if __name__ == "__main__":
    main()
