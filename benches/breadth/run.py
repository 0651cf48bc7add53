#!/usr/bin/env python3
"""CPU time per request for many features, beside the peers that have them, and between builds.

    cargo build --release --bin tradewind --examples
    benches/breadth/run.py --node new=target/release/tradewind
    benches/breadth/run.py --node old=OLD --node new=NEW --peers '' --only '^jwt'

Needs two idle cores, nginx, wrk, h2load, nghttpd and openssl. HAProxy and Envoy take part if they are installed.
The proxies take short turns on core 0, while clients and targets use core 1. Each line has the median of the rounds,
the ratio to the best peer, and the ratio to the first node, with quartiles. Exits with 1 if a workload has failed.
"""

import argparse
import contextlib
import os
import re
import resource
import shutil
import subprocess
import sys
import tempfile
import textwrap
from pathlib import Path

sys.path[0] = str(Path(__file__).resolve().parents[1])
sys.path.insert(1, str(Path(__file__).resolve().parents[2] / "tests/system"))

from breadth import nodes, peers, targets, turns
from breadth.load import Load
from breadth.setting import LOAD_CORE, Build, Options, Proxy, Setting, environment
from breadth.workloads import PEERS, WORKLOADS, Client, Workload
from harness.checks import Failure
from harness.fleet import Fleet

EXAMPLES = Path(__file__).resolve().parents[2] / "target/release/examples"
# With --alone, these workloads also show the latency without any proxy, under the name DIRECT.
DIRECT_WORKLOADS = ("plain", "tcp")
DIRECT = "direct"
# wrk stops only at multiples of this.
MIN_TURN_SECONDS = 0.1


def main() -> None:
    os.environ["PATH"] += ":/usr/sbin"
    options = parse_options()
    workloads = selected_workloads(options)
    if not workloads:
        sys.exit(f"no workload matches {options.only!r}")

    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    os.sched_setaffinity(0, {LOAD_CORE})

    failed = []
    with tempfile.TemporaryDirectory() as folder:
        setting = Setting(options, Path(folder))
        os.environ["OPENSSL_CONF"] = str(setting.openssl_settings)
        for name, workload in workloads.items():
            try:
                compare(setting, name, workload)
            except (Failure, OSError, subprocess.SubprocessError) as error:
                print(f"{name}: {error}", file=sys.stderr, flush=True)
                failed.append(name)
    if failed:
        sys.exit(f"failed workloads: {', '.join(failed)}")


def selected_workloads(options: Options) -> dict[str, Workload]:
    selected = {name: workload for name, workload in WORKLOADS.items() if re.search(options.only, name)}
    if options.alone:
        # Events have no latency, and random requests need several connections.
        return {name: it for name, it in selected.items() if it.client not in (Client.EVENTS, Client.RANDOM)}
    return selected


def compare(setting: Setting, name: str, workload: Workload) -> None:
    """Starts the workload's targets and proxies, measures them, and stops them."""
    options = setting.options
    with contextlib.ExitStack() as stack:
        # This fleet has no nodes. It owns the targets and peers, and hands out all ports.
        shared = stack.enter_context(Fleet(options.builds[0].binary, "breadth"))
        servers = targets.start(setting, shared, workload)

        proxies = {}
        if options.alone and name in DIRECT_WORKLOADS:
            proxies[DIRECT] = Proxy(servers.ports[0], [])
        for peer in options.peers:
            if peer in workload.peers:
                proxies[peer] = peers.start(peer, setting, shared, workload, servers)
        for build in options.builds:
            fleet = stack.enter_context(Fleet(build.binary, "breadth-node"))
            fleet.ports = shared.ports
            with environment(build.environment):
                proxies[build.name] = nodes.start(setting, fleet, workload, servers)

        results = turns.measure(name, options, Load(setting, workload, shared.home), proxies)
    turns.report(name, options, results)


def parse_options() -> Options:
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=textwrap.fill(f"workloads: {', '.join(WORKLOADS)}", 100, break_on_hyphens=False),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--node", dest="builds", type=parse_build, action="append", required=True, metavar="NAME=BINARY[,KEY=VALUE…]",
        help="a build to measure, and its environment variables; can be repeated")  # fmt: skip
    add("--peers", type=parse_peers, metavar="LIST", help=f"default: the installed ones of {','.join(PEERS)}")
    add("--only", default="", metavar="REGEX", help="selects workloads by name")
    add("--alone", action="store_true", help="sends one request at a time, and reports latency instead of CPU time")
    add("--rounds", type=int, default=20, help="default: %(default)s")
    add("--warm-up", type=int, default=2, metavar="ROUNDS", help="default: %(default)s")
    add("--seconds", type=float, default=0.2, help="of a turn, and five times that for 10 MB; default: %(default)s")
    add("--threads", type=int, default=1, help="the traffic threads of a node; default: %(default)s")
    add("--cores", type=parse_cores, default="0", metavar="LIST", help="of the proxies; default: %(default)s")
    add("--log", default="off", help="the --access-log of a node; default: %(default)s")
    add("--clients", type=Path, default=EXAMPLES, metavar="DIR",
        help="has streams and http3_load; default: target/release/examples, then PATH")  # fmt: skip
    add("--out", type=Path, metavar="FILE", help="appends a line of JSON for each turn")
    arguments = parser.parse_args()

    if arguments.peers is None:
        arguments.peers = [peer for peer in PEERS if shutil.which(peer)]
    options = Options(**vars(arguments))

    names = [DIRECT, *PEERS, *(build.name for build in options.builds)]
    if len(set(names)) < len(names):
        parser.error("each --node needs a name of its own, which must not be that of a peer")
    if options.rounds < 1 or options.warm_up < 0 or options.seconds < MIN_TURN_SECONDS:
        parser.error(f"--rounds must be at least 1, --warm-up at least 0, and --seconds at least {MIN_TURN_SECONDS}")
    return options


def parse_build(text: str) -> Build:
    pairs = [part.split("=", 1) for part in text.split(",")]
    if any(len(pair) != 2 for pair in pairs):
        raise argparse.ArgumentTypeError(f"{text!r} must have the form NAME=BINARY[,KEY=VALUE…]")

    (name, binary), *variables = pairs
    if not Path(binary).is_file():
        raise argparse.ArgumentTypeError(f"binary not found at {binary!r}")
    return Build(name, Path(binary), {key: value for key, value in variables})


def parse_peers(text: str) -> list[str]:
    names = [name for name in text.split(",") if name]
    for name in names:
        if name not in PEERS or not shutil.which(name):
            raise argparse.ArgumentTypeError(f"{name!r} must be installed, and one of {', '.join(PEERS)}")
    return names


def parse_cores(text: str) -> set[int]:
    return {int(core) for core in text.split(",")}


if __name__ == "__main__":
    main()
