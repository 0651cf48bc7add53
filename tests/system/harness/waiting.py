"""Waiting for a condition. Timeouts and polling intervals are in seconds."""

import asyncio
import time
from collections.abc import Callable
from typing import TypeVar

from harness.checks import Failure, expect

T = TypeVar("T")

TIMEOUT = 30
INTERVAL = 0.2


def poll(condition: Callable[[], T], timeout: float, interval: float = INTERVAL) -> T:
    """Returns the first true result of the condition, or its last result after the timeout."""
    deadline = time.monotonic() + timeout
    while not (result := condition()) and time.monotonic() < deadline:
        time.sleep(interval)
    return result


async def poll_async(condition: Callable[[], T], timeout: float, interval: float = 0.25) -> T:
    """Like `poll`, but other tasks run in the meantime."""
    deadline = time.monotonic() + timeout
    while not (result := condition()) and time.monotonic() < deadline:
        await asyncio.sleep(interval)
    return result


def wait_until(what: str, condition: Callable[[], T | None], timeout: float = TIMEOUT, interval: float = INTERVAL) -> T:
    """Returns the first true result of the condition, and fails the test after the timeout."""
    if result := poll(condition, timeout, interval):
        return result
    raise Failure(f"timed out after {timeout} s: {what}")


def timed_wait(what: str, condition: Callable[[], object], timeout: float = 60, interval: float = INTERVAL) -> float:
    """Like `wait_until`, but prints and returns how long the wait took."""
    start = time.monotonic()
    wait_until(what, condition, timeout, interval)
    elapsed = time.monotonic() - start
    print(f"ok: {what} ({elapsed:.2f} s)", flush=True)
    return elapsed


def expect_eventually(what: str, read: Callable[[], object], expected: object, timeout: float = 60) -> None:
    """Like `expect`, but reads the value again until it matches or the timeout expires."""
    found: object = None

    def matches() -> bool:
        nonlocal found
        found = read()
        return found == expected

    poll(matches, timeout)
    expect(what, found, expected)
