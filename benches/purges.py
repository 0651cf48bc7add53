#!/usr/bin/env python3
"""Resident memory and the ledger's revision under 100 purges a second.

    benches/purges.py target/dist/tradewind SECONDS

It starts an orchestrator and a node. Each purge names another URL of 12 KB, so the 16 MiB of retained
purges are full after 14 seconds, and the orchestrator rewrites its file every 14 seconds from the 28th on.
Memory should be constant from then on. A run fails if a purge is refused or the revision changes.
"""

import json
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1] / "tests/system"))

from harness.ports import free_ports, loopback
from harness.processes import wait_until_started

PURGES_PER_SECOND = 100
URL_BYTES = 12_000
ROWS = 12
# A request waits for its batch and the disk, so the rate needs many at once.
CLIENTS = 64
HOST = "shop.test"


def call(url: str, body: dict[str, Any] | None = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"content-type": "application/json"})
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(request, timeout=30) as response:
        return json.load(response)


@contextmanager
def running(command: list[str], status_url: str) -> Iterator[int]:
    """Runs a process, and yields its id once it answers at the URL."""

    def responds() -> bool:
        try:
            call(status_url)
        except OSError:
            return False
        return True

    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until_started(process, responds, timeout=30)
            yield process.pid
        finally:
            process.kill()


def resident_mib(pid: int) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS:")) / 1024


def measure(api: str, orchestrator: int, node: int, seconds: int) -> None:
    def purge(number: int, wait: bool = False) -> Any:
        url = f"http://{HOST}/{number}/".ljust(URL_BYTES, "x")
        return call(f"{api}/v1/purge", {"urls": [url], "wait": wait})

    revisions = set()

    def report(elapsed: float, answered: int) -> None:
        revision = call(f"{api}/v1/nodes")["revision"]
        revisions.add(revision)
        print(f"| {elapsed:.0f} | {answered} | {revision} | {resident_mib(orchestrator):.1f} "
              f"| {resident_mib(node):.1f} |", flush=True)

    print("| seconds | purges | revision | orchestrator, MiB | node, MiB |\n|---|---|---|---|---|")
    report(0, 0)
    total = seconds * PURGES_PER_SECOND
    per_row = max(1, seconds // ROWS) * PURGES_PER_SECOND
    began = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as clients:
        for first in range(0, total, per_row):
            requests = []
            for number in range(first, min(first + per_row, total)):
                time.sleep(max(0, began + number / PURGES_PER_SECOND - time.monotonic()))
                requests.append(clients.submit(purge, number))
            for request in requests:
                request.result()
            report(time.monotonic() - began, first + len(requests))
    if purge(total, wait=True)["progress"]["applied"] != 1:
        sys.exit("the node has not applied the purges")
    if len(revisions) != 1:
        sys.exit("the revision has changed")


def main(binary: str, seconds: int) -> None:
    grpc, http, traffic, peer, target = map(loopback, free_ports(5))
    api, follow = f"http://{http}", ["--orchestrator", f"http://{grpc}"]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        orchestrator = stack.enter_context(running(
            [binary, "orchestrator", "--data", f"{folder}/orchestrator",
             "--grpc-listen", grpc, "--http-listen", http], f"{api}/v1/nodes"))
        node = stack.enter_context(running(
            [binary, "node", "--id", "a", "--data", f"{folder}/node", "--listen", traffic,
             "--peer-listen", peer, "--traffic-threads", "1", *follow], f"http://{peer}/v1/status"))
        rules = folder / "rules.json"
        rules.write_text(json.dumps({"id": "shop", "data": {
            "match": {"hosts": [HOST]},
            "filters": [{"cache": {}}],
            "targets": [{"url": f"http://{target}"}],
        }}))
        subprocess.run([binary, "apply", "-f", str(rules), "--wait", *follow],
                       stdout=subprocess.DEVNULL, check=True)
        measure(api, orchestrator, node, seconds)


if __name__ == "__main__":
    if len(sys.argv) != 3 or not sys.argv[2].isdigit():
        sys.exit(__doc__)
    main(sys.argv[1], int(sys.argv[2]))
