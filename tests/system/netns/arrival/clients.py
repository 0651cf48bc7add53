"""Steady requests for `arrival/run.py`. As a program, this file is one client in the client's namespace.

No client repeats a request. Each prints a line for every request: its time, the node's address, the number
of the connection, and "ok" or the error.
"""

import http.client
import itertools
import ssl
import subprocess
import sys
import time
from collections import namedtuple
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from harness.waiting import wait_until
from netns.arrival.world import NAME

INTERVAL = 0.2
Request = namedtuple("Request", "time node connection result")


class Load:
    """Runs `count` clients of a kind until `end`."""

    def __init__(self, world, kind, count=1):
        self.kind = kind
        for _ in range(count):
            world.client.starts(f"{sys.executable} {Path(__file__).resolve()} {kind} {world.certificate}")
        self.running = world.client.running[-count:]
        wait_until(f"requests of {kind}", lambda: all(Path(log).stat().st_size for _, log in self.running))

    def end(self):
        """Returns all requests in the order of time, and fails if one of them has failed."""
        requests = []
        for process, log in self.running:
            assert process.poll() is None, f"a client has ended: {Path(log).read_text()[-500:]}"
            process.terminate()
            process.wait()
            for line in Path(log).read_text().splitlines():
                at, node, connection, result = line.split(" ", 3)
                requests.append(Request(float(at), node, (log, connection), result))
        failed = [request for request in requests if request.result != "ok"]
        assert not failed, f"{self.kind}: {len(failed)} of {len(requests)} requests failed: {failed[:5]}"
        print(f"arrival: {self.kind}: none of {len(requests)} requests failed", flush=True)
        return sorted(requests)


def curl(certificate):
    """Resolves the name and connects for every request."""
    for number in itertools.count():
        command = ["curl", "-sSf", "-m", "10", "--cacert", certificate, "-o", "/dev/null", "-w", "%{remote_ip}"]
        done = subprocess.run([*command, f"https://{NAME}/"], capture_output=True, text=True, check=False)
        yield done.stdout or "-", number, repr(done.stderr) if done.returncode else "ok"


def keep_alive(certificate):
    """Keeps its connection, and resolves the name again only after the node has closed it."""
    connection = http.client.HTTPSConnection(NAME, timeout=10, context=ssl.create_default_context(cafile=certificate))
    node, number = "-", 0
    while True:
        try:
            if connection.sock is None:
                connection.connect()
                node, number = connection.sock.getpeername()[0], number + 1
            connection.request("GET", "/")
            response = connection.getresponse()
            response.read()
            result = "ok" if response.status == 200 else response.status
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            result = repr(error)
        yield node, number, result


if __name__ == "__main__":
    for outcome in {"curl": curl, "keep-alive": keep_alive}[sys.argv[1]](sys.argv[2]):
        sys.stdout.write(" ".join(map(str, [time.monotonic(), *outcome])) + "\n")
        sys.stdout.flush()
        time.sleep(INTERVAL)
