"""Running a single program, such as a server or a client."""

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeAlias

from harness.checks import require
from harness.ports import is_listening
from harness.waiting import wait_until

Argument: TypeAlias = str | os.PathLike[str]
Process: TypeAlias = subprocess.Popen[Any]

TIMEOUT = 60
START_INTERVAL = 0.02
# Options for `subprocess` that discard a program's output.
QUIET: dict[str, Any] = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


def output(*command: Argument, given: str = "") -> str:
    """Returns a command's standard output and standard error, whatever its exit code."""
    result = subprocess.run(command, input=given, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    return result.stdout + result.stderr


def kill(process: Process) -> None:
    process.kill()
    process.wait()


def wait_until_started(process: Process, is_ready: Callable[[], object], timeout: float = TIMEOUT) -> None:
    """Fails without waiting for the timeout if the process exits before it is ready."""

    def has_started() -> bool:
        if is_ready():
            return True
        require(process.poll() is None, f"{process.args!r} exited with {process.returncode} before it was ready")
        return False

    wait_until(f"{process.args!r} is ready", has_started, timeout, START_INTERVAL)


@contextlib.contextmanager
def running(command: Sequence[Argument], address: str, timeout: float = TIMEOUT, **options: Any) -> Iterator[Process]:
    """Starts a server, waits until it listens at the address, and kills it at the end.

    The options go to `subprocess.Popen`. Without any, the server's output is discarded.
    """
    with subprocess.Popen(command, **(options or QUIET)) as process:
        try:
            wait_until_started(process, lambda: is_listening(address), timeout)
            yield process
        finally:
            process.kill()
