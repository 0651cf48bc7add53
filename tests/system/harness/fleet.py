"""Orchestrators and nodes on loopback, with their data and logs in one temporary directory."""

import dataclasses
import functools
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

from harness.checks import require
from harness.ports import free_ports_from, loopback
from harness.processes import Argument, Process
from harness.waiting import wait_until

TIMEOUT = 120
INTERVAL = 0.05
# An HTTP client that ignores the proxy variables of the environment.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclasses.dataclass
class Server:
    name: str
    command: list[Argument]
    process: Process
    # The port that serves /readyz: the HTTP port of an orchestrator, or the peer port of a node.
    status_port: int

    def is_ready(self) -> bool:
        try:
            with HTTP.open(f"http://{loopback(self.status_port)}/readyz", timeout=2):
                return True
        except OSError:
            return False

    def wait_until_ready(self) -> None:
        wait_until(f"{self.name} is ready", self.is_ready, TIMEOUT, INTERVAL)


@dataclasses.dataclass
class Orchestrator(Server):
    # The flags with which a command reaches this orchestrator.
    access: list[Argument]


@dataclasses.dataclass
class Node(Server):
    http_port: int
    # Only set for a node that was started with `tls=True`.
    tls_port: int | None


class Fleet:
    """Use it in a `with` block, whose end kills all processes. The logs are kept if the test has failed."""

    def __init__(self, binary: Argument, name: str, first_port: int | None = None) -> None:
        self.binary = os.path.abspath(binary)
        self.home = Path(tempfile.mkdtemp(prefix=f"tradewind-{name}-"))
        self.ports = free_ports_from(first_port or random.randrange(10_000, 23_000))
        self.processes: set[Process] = set()
        self.orchestrators: dict[str, Orchestrator] = {}
        self.nodes: dict[str, Node] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        for process in list(self.processes):
            self.stop(process, kill=True)
        if failure:
            print(f"the logs are in {self.home}", file=sys.stderr)
        else:
            shutil.rmtree(self.home, ignore_errors=True)

    def spawn(self, log: str, command: Sequence[Argument]) -> Process:
        """Starts any program, and appends its output to LOG.log."""
        with open(self.home / f"{log}.log", "ab") as output:
            process = subprocess.Popen(command, stdout=output, stderr=output, stdin=subprocess.DEVNULL)
        self.processes.add(process)
        return process

    def stop(self, process: Process, kill: bool = False) -> None:
        if kill:
            process.kill()
        else:
            process.terminate()
        process.wait(TIMEOUT)
        self.processes.remove(process)

    def respawn(self, server: Server) -> None:
        """Starts a new process with the same command, without stopping the previous one."""
        server.process = self.spawn(server.name, server.command)

    def restart(self, server: Server) -> None:
        self.stop(server.process)
        self.respawn(server)
        server.wait_until_ready()

    def start_orchestrator(self, *flags: Argument, name: str = "orchestrator", secure: bool = True) -> Orchestrator:
        """Waits until it is ready. With `secure=False`, it requires neither certificates nor tokens."""
        grpc = loopback(next(self.ports))
        http_port = next(self.ports)
        command: list[Argument] = [
            self.binary, "orchestrator", "--data", self.home / name,
            "--grpc-listen", grpc, "--http-listen", loopback(http_port), *flags,
        ]  # fmt: skip
        access: list[Argument] = ["--orchestrator", f"http://{grpc}"]
        if secure:
            command += ["--advertise", grpc]
            access += ["--token-file", self.home / name / "operator.token"]

        orchestrator = Orchestrator(name, command, self.spawn(name, command), http_port, access)
        self.orchestrators[name] = orchestrator
        orchestrator.wait_until_ready()
        return orchestrator

    def start_node(
        self,
        name: str,
        *flags: Argument,
        tls: bool = False,
        relay: bool = False,
        ports: tuple[int, int] | None = None,
        log: str | None = None,
    ) -> Node:
        """Does not wait for the node. `ports` are its HTTP port and its peer port."""
        http_port, peer_port = ports or (next(self.ports), next(self.ports))
        tls_port = next(self.ports) if tls else None
        command: list[Argument] = [
            self.binary, "node", "--data", self.home / name,
            "--listen", loopback(http_port), "--peer-listen", loopback(peer_port), *flags,
        ]  # fmt: skip
        if tls_port:
            command += ["--listen-tls", loopback(tls_port)]
        if relay:
            command += ["--relay-listen", loopback(next(self.ports))]

        self.nodes[name] = Node(name, command, self.spawn(log or name, command), peer_port, http_port, tls_port)
        return self.nodes[name]

    def wait_for_nodes(self, what: str, condition: Callable[[Node], object]) -> None:
        for node in self.nodes.values():
            wait_until(f"{node.name} {what}", functools.partial(condition, node), TIMEOUT, INTERVAL)

    def attempt(self, *arguments: Argument, at: str | None = None, given: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a `tradewind` command against the orchestrator `at`, by default the first one."""
        orchestrator = self.orchestrators[at or next(iter(self.orchestrators))]
        command = [self.binary, *arguments, *orchestrator.access]
        environment = {**os.environ, "HOME": str(self.home)}
        return subprocess.run(command, input=given, capture_output=True, text=True, env=environment, check=False)

    def run(self, *arguments: Argument, at: str | None = None, given: str = "") -> str:
        """Like `attempt`, but the command must succeed. Returns its output."""
        result = self.attempt(*arguments, at=at, given=given)
        require(result.returncode == 0, f"{arguments}: {result.stderr}")
        return result.stdout.strip()

    def join_token(self, name: str, region: str, *flags: str) -> str:
        return self.run("join-token", "--id", name, "--region", region, *flags)

    def connected_nodes(self) -> int:
        status = json.loads(self.attempt("status", "-o", "json").stdout or "{}")
        return sum(node["connected"] for node in status.get("nodes", []))

    def known_parents(self, node: Node) -> Any:
        """Returns the cache parents, which are also the relays, that a node knows."""
        token = (self.home / next(iter(self.orchestrators)) / "operator.token").read_text().strip()
        url = f"http://{loopback(node.status_port)}/v1/parents"
        request = urllib.request.Request(url, headers={"authorization": f"Bearer {token}"})
        with HTTP.open(request, timeout=10) as response:
            return json.load(response)
