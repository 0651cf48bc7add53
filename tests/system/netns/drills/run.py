#!/usr/bin/env python3
"""Random drills of the way from a node to its targets.

    tests/system/netns/drills/run.py target/release/tradewind 1-30 77

Each seed stands for a rule and two drills. One has a fault and its repair. The other is harmless: it has an unusual healthy
workload or a passing pause, and is compared with HAProxy. A drill runs real nodes for one to three minutes, and checks
the invariants of docs/internals/guarantees.md. Drills mostly wait, and each has its own namespaces, so many run at once.
Two idle cores are enough for 15 drills of a release build, or for four of a debug build.

Needs root, ip, nft, openssl, HAProxy, Python 3.11 and grpcio.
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
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from harness.waiting import poll_async
from netns.drills import diagnosis, harmless, invariants
from netns.drills.clients import PROMPT_TIME, Clients
from netns.drills.haproxy import HaproxyWorld
from netns.drills.plan import SETTLE_TIME, HarmlessPlan, Plan
from netns.drills.world import World, world

PLANS = {plan.kind: plan for plan in (Plan, HarmlessPlan)}
WORLDS = {"tradewind": World, "haproxy": HaproxyWorld}
CLEAN_UP_TIMEOUT, DRILL_TIMEOUT = 15, 300
CHECK_INTERVAL = 2
MIN_NAMED_SHARE = 0.95
# If a thread waits for longer in all, late requests may be the fault of the machine.
MAX_PROCESSOR_WAIT = 10
# A drill needs the most processor time at its start.
START_INTERVAL = 1
STARTING = threading.Lock()
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
ENVIRONMENT = os.environ | {
    # The fork server of the replicas preloads this module, but does not inherit `sys.path`.
    "PYTHONPATH": str(Path(__file__).resolve().parents[2]),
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
    harm: dict = dataclasses.field(default_factory=dict)


async def exercise(plan, fleet):
    clients = Clients(plan)
    record = invariants.Record(plan, clients.requests, clients.tunnels)

    def is_clean():
        record.resources_after = fleet.resources()
        return not any(invariants.clean(record))

    async def watch():
        while not (clients.stopping.is_set() or plan.loses_orchestrator):
            await asyncio.sleep(CHECK_INTERVAL)
            record.problems += await asyncio.to_thread(fleet.problems)

    traffic = asyncio.create_task(clients.run())
    await clients.warm_up()
    record.resources_before = fleet.resources()
    tunnels = await clients.open_tunnels()

    await record.spend("before", plan.time_before)
    await asyncio.to_thread(fleet.inject)
    watching = asyncio.create_task(watch())
    await record.spend("during", plan.fault.seconds)
    await asyncio.to_thread(fleet.repair)
    await record.spend("after", SETTLE_TIME + plan.judged_time)

    clients.stopping.set()
    await asyncio.gather(traffic, watching)
    await asyncio.gather(*(asyncio.wait_for(it, PROMPT_TIME) for it in tunnels), return_exceptions=True)
    await poll_async(is_clean, CLEAN_UP_TIMEOUT)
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


async def exercise_harmless(plan, fleet):
    record = await harmless.exercise(plan, fleet)
    harm = harmless.harm(record)
    figures = ", ".join(f"{count} {what}" for what, count in harm.items() if count) or "no harm"
    violations = [("once", text) for text in invariants.no_post_twice(record)]
    return Result(violations, list(invariants.trace(record)), figures=figures, harm=harm)


def run_isolated(arguments, seed):
    plan = PLANS[arguments.kind](seed)
    with world(arguments.binary, plan, WORLDS[arguments.isolated]) as fleet:
        result = asyncio.run(exercise(plan, fleet) if plan.kind == "fault" else exercise_harmless(plan, fleet))
        if arguments.logs:
            fleet.save_logs(arguments.logs / f"{seed}-{plan.kind}")
    print("result:", json.dumps(dataclasses.asdict(result)))


def run(binary, plan, logs=None, proxy="tradewind"):
    with STARTING:
        time.sleep(START_INTERVAL)
    command = [*UNSHARE, sys.executable, __file__, binary, str(plan.seed), "--kind", plan.kind, "--isolated", proxy]
    if logs:
        command += ["--logs", logs]
    try:
        done = subprocess.run(command, env=ENVIRONMENT, text=True, capture_output=True, timeout=DRILL_TIMEOUT, check=False)
    except subprocess.TimeoutExpired:
        return Result([("error", f"the drill did not end within {DRILL_TIMEOUT} s")], [])
    if found := re.search(r"^result: (.*)", done.stdout, re.MULTILINE):
        return Result(**json.loads(found[1]))
    return Result([("error", "the drill ended early")], (done.stdout + done.stderr).splitlines())


def drill(arguments, plan):
    result = run(arguments.binary, plan, arguments.logs)
    # A drill that is no worse than a perfect one needs no comparison.
    if any(result.harm.values()):
        peer = run(arguments.binary, plan, proxy="haproxy")
        if peer.harm:
            result.violations += [("harmless", text) for text in harmless.violations(result.harm, peer.harm)]
            result.figures += f"; with HAProxy, {peer.figures}"
        else:
            result.violations.append(("error", "the drill did not run with HAProxy"))
            result.trace += peer.trace

    if arguments.beside and result.unserved and any(invariants.no_worse(result.unserved, 0)):
        other = run(arguments.beside, plan)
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
        for plan, result in zip(plans, pool.map(lambda it: drill(arguments, it), plans), strict=True):
            lines = [f"seed {plan.seed} {'FAILED' if result.violations else 'held'}: {plan}: {result.figures}"]
            named[result.is_named] += 1
            for invariant, text in result.violations:
                broken[invariant].add(plan)
                lines.append(f"  {invariant}: {text}")
            if result.violations or result.is_named is False or arguments.trace:
                lines += [f"    {line}" for line in result.trace]
                again = f"{sys.argv[0]} {arguments.binary} {plan.seed} --kind {plan.kind}"
                lines.append(f"    repeat it with: {again} --logs DIRECTORY")
            print("\n".join(lines), flush=True)
    failed = set().union(*broken.values())
    print(f"drills: {len(plans) - len(failed)} of {len(plans)} held")
    for invariant, affected in broken.items():
        print(f"drills: {invariant} failed with the seeds", *sorted(plan.seed for plan in affected))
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
    parser.add_argument("--kind", choices=PLANS, help="run only this drill of each seed")
    parser.add_argument("--beside", type=program, metavar="BINARY", help="compare with this released program")
    parser.add_argument("--jobs", type=int, default=15, metavar="N", help="run so many at once (default: 15)")
    parser.add_argument("--tolerate", type=int, default=0, metavar="N", help="so many may fail, but none with `once`")
    parser.add_argument("--only", default="", metavar="REGEX", help="skip the drills whose description does not match")
    parser.add_argument("--list", action="store_true", help="only describe the drills")
    parser.add_argument("--trace", action="store_true", help="print the trace also if a drill holds")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="keep the logs of the nodes there")
    parser.add_argument("--isolated", choices=WORLDS, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    seeds = list(itertools.chain(*arguments.seeds))
    if arguments.isolated:
        run_isolated(arguments, seeds[0])
        return

    kinds = [arguments.kind] if arguments.kind else PLANS
    plans = [PLANS[kind](seed) for seed in seeds for kind in kinds]
    plans = [plan for plan in plans if re.search(arguments.only, str(plan))]
    if not plans:
        parser.error("--only matches none of these drills; --list shows their descriptions")
    if arguments.list:
        print("\n".join(f"seed {plan.seed}: {plan}" for plan in plans))
    elif "harmless" in kinds and not shutil.which("haproxy"):
        parser.error("harmless drills need HAProxy; install it, or add --kind fault")
    elif not run_all(arguments, plans):
        sys.exit(1)


if __name__ == "__main__":
    main()
