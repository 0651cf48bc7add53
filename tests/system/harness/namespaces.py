"""Orchestrators and nodes on machines that are network namespaces. These run shell commands from the manual."""

import json
from collections.abc import Iterable
from typing import Any, Protocol

from harness.processes import Process, kill
from harness.waiting import TIMEOUT, wait_until


class Machine(Protocol):
    """The parts of `netns.network.Machine` that fleets use."""

    name: str
    address: str
    home: str
    # The output of the last command.
    said: str
    # Each process that the machine has started, with the path of its log.
    running: list[tuple[Process, str]]

    def tries(self, script: str) -> str | None: ...

    def does(self, script: str) -> str: ...

    def starts(self, command: str) -> Process: ...


class NamespaceFleet:
    """`operator` is the machine that runs the first orchestrator and the operator's commands."""

    def __init__(self, operator: Machine, machines: Iterable[Machine]) -> None:
        self.operator = operator
        self.at = {machine.address: machine for machine in machines}

    def start_orchestrator_on(self, machine: Machine, flags: str, timeout: float = TIMEOUT) -> Process:
        process = machine.starts(f"tradewind orchestrator --data ./orchestrator {flags}")
        wait_until(f"the orchestrator at {machine.address}", lambda: machine.tries("tradewind status"), timeout)
        return process

    def join_token(self, name: str, region: str) -> str:
        return self.operator.does(f"tradewind join-token --id {name} --region {region}").strip()

    def report(self, command: str, machine: Machine | None = None) -> Any:
        """Returns the JSON that a command prints, whatever its exit code, or an empty mapping if it prints nothing."""
        return json.loads((machine or self.operator).tries(f"tradewind {command} -o json || true") or "{}")

    def kill_all(self) -> None:
        """Kills every process, so that no node waits for its drain delay."""
        for machine in self.at.values():
            for process, _ in machine.running:
                kill(process)
