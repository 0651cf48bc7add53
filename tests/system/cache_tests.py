#!/usr/bin/env python3
"""Runs the public suite of HTTP cache tests against a node with `cache: {}`.

    tests/system/cache_tests.py SUITE target/release/tradewind

SUITE is a checkout of https://github.com/http-tests/cache-tests, whose commit b55b8bd has 160 required
and 105 optimal tests for shared caches. The four tests of interim responses need `npm install` in it.
The run takes a minute, and prints each of these tests that does not pass, with the reason.

Needs Node 20, `unshare` and `ip`. The suite's server listens on all interfaces, so everything runs in
a new network namespace that has only loopback.
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys
import tempfile

from harness.ports import loopback
from harness.processes import running

GOALS = {"required": 155, "optimal": 78}
# The namespace is new, so these ports are free.
SERVER_PORT, PROXY_PORT, PEER_PORT = 8000, 8001, 8002
START_TIMEOUT = 30
RUN_TIMEOUT = 600
# Lists the tests for shared caches.
LIST_TESTS = """
import suites from './tests/index.mjs'
console.log(JSON.stringify(suites.flatMap(suite => suite.tests).filter(test => !test.browser_only)))
"""


def listening(port, command, **options):
    return running(command, loopback(port), START_TIMEOUT, stdout=subprocess.DEVNULL, **options)


def run_suite(suite, binary, folder):
    """Returns the result of each test: true, or the kind of the failure and a message."""
    data = {"filters": [{"cache": {}}], "targets": [{"url": f"http://127.0.0.1:{SERVER_PORT}"}]}
    (folder / "rules.json").write_text(json.dumps([{"id": "suite", "data": data}]))
    node = [
        binary, "node", "--id", "edge", "--data", folder / "data", "--rules", folder / "rules.json",
        "--listen", f"127.0.0.1:{PROXY_PORT}", "--peer-listen", f"127.0.0.1:{PEER_PORT}",
        "--allow-target", "127.0.0.0/8",
    ]
    environment = {
        **os.environ,
        "npm_config_protocol": "http",
        "npm_config_port": str(SERVER_PORT),
        "npm_config_pidfile": str(folder / "server.pid"),
        "npm_config_base": f"http://127.0.0.1:{PROXY_PORT}",
        "npm_package_config_id": "",
    }
    options = {"cwd": suite, "env": environment}
    server = ["node", "test-engine/server/server.mjs"]
    with listening(SERVER_PORT, server, **options), listening(PROXY_PORT, node):
        client = ["node", "--no-warnings", "test-engine/cli.mjs"]
        return json.loads(subprocess.check_output(client, timeout=RUN_TIMEOUT, **options))


def failure(name, tests, results):
    """Why a test does not pass, or None. As in the suite's own table, its dependencies must pass too."""
    for dependency in tests[name].get("depends_on", []):
        if failure(dependency, tests, results):
            return f"depends on {dependency}"
    result = results.get(name, ["not run"])
    return None if result is True else ": ".join(map(str, result)).splitlines()[0]


def report(suite, results):
    """Prints the failures and the totals; returns whether the goals are met."""
    listed = subprocess.check_output(["node", "--input-type=module", "-e", LIST_TESTS], cwd=suite)
    tests = {test["id"]: test for test in json.loads(listed)}
    is_met = True
    for kind, goal in GOALS.items():
        names = [name for name, test in tests.items() if test.get("kind", "required") == kind]
        failures = {name: why for name in names if (why := failure(name, tests, results))}
        passed = len(names) - len(failures)
        print(f"{kind}: {passed} of {len(names)} pass (goal: {goal})")
        for name, why in failures.items():
            print(f"  {name}: {why}")
        is_met &= passed >= goal
    return is_met


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("suite", type=pathlib.Path)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--outer-namespace", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not (arguments.suite / "test-engine/cli.mjs").exists():
        parser.error(f"{arguments.suite} is not a checkout of http-tests/cache-tests")

    namespace = os.readlink("/proc/self/ns/net")
    if arguments.outer_namespace is None:
        as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
        again = [sys.executable, *sys.argv, "--outer-namespace", namespace]
        os.execvp("unshare", ["unshare", "--net", *as_root, *again])
    if arguments.outer_namespace == namespace:
        sys.exit("unshare has not created a network namespace")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    with tempfile.TemporaryDirectory() as folder:
        results = run_suite(arguments.suite, arguments.binary.resolve(), pathlib.Path(folder))
    sys.exit(0 if report(arguments.suite, results) else 1)


if __name__ == "__main__":
    main()
