"""Measures the CPU time of proxies in turns, with results like those of `tradewind bench proxy --json`."""

import statistics
from collections.abc import Callable
from pathlib import Path


def cpu_seconds(pid: int) -> float:
    """What the scheduler has accounted to the threads of a process and of its children."""
    seconds = 0.0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        seconds += int((thread / "schedstat").read_text().split()[0]) / 1e9
        seconds += sum(cpu_seconds(int(child)) for child in (thread / "children").read_text().split())
    return seconds


def compare(
    work: str, size: int, pids: dict[str, int], load: Callable[[str], None], requests: int, rounds: int
) -> dict[str, object]:
    """Prints and returns the time per request. `load` sends one round to the proxy of that name.

    The printed ratios refer to the second proxy.
    """
    names = list(pids)
    used: dict[str, list[float]] = {name: [] for name in names}
    for number in range(rounds + 1):
        for name in reversed(names) if number % 2 else names:
            before = cpu_seconds(pids[name])
            load(name)
            if number > 0:  # The first round fills caches.
                used[name].append(1e6 * (cpu_seconds(pids[name]) - before) / requests)
    print(f"{work}, {size} bytes: median of {rounds} rounds, and ratio to {names[1]}")
    for name, times in used.items():
        ratios = [own / base for own, base in zip(times, used[names[1]], strict=True)]
        spread = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"  {name:22} {statistics.median(times):7.1f} µs  {spread}", flush=True)
    proxies = [{"name": name, "cpuUs": times, "errors": 0} for name, times in used.items()]
    return {"work": work, "bytes": size, "proxies": proxies}
