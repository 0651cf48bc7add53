#!/usr/bin/env python3
"""Lists and runs the system tests.

    tests/system/run.py                       list the tests and what they need
    tests/system/run.py pools parents         run these tests
    tests/system/run.py drills -- 1-30        run a test with these arguments instead of its default ones

The runner neither builds the binary under test nor installs tools. `just system` builds the binary first, and
`.ci/nightly NAME` does both. Each script's header describes its arguments.
"""

import argparse
import dataclasses
import os
import random
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from harness.releases import PREVIOUS_COMMIT

ROOT = Path(__file__).resolve().parents[2]
RELEASE_BINARY = ROOT / "target/release/tradewind"
VENV_PYTHON = ROOT / "target/venv/bin/python"
NIGHTLY_SEEDS = 100
# The variable that names a binary of the previous release. Without it, the binary is built from its commit.
PREVIOUS_BINARY_VARIABLE = "PREVIOUS_BINARY"


@dataclasses.dataclass(frozen=True)
class Test:
    name: str
    description: str
    # A script, relative to the repository, and its fixed arguments. Further arguments replace {arguments}, or
    # go at the end. Here and in `defaults`, {binary} and {old} stand for binaries, and {seeds} for random seeds.
    command: str
    defaults: str = ""
    root: bool = False
    docker: bool = False
    # Programs on the PATH, separated by spaces.
    tools: str = ""
    # Python packages, separated by spaces. A test that has any runs in target/venv, if that exists.
    packages: str = ""
    also_needs: str = ""
    # Whether it is a step of `.ci/nightly system`.
    nightly: bool = True


KUBELET_TOOLS = (
    "helm kubectl kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet etcd containerd runc "
    "iptables dnsmasq busybox openssl ip"
)
WHOLE_FLEET_TOOLS = "ip openssl curl dig etcd pebble gdnsd unbound"
STATIC_BINARY = "a static --binary, such as that of packaging/pgo.sh"

# fmt: off
TESTS = [
    Test("tour", "The tour in docs/start/demo.md",
         "tests/readme.sh tour {binary}", tools="curl"),
    Test("guides", "The walkthroughs in docs/guides; --update regenerates their output",
         "tests/system/guides.py {binary}", tools="curl jq git openssl pebble oauth2-proxy ip unshare"),
    Test("reflection", "A gRPC client that uses only reflection",
         "tests/system/reflection.py {binary}", packages="grpcio grpcio-reflection grpcio-status"),
    Test("clients", "Real HTTP, WebSocket and gRPC clients, and the dashboard in Chromium",
         "tests/system/clients/run.py {binary}", tools="openssl curl h2load wrk gtlsclient chromium",
         packages="grpcio websockets opentelemetry-proto aioquic"),
    Test("client_certificates", "Real clients need a valid certificate to reach a protected target",
         "tests/system/client_certificates.py {binary}", tools="curl openssl nginx chromium pk12util",
         packages="grpcio aioquic"),
    Test("passthrough", "Real programs use their own TLS through a node and a relay",
         "tests/system/passthrough.py {binary}", tools="postgres pgbench redis-server grpcurl nginx curl chromium certutil",
         packages="grpcio grpcio-reflection aioquic", also_needs="PostgreSQL 17 or later"),
    Test("tcp", "Real programs use TCP rules, directly and through a relay",
         "tests/system/tcp.py {binary}", root=True, tools="sshd git postgres pgbench redis-server",
         packages="grpcio grpcio-reflection aioquic"),
    Test("roles", "Redis and PostgreSQL fail over, and nodes lose no write once they have seen the new primary",
         "tests/system/roles.py {binary}", root=True, tools="redis-server redis-sentinel postgres nft ip unshare",
         packages="psycopg"),
    Test("cells", "No request reaches another tenant's cell while one cell is stopped, frozen and deleted",
         "tests/system/cells.py {binary}", root=True, tools="oauth2-proxy openssl ip unshare"),
    Test("replay", "Writes are replayed to a PostgreSQL primary at most once, during failovers and partitions",
         "tests/system/replay.py {binary}", root=True, tools="postgres nft ip unshare setpriv",
         packages="psycopg"),
    Test("quiet-fleet", "`check` finds nothing wrong with quiet rules, noisy latencies and deployments",
         "tests/system/quiet_fleet.py {binary}", root=True, tools="ip unshare"),
    Test("oauth2", "Chromium stays signed in through oauth2-proxy",
         "tests/system/oauth2_proxy.py {binary}", tools="chromium oauth2-proxy openssl"),
    Test("traefik", "Generated configurations behave the same in Traefik and, once imported, in a node",
         "tests/system/traefik_differential.py {binary}", tools="traefik openssl"),
    Test("key-exchange", "OpenSSL negotiates post-quantum and older key exchanges with a node",
         "tests/system/key_exchange.py {binary}", tools="openssl", also_needs="OpenSSL 3.5 or micromamba"),
    Test("groups", "A thousand nodes join and leave a group",
         "tests/system/groups.py {binary}", "--etcd", tools="etcd"),
    Test("pools", "Pool changes take effect quickly in a large configuration",
         "tests/system/pools.py {binary}"),
    Test("parents", "Concurrent cache misses at all nodes cause one request to the target",
         "tests/system/parents.py {binary}"),
    Test("outage", "A fleet keeps working for 100 simulated days without its orchestrator",
         "tests/system/outage.py {binary}", tools="openssl faketime"),
    Test("bystanders", "Clients that cancel, pause or read slowly do not affect other clients",
         "tests/system/bystanders.py {binary}", tools="openssl nginx curl chromium", packages="grpcio websockets"),
    Test("shared-connections", "One client cannot break the requests of others at HTTP/2 targets",
         "tests/system/shared_connections.py {binary}", tools="openssl nginx haproxy javac", also_needs="embedded Tomcat 10"),
    Test("kubernetes", "`sync kubernetes` with a real API server",
         "tests/system/kubernetes.sh {binary}", tools="etcd kube-apiserver kubectl openssl curl"),
    Test("api", "The examples in docs/reference/api.md, and Schemathesis against the HTTP API",
         "tests/system/api.sh {binary}", root=True, tools="grpcurl jq curl"),
    Test("hosts", "No token or rule crosses a link in clear text",
         "tests/system/netns/hosts.sh {binary}", root=True, tools="ip tcpdump curl"),
    Test("drills", "Random faults between nodes and targets; the arguments are seeds, such as 1-30",
         "tests/system/netns/drills/run.py {binary}", "{seeds} --beside {old} --tolerate 4", root=True,
         tools="ip nft openssl haproxy", packages="grpcio"),
    Test("etcd", "Several orchestrators while processes and links fail; the arguments are SECONDS and SEED",
         "tests/system/netns/etcd.py {binary}", "600", root=True, tools="ip etcd etcdctl"),
    Test("helm", "The Helm chart's values and the ingress controller, with a real kubelet",
         "tests/system/helm.py {binary}", root=True, tools=KUBELET_TOOLS, also_needs="the CNI plugins"),
    Test("kubelet", "Installing and upgrading the Helm chart under load",
         "tests/system/kubelet.py {old} {binary}", root=True, tools=KUBELET_TOOLS, also_needs="the CNI plugins"),
    Test("gateway-upgrade", "Gateways keep their Services while the Helm chart is upgraded and rolled back",
         "tests/system/gateway_upgrade.py {old} {binary}", root=True, tools=KUBELET_TOOLS, also_needs="the CNI plugins"),
    Test("procedures", "Changing and recovering the control plane, as in docs/operate",
         "tests/system/netns/procedures.py {binary}", root=True, tools="ip curl etcd etcdctl"),
    Test("relays", "Relays between three regions; --measure makes it a benchmark",
         "tests/system/netns/relays.py {binary}", "--outage 300", root=True, tools="ip ethtool curl"),
    Test("detours", "Detours are reported, and do not delay a failover",
         "tests/system/netns/detours.py {binary}", root=True, tools="ip ethtool nft nginx"),
    Test("clusters", "One service in two Kubernetes clusters",
         "tests/system/netns/clusters/run.py {binary}", root=True, tools="ip ethtool curl openssl etcd kube-apiserver"),
    Test("arrival", "The DNS, anycast and load balancer recipes in docs/guides/bring-clients.md",
         "tests/system/netns/arrival/run.py {binary}", root=True,
         tools="ip openssl curl dig gdnsd pdns_server unbound bird haproxy", also_needs="PowerDNS's BIND backend"),
    Test("whole-fleet", "All features and procedures in one fleet under mixed traffic",
         "tests/system/netns/whole_fleet/run.py {binary}", root=True, tools=WHOLE_FLEET_TOOLS),
    Test("upgrade", "Upgrading and downgrading a fleet under load",
         "tests/system/netns/upgrade.py {old} {binary}", root=True, tools=WHOLE_FLEET_TOOLS),
    Test("ha", "The Compose fleet with several orchestrators",
         "tests/docker/ha.sh", docker=True, tools="etcd"),
    Test("compose", "The Compose fleet while parts of it are stopped",
         "tests/docker/run.sh", docker=True),
    Test("sync", "`sync docker` with a Compose project",
         "tests/docker/sync.sh {binary}", docker=True, tools="curl busybox"),

    # `.ci/run` runs these.
    Test("machines", "A fleet in two regions, set up as in docs/start/fleet.md",
         "tests/system/netns/machines.py {binary}", root=True, tools="ip setpriv curl openssl pebble", nightly=False),
    Test("serve", "A single proxy, set up as in docs/start/one-proxy.md",
         "tests/system/netns/serve.py {binary}", root=True, tools="ip setpriv curl openssl pebble", nightly=False),
    Test("containers", "The tour's commands for containers, and the examples in docs/reference/api.md",
         "tests/docker/readme.sh", docker=True, tools="grpcurl curl", nightly=False),

    # The groups `optimised` and `install` of `.ci/nightly` run these.
    Test("deb", "The Debian package and the cloud-init example under systemd",
         "tests/docker/deb.sh {binary}", docker=True, also_needs=STATIC_BINARY, nightly=False),
    Test("files", "Building and using the files of a release",
         "tests/docker/release.sh {binary}", docker=True, tools="helm", also_needs=STATIC_BINARY, nightly=False),
    Test("cargo-install", "Installing the last commit from its packages and from a git URL",
         "tests/system/install.sh", tools="cargo git curl", nightly=False),

    # CI does not run this one.
    Test("cache-tests", "The public suite of HTTP cache tests; the argument is the path of the suite",
         "tests/system/cache_tests.py {arguments} {binary}", tools="node unshare ip",
         also_needs="a checkout of http-tests/cache-tests", nightly=False),
]
# fmt: on


def print_list() -> None:
    for test in TESTS:
        needs = ["root"] * test.root + ["Docker"] * test.docker + test.tools.split() + test.packages.split()
        if test.also_needs:
            needs.append(test.also_needs)
        if "{old}" in test.command + test.defaults:
            needs.append(f"a build of {PREVIOUS_COMMIT} (automatic, or set {PREVIOUS_BINARY_VARIABLE})")

        print(f"{test.name:20} {test.description}")
        print(f"{'':22} runs: {test.command}" + (f" [{test.defaults}]" if test.defaults else ""))
        if needs:
            print(f"{'':22} needs: {', '.join(needs)}")


def print_nightly_steps() -> None:
    for test in TESTS:
        if test.nightly:
            print(test.name, "root" if test.root else "docker" if test.docker else "nothing")


def old_binary() -> str:
    if path := os.environ.get(PREVIOUS_BINARY_VARIABLE):
        return os.path.abspath(path)

    folder = ROOT / "target" / PREVIOUS_COMMIT
    folder.mkdir(parents=True, exist_ok=True)
    archive = subprocess.run(["git", "archive", PREVIOUS_COMMIT], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "-x"], cwd=folder, input=archive, check=True)
    # The commit in its version tells it from a build of this checkout, which has the same number until the next release.
    environment = os.environ | {"TRADEWIND_COMMIT": PREVIOUS_COMMIT}
    build = ["cargo", "build", "--locked", "--release", "--target-dir", "target"]
    subprocess.run(build, cwd=folder, env=environment, check=True)
    return str(folder / "target/release/tradewind")


def command_of(test: Test, binary: Path, arguments: list[str]) -> list[str]:
    """Builds the old binary only if the command uses it."""
    script, *template = test.command.split()
    if "{arguments}" not in template:
        template.append("{arguments}")

    def expand(word: str) -> list[str]:
        match word:
            case "{binary}":
                return [str(binary)]
            case "{old}":
                return [old_binary()]
            case "{seeds}":
                first = random.randint(1, 4_000_000_000)
                return [f"{first}-{first + NIGHTLY_SEEDS - 1}"]
            case "{arguments}":
                return arguments or [part for default in test.defaults.split() for part in expand(default)]
            case _:
                return [word]

    command = [str(ROOT / script), *(part for word in template for part in expand(word))]
    if test.packages:
        command.insert(0, str(VENV_PYTHON) if VENV_PYTHON.exists() else sys.executable)
    return command


def warn_about_needs(test: Test) -> None:
    """The test still runs, because `--help` or a part of the test may work without them."""
    missing = [tool for tool in test.tools.split() if not shutil.which(tool)]
    if missing:
        print(f"warning: {test.name} needs tools that were not found: {', '.join(missing)}", file=sys.stderr)
    if test.root and os.geteuid() != 0:
        print(f"warning: {test.name} needs root", file=sys.stderr)


def run(test: Test, binary: Path, arguments: list[str]) -> int:
    warn_about_needs(test)
    try:
        command = command_of(test, binary, arguments)
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"failed to build the old binary for {test.name}: {error}", file=sys.stderr)
        return 1

    print(f"$ {shlex.join(command)}", flush=True)
    process = subprocess.Popen(command)
    try:
        code = process.wait()
    except KeyboardInterrupt:
        # The test has received the signal too, and needs time to remove its processes and namespaces.
        process.wait()
        sys.exit(130)
    # Report a signal as a shell does.
    return code if code >= 0 else 128 - code


def main() -> int:
    parser = argparse.ArgumentParser(
        usage="%(prog)s [--binary FILE] [NAME ...] [-- ARGUMENT ...]",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="the tests to run")
    parser.add_argument("--binary", type=Path, metavar="FILE", help="default: target/release/tradewind")
    parser.add_argument("--nightly-steps", action="store_true", help="print the steps for .ci/nightly")
    words = sys.argv[1:]
    separator = words.index("--") if "--" in words else len(words)
    options = parser.parse_intermixed_args(words[:separator])
    arguments = words[separator + 1 :]

    if options.nightly_steps:
        print_nightly_steps()
        return 0
    if not options.names:
        print_list()
        return 0

    tests = {test.name: test for test in TESTS}
    binary = (options.binary or RELEASE_BINARY).absolute()
    for name in options.names:
        if name not in tests:
            parser.error(f'unknown test "{name}"; put the arguments of a test after --')
        if "{binary}" in tests[name].command and not binary.is_file():
            parser.error(f"binary not found at {binary}; run `cargo build --release -p tradewind`, or pass --binary")
    if options.binary:
        # The Compose tests read this variable, and otherwise build a static binary.
        os.environ["TRADEWIND_BINARY"] = str(binary)
    # Debian installs nginx and other servers there.
    os.environ["PATH"] += ":/usr/sbin"

    codes = {name: run(tests[name], binary, arguments) for name in options.names}
    if failed := [name for name, code in codes.items() if code != 0]:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    return max(codes.values())


if __name__ == "__main__":
    sys.exit(main())
