"""Lets the proxies of a workload take turns, and reports their ratios.

The speed of a virtual machine changes within seconds. Turns are therefore short, and every ratio compares two turns
of the same round.
"""

import json
import os
import statistics
from pathlib import Path

from breadth.load import Load, Turn
from breadth.setting import Options, Proxy
from harness.checks import Failure, require

# For each proxy, the microseconds of CPU time or latency in each round.
Results = dict[str, list[float]]


def measure(name: str, options: Options, load: Load, proxies: dict[str, Proxy]) -> Results:
    results: Results = {proxy: [] for proxy in proxies}
    order = list(proxies)

    for number in range(options.warm_up + options.rounds):
        load.prepare_round(number)
        for proxy in order:
            busy_before = machine_busy_seconds()
            turn = take_turn(load, proxy, proxies[proxy])
            busy_seconds = machine_busy_seconds() - busy_before
            if number < options.warm_up:
                continue

            require(turn.count > 0, f"{proxy} completed no request in its turn; raise --seconds")
            cpu_us = 1e6 * turn.cpu_seconds / turn.count
            results[proxy].append(turn.latency_us if options.alone else cpu_us)

            if options.out:
                record = {
                    "work": name,
                    "proxy": proxy,
                    "round": number - options.warm_up,
                    "alone": options.alone,
                    "threads": options.threads,
                    "count": turn.count,
                    "cpuUs": cpu_us,
                    "latencyUs": turn.latency_us,
                    "machineCpuUs": 1e6 * busy_seconds / turn.count,
                }
                with options.out.open("a") as file:
                    print(json.dumps(record), file=file)

        # Each proxy gets every position in the round equally often.
        order.append(order.pop(0))
    return results


def take_turn(load: Load, name: str, proxy: Proxy) -> Turn:
    try:
        return load.take_turn(proxy)
    except Failure as failure:
        raise Failure(f"{name}: {str(failure).removeprefix('FAILED: ')}") from failure


def machine_busy_seconds() -> float:
    """The CPU time of all cores, which shows whether a proxy has only moved work to its clients and targets."""
    user, nice, system, _idle, _iowait, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def report(name: str, options: Options, results: Results) -> None:
    """Prints each proxy's median, its ratio to the best peer, and each further node's ratio to the first."""
    medians = {proxy: statistics.median(values) for proxy, values in results.items()}
    best_peer = min((peer for peer in options.peers if peer in results), key=medians.__getitem__, default=None)
    first_node, *other_nodes = (build.name for build in options.builds)

    for proxy in results:
        columns = [f"{name:18} {proxy:12} {medians[proxy]:9.1f} µs"]
        if best_peer:
            columns.append(f"{ratio(results, proxy, best_peer):32}")
        if proxy in other_nodes:
            columns.append(ratio(results, proxy, first_node))
        print("   ".join(columns).rstrip(), flush=True)


def ratio(results: Results, proxy: str, baseline: str) -> str:
    """The median and the quartiles of the rounds' ratios."""
    require(min(results[baseline]) != 0, f"{baseline} has a turn without a measurement; raise --seconds")
    ratios = [own / base for own, base in zip(results[proxy], results[baseline], strict=True)]
    if len(ratios) == 1:
        return f"{ratios[0]:.2f} of {baseline}"

    low, median, high = statistics.quantiles(ratios, method="inclusive")
    return f"{median:.2f} of {baseline} ({low:.2f} to {high:.2f})"
