#!/usr/bin/env python3
"""Random drills of the way from a node to its targets.

    tests/system/netns/drills.py target/release/tradewind 1-30 77

Each seed stands for a rule, one fault and its repair. A drill runs them with real nodes for about a minute, and checks
the invariants of docs/internals/guarantees.md. Drills mostly wait, and each has its own namespaces, so many run at once.
Two idle cores are enough for 15 drills of a release build, or for four of a debug build.

Needs root, ip, nft, openssl, Python 3.11 and grpcio.
"""

import argparse
import asyncio
import collections
import concurrent.futures
import dataclasses
import itertools
import json
import os
import re
import subprocess
import sys
import threading
import time
from pathlib import Path

import drills_diagnosis as diagnosis
import drills_invariants as invariants
from drills_clients import PROMPT_TIME, RATE, Clients
from drills_plan import ENTRIES, JUDGED_TIME, SETTLE_TIME, USERS, Plan
from drills_world import world

WARM_UP_TIMEOUT, CLEAN_UP_TIMEOUT, DRILL_TIMEOUT = 30, 15, 300
TIME_BEFORE_FAULT = 4
CHECK_INTERVAL = 2
MIN_NAMED_SHARE = 0.95
# If a thread waits for longer in all, late requests may be the fault of the machine.
MAX_PROCESSOR_WAIT = 10
# A drill needs the most processor time at its start.
START_INTERVAL = 1
STARTING = threading.Lock()
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
ENVIRONMENT = os.environ | {
    # The fork server of the replicas does not search the directory of this script by itself.
    "PYTHONPATH": os.path.dirname(__file__),
    # asyncio allocates 256 KiB for each read, which would otherwise take three system calls.
    "MALLOC_MMAP_THRESHOLD_": "1000000",
    "MALLOC_TRIM_THRESHOLD_": "4000000",
}


@dataclasses.dataclass
class Result:
    # Pairs of an invariant and a sentence.
    violations: list
    trace: list
    unserved: int | None = None
    figures: str = ""
    is_named: bool | None = None


async def eventually(claim, seconds):
    end = time.monotonic() + seconds
    while not (holds := claim()) and time.monotonic() < end:
        await asyncio.sleep(0.25)
    return holds


async def exercise(plan, fleet):
    clients = Clients(plan)
    record = invariants.Record(plan, clients.requests, clients.tunnels)

    def is_warm():
        recent = [it for it in clients.requests if it.ended][-2 * RATE :]
        return sum(it.is_served and not plan.target_of(it.replica).is_standby for it in recent) == 2 * RATE

    def is_clean():
        record.resources_after = fleet.resources()
        return not any(invariants.clean(record))

    async def spend(phase, seconds):
        start = time.monotonic()
        await asyncio.sleep(seconds)
        record.spans[phase] = (start, time.monotonic())

    async def watch():
        while not (clients.stopping.is_set() or plan.loses_orchestrator):
            await asyncio.sleep(CHECK_INTERVAL)
            record.problems += await asyncio.to_thread(fleet.problems)

    traffic = asyncio.create_task(clients.run())
    if not await eventually(is_warm, WARM_UP_TIMEOUT):
        raise SystemExit(f"drills: the primaries do not serve even before the fault: {clients.requests[-RATE:]}")
    record.resources_before = fleet.resources()
    # A hash gives way to load from eight open requests on, and each tunnel counts as one.
    pauses = [1, 1, None] if plan.policy == "hash" else [1, 1, 1, 1, None, None]
    kinds = itertools.product(ENTRIES, pauses) if plan.has_tunnels else []
    tunnels = [
        asyncio.create_task(clients.hold_tunnel(entry, user, pause))
        for (entry, pause), user in zip(kinds, USERS, strict=False)
    ]
    if not await eventually(lambda: len(clients.tunnels) == len(tunnels), WARM_UP_TIMEOUT):
        raise SystemExit(f"drills: the tunnels do not open even before the fault: {tunnels}")

    await spend("before", TIME_BEFORE_FAULT)
    await asyncio.to_thread(fleet.inject)
    watching = asyncio.create_task(watch())
    await spend("during", plan.fault.seconds)
    await asyncio.to_thread(fleet.repair)
    await spend("after", SETTLE_TIME + JUDGED_TIME)

    clients.stopping.set()
    await asyncio.gather(traffic, watching)
    await asyncio.gather(*(asyncio.wait_for(it, PROMPT_TIME) for it in tunnels), return_exceptions=True)
    await eventually(is_clean, CLEAN_UP_TIMEOUT)
    record.arrivals = fleet.arrivals()
    unserved = len(record.unserved())
    figures = f"{unserved} of {len(record.requests)} requests failed or were late"
    if plan.fault.links:
        figures += f", {fleet.dropped_packets} packets dropped"
    if (waited := fleet.processor_wait()) > MAX_PROCESSOR_WAIT:
        figures += f", OVERLOADED: a node waited {waited:.0f} s for a processor, so use fewer --jobs"
    if (is_named := diagnosis.is_named(record)) is False:
        figures += ", and check did not name the fault"
    violations = invariants.violations(record) + [("blame", text) for text in diagnosis.blame(record)]
    said = dict.fromkeys(f"{it['severity']}: {it['text']}" for it in record.problems)
    return Result(violations, [*invariants.trace(record), *said], unserved, figures, is_named)


def run_isolated(binary, seed, logs):
    plan = Plan(seed, has_fallback(binary))
    with world(binary, plan) as fleet:
        result = asyncio.run(exercise(plan, fleet))
        if logs:
            fleet.save_logs(logs / str(seed))
    print("result:", json.dumps(dataclasses.asdict(result)))


def has_fallback(binary):
    """Whether the program knows `via: fallback`. If not, its drills reach those targets directly."""
    rule = {"id": "shop", "data": {"targets": [{"url": "http://10.202.0.100", "region": "sin", "via": "fallback"}]}}
    command = [binary, "validate", "-f", "-"]
    return subprocess.run(command, input=json.dumps(rule), text=True, capture_output=True, check=False).returncode == 0


def run(binary, seed, logs=None):
    with STARTING:
        time.sleep(START_INTERVAL)
    command = [*UNSHARE, sys.executable, __file__, binary, str(seed), "--isolated", *(["--logs", logs] if logs else [])]
    try:
        done = subprocess.run(command, env=ENVIRONMENT, text=True, capture_output=True, timeout=DRILL_TIMEOUT, check=False)
    except subprocess.TimeoutExpired:
        return Result([("error", f"the drill did not end within {DRILL_TIMEOUT} s")], [])
    if found := re.search(r"^result: (.*)", done.stdout, re.MULTILINE):
        return Result(**json.loads(found[1]))
    return Result([("error", "the drill ended early")], (done.stdout + done.stderr).splitlines())


def drill(arguments, seed):
    result = run(arguments.binary, seed, arguments.logs)
    # A drill that is no worse than a perfect one needs no comparison.
    if arguments.beside and result.unserved and any(invariants.no_worse(result.unserved, 0)):
        other = run(arguments.beside, seed)
        if other.unserved is None:
            result.violations.append(("error", f"the drill did not run with {arguments.beside}"))
            result.trace += other.trace
        else:
            result.violations += [("no worse", text) for text in invariants.no_worse(result.unserved, other.unserved)]
    return result


def run_all(arguments, plans):
    """Prints each result, and returns whether enough drills have held."""
    broken = collections.defaultdict(set)
    named = collections.Counter()
    with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
        for plan, result in zip(plans, pool.map(lambda it: drill(arguments, it.seed), plans), strict=True):
            lines = [f"seed {plan.seed} {'FAILED' if result.violations else 'held'}: {plan}: {result.figures}"]
            named[result.is_named] += 1
            for invariant, text in result.violations:
                broken[invariant].add(plan.seed)
                lines.append(f"  {invariant}: {text}")
            if result.violations or result.is_named is False or arguments.trace:
                lines += [f"    {line}" for line in result.trace]
                lines.append(f"    repeat it with: {sys.argv[0]} {arguments.binary} {plan.seed} --logs DIRECTORY")
            print("\n".join(lines), flush=True)
    failed = set().union(*broken.values())
    print(f"drills: {len(plans) - len(failed)} of {len(plans)} held")
    for invariant, seeds in broken.items():
        print(f"drills: {invariant} failed with the seeds", *sorted(seeds))
    costly = named[True] + named[False]
    print(f"drills: check named {named[True]} of the {costly} faults that cost requests")
    are_named = named[True] + arguments.tolerate >= int(MIN_NAMED_SHARE * costly)
    return are_named and len(failed) <= arguments.tolerate and not broken.keys() & {"once", "error"}


def seed_range(text):
    found = re.fullmatch(r"(\d+)(?:-(\d+))?", text)
    if not found or not (seeds := range(int(found[1]), int(found[2] or found[1]) + 1)):
        raise argparse.ArgumentTypeError(f"{text!r} names no seed; write a number, or a range such as 1-30")
    return seeds


def program(text):
    if not (os.path.isfile(text) and os.access(text, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is no program; build one with `cargo build`")
    return os.path.abspath(text)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=program)
    parser.add_argument("seeds", type=seed_range, nargs="+", help="numbers, or ranges such as 1-30")
    parser.add_argument("--beside", type=program, metavar="BINARY", help="compare with this released program")
    parser.add_argument("--jobs", type=int, default=15, metavar="N", help="run so many at once (default: 15)")
    parser.add_argument("--tolerate", type=int, default=0, metavar="N", help="so many may fail, but none with `once`")
    parser.add_argument("--only", default="", metavar="REGEX", help="skip the drills whose description does not match")
    parser.add_argument("--list", action="store_true", help="only describe the drills")
    parser.add_argument("--trace", action="store_true", help="print the trace also if a drill holds")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="keep the logs of the nodes there")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    seeds = list(itertools.chain(*arguments.seeds))
    if arguments.isolated:
        run_isolated(arguments.binary, seeds[0], arguments.logs)
        return
    knows_fallback = has_fallback(arguments.binary)
    plans = [plan for seed in seeds if re.search(arguments.only, str(plan := Plan(seed, knows_fallback)))]
    if not plans:
        parser.error("--only matches none of these drills; --list shows their descriptions")
    if arguments.list:
        print("\n".join(f"seed {plan.seed}: {plan}" for plan in plans))
    elif not run_all(arguments, plans):
        sys.exit(1)


if __name__ == "__main__":
    main()
