#!/usr/bin/env python3
"""Runs the benchmarks of docs/reference/benchmarks.md, and writes that page's tables and charts.

    cargo build --release --example http3_load
    cargo build --profile dist
    cargo install --path benches/peers/pingora
    micromamba create --prefix target/peers --channel conda-forge nginx caddy
    sudo env PATH="$PWD/target/peers/sbin:$PATH:$PWD/target/peers/bin" benches/page.py "$(packaging/pgo.sh)"

Both builds must come from the checked-out commit, without changes, so that anyone can repeat the run. It takes
about 80 minutes on an otherwise idle machine. Each step has its own network namespace, because even an empty packet
filter costs time. The results of each step are kept for this binary and machine, so the same command resumes an
interrupted run. The page is only written when all steps have a result.

Afterwards, check that its sentences and those of the README still agree with the figures.
"""

import argparse
import hashlib
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import time
import tomllib
from dataclasses import asdict, dataclass
from pathlib import Path

import charts
import tables
from passthrough import NGINX_STREAM_MODULE

REPOSITORY = Path(__file__).resolve().parent.parent
PROXY = "{binary} bench proxy --peer nginx,haproxy,envoy,pingora"
CPU = PROXY + " --program tradewind={binary} --program tradewind-dist={dist} --rounds 15 --json {json}"
LATENCY = "{binary} bench latency --runs 3 --seconds 20 --json {json} --scenario "
# The charts show their steps in this order. The scenarios with pods are one step, because they run at the same time.
STEPS = {
    "cpu-small": CPU + " --requests 8000 --starts 2 --work keepalive,large,connect,tls",
    "cpu-large": CPU + " --requests 4000 --work tls --size 102400",
    "cpu-site": CPU + " --requests 4000 --work site,handshake",
    "cpu-rate": CPU + " --requests 1000 --work rate --rate 2000",
    "cpu-upload": CPU + " --requests 12000 --work upload",
    "cpu-http2": "benches/http2.py {binary} --dist {dist} --json {json}",
    "cpu-http3": "benches/http3.py {binary} --json {json} --client {client}",
    "p99-pods": LATENCY + ",".join(charts.POD_SCENARIOS),
    **{f"p99-{name}": LATENCY + name for name in charts.DISTANCE_SCENARIOS},
    "instructions-small": "benches/instructions.py --peers {binary}",
    "instructions-connect": "benches/instructions.py --peers --connect {binary}",
    "instructions-http2": "benches/instructions.py --peers --http2 {binary}",
    "instructions-redirects": "benches/instructions.py --redirects {binary}",
    "compression": "benches/compression.py {binary}",
    "cache": "benches/cache.py {binary}",
    "passthrough": "benches/passthrough.py {binary}",
    "overload": "benches/overload.py {binary}",
    **{f"distance-{part}": "benches/distance.py {binary} " + part for part in tables.DISTANCE_ROWS},
    "first-request": "benches/first_request.py {binary}",
    "idle": PROXY + " --work idle",
    "followers": "{binary} bench fleet",
    "updates": "{binary} bench fleet --nodes 20 --seconds 12 --rates 2 --rates 1000",
}
PEER_VERSIONS = {
    "nginx": "nginx -v",
    "HAProxy": "haproxy -v",
    "Envoy": "envoy --version",
    "Caddy": "caddy version",
    "Varnish": "varnishd -V",
}
TOOLS = ["chromium", "curl", "gtlsclient", "h2load", "ip", "nghttpd", "openssl", "pingora-bench", "valgrind", "wrk"]
# Debian 12 has nginx 1.22, which is too old for a fair comparison.
OLDEST_NGINX = (1, 28)
# The files that this script writes.
OUTPUTS = ["docs/reference/benchmarks.md", *(f"docs/images/{kind}.svg" for kind in charts.HEADINGS)]
MAX_BUSY_CORES = 0.15
IDLE_WAIT_SECONDS = 60


@dataclass(frozen=True)
class Programs:
    """The programs that are built from this repository, under their names in STEPS."""

    binary: Path
    dist: Path
    client: Path


def check_tools(programs: Programs) -> None:
    builders = {
        programs.binary: "packaging/pgo.sh",
        programs.dist: "cargo build --profile dist",
        programs.client: "cargo build --release --example http3_load",
    }
    for program, builder in builders.items():
        if not shutil.which(program):
            sys.exit(f"{program} is not a program; build it with `{builder}`")

    peers = [command.split()[0] for command in PEER_VERSIONS.values()]
    if missing := [tool for tool in TOOLS + peers if not shutil.which(tool)]:
        sys.exit(f"the page needs these programs, so install them first: {', '.join(missing)}")
    if tuple(map(int, peer_version("nginx").split("."))) < OLDEST_NGINX:
        sys.exit(f"{shutil.which('nginx')} is too old; put conda-forge's nginx first in PATH, as --help shows")
    if not NGINX_STREAM_MODULE.exists():
        sys.exit(f"{NGINX_STREAM_MODULE} is missing; install libnginx-mod-stream")
    if os.geteuid() != 0:
        sys.exit("network namespaces need root; run this with sudo")


def check_source(programs: Programs) -> None:
    """Refuses results that cannot be reproduced from a commit."""

    def git(*arguments: str) -> str:
        # Under sudo, the checkout belongs to another user.
        return subprocess.check_output(["git", "-c", "safe.directory=*", *arguments], cwd=REPOSITORY, text=True)

    if changes := git("status", "--porcelain", "--untracked-files=normal", "--", ".", *(f":!{file}" for file in OUTPUTS)):
        sys.exit(f"the tree is modified; commit or remove these changes, and build again:\n{changes}")

    head = git("rev-parse", "HEAD").strip()
    for program in (programs.binary, programs.dist):
        version = own_version(program)
        _, _, commit = version.partition("+")
        if not commit or not head.startswith(commit):
            sys.exit(f"{program} is {version}, not a clean build of {head[:8]}; build it again")


def own_version(program: Path) -> str:
    return subprocess.check_output([program, "--version"], text=True).split()[1]


def peer_version(name: str) -> str:
    output = subprocess.check_output(PEER_VERSIONS[name].split(), text=True, stderr=subprocess.STDOUT)
    return str(re.findall(r"\d+\.\d+", output)[0])


def describe_setup(binary: Path) -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    processor = model[1] if model else platform.machine()

    peers = [f"{name} {peer_version(name)}" for name in PEER_VERSIONS]
    manifest = tomllib.loads((REPOSITORY / "benches/peers/pingora/Cargo.toml").read_text())
    peers.append("Pingora " + manifest["dependencies"]["pingora"]["version"])

    row = [f"{os.cpu_count()} cores of {processor}", own_version(binary), ", ".join(peers)]
    return tables.markdown(["machine", "Tradewind", "other proxies"], [row])


def busy_seconds() -> float:
    """The CPU time that all processes have used since the machine started."""
    user, nice, system = Path("/proc/stat").read_text().split()[1:4]
    return (int(user) + int(nice) + int(system)) / os.sysconf("SC_CLK_TCK")


def wait_until_idle() -> None:
    for _ in range(IDLE_WAIT_SECONDS):
        before = busy_seconds()
        time.sleep(1)
        if busy_seconds() - before <= MAX_BUSY_CORES:
            return
    sys.exit("other programs keep the machine busy; stop them, and run this again to resume")


def run_step(name: str, results: Path, programs: Programs) -> None:
    """Runs one step. Its output gets the name NAME.txt only if the step succeeds."""
    words = STEPS[name].split()
    command = [word.format(**asdict(programs), json=results / f"{name}.json") for word in words]
    print(f"{name}: {shlex.join(command)}", flush=True)

    log = results / f"{name}.log"
    isolated = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *command]
    with log.open("w") as output:
        code = subprocess.call(isolated, cwd=REPOSITORY, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    if code != 0:
        print(f"{name} has failed; see {log}", flush=True)
        return

    log.rename(results / f"{name}.txt")


def write_page(results: Path, setup: str) -> None:
    file = REPOSITORY / "docs/reference/benchmarks.md"
    page = file.read_text(encoding="utf-8")
    for name, table in {"setup": setup, **tables.of_page(results)}.items():
        marked = re.search(rf"<!-- table: {name} -->\n((?:\|.*\n)*)", page)
        if not marked:
            sys.exit(f"{file} has no line `<!-- table: {name} -->`; add it where that table belongs")
        page = page[: marked.start(1)] + table + page[marked.end(1) :]

    for kind, heading in charts.HEADINGS.items():
        files = [results / f"{name}.json" for name in STEPS if name.startswith(f"{kind}-")]
        panels = [panel for file in files for panel in charts.read(kind, file)]
        (REPOSITORY / f"docs/images/{kind}.svg").write_text(charts.draw(heading, panels), encoding="utf-8")
        print(f"\n{heading}\n{charts.table(panels)}")

    file.write_text(page, encoding="utf-8")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    dist = REPOSITORY / "target/dist/tradewind"
    parser.add_argument("--dist", type=Path, default=dist, metavar="FILE", help="the build without PGO")
    client = REPOSITORY / "target/release/examples/http3_load"
    parser.add_argument("--http3-client", type=Path, default=client, metavar="FILE")
    parser.add_argument(
        "--only", nargs="+", choices=STEPS, metavar="STEP", help="run only these, even if they have a result: %(choices)s"
    )
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    programs = Programs(arguments.binary.resolve(), arguments.dist.resolve(), arguments.http3_client.resolve())
    os.environ["PATH"] += ":/usr/sbin"
    check_tools(programs)
    check_source(programs)

    # Another build, machine or peer gets another folder, so that one page never mixes them.
    setup = describe_setup(programs.binary)
    key = hashlib.sha256(programs.binary.read_bytes() + programs.dist.read_bytes() + setup.encode()).hexdigest()[:12]
    results = REPOSITORY / "target/benchmarks" / key
    results.mkdir(parents=True, exist_ok=True)

    def missing() -> list[str]:
        return [name for name in STEPS if not (results / f"{name}.txt").exists()]

    for name in arguments.only or missing():
        wait_until_idle()
        (results / f"{name}.txt").unlink(missing_ok=True)
        run_step(name, results, programs)

    if missing():
        sys.exit(f"the page is unchanged, because these steps have no result: {', '.join(missing())}")
    # The scripts may have changed during the run.
    check_source(programs)
    write_page(results, setup)


if __name__ == "__main__":
    main()
