#!/usr/bin/env python3
"""Follows docs/start/one-proxy.md, with pebble in place of Let's Encrypt:
tests/system/netns/serve.py BINARY

The commands are taken from the page, and use their default ports and directories. Each machine is
a network namespace without a route to anywhere else. No systemd runs there, so `systemctl` is the
stand-in `systemctl.py`. Needs root, ip, setpriv, curl, openssl and pebble.
"""

import os
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

from harness.waiting import wait_until
from netns.network import ROOT, connected, documented, machines
from netns.pebble import DIRECTORY, start_pebble
from netns.servers import Server

BINARY = os.path.realpath(sys.argv[1])
ONE, TWO = "10.202.0.1", "10.202.0.2"
NAMES = f"{ONE} one.example.com shop.example.com\n"
PAGE = "docs/start/one-proxy.md"


def command(mark):
    text = documented(mark, PAGE).replace("\\\n", "")
    return text.replace("--acme letsencrypt", f"--acme {DIRECTORY} --acme-ca pebble.pem")


def serves(client, address):
    """Asks over plain HTTP, follows the redirect, and verifies the certificate."""
    resolve = " ".join(f"--resolve shop.example.com:{port}:{address}" for port in (80, 443))
    ask = f"curl -sfL --cacert root.pem {resolve} -w '%{{url_effective}}' http://shop.example.com/cart"
    response = wait_until(f"the site at {address}", lambda: client.tries(ask))
    assert '"path":"/cart"' in response and response.endswith("https://shop.example.com/cart"), response


def stop(process):
    process.terminate()
    assert process.wait() == 0


def open_ports(machine):
    """The ports that listen beyond the loopback."""
    addresses = [line.split()[3] for line in machine.does("ss -Hltn").splitlines()]
    return {int(address.rsplit(":", 1)[1]) for address in addresses if not address.startswith("127.")}


if not shutil.which("pebble"):
    print("SKIPPED: pebble is not installed")
    sys.exit(1 if os.environ.get("CI") == "true" else 0)
assert documented("serve", "README.md") == documented("site", PAGE)

with machines(BINARY, (ONE, TWO), [NAMES] * 2) as (one, two):
    pebble_log = start_pebble(one)
    shutil.copy(f"{one.home}/root.pem", two.home)
    one.starts("tradewind demo target --listen 0.0.0.0:3000")

    begun = time.monotonic()
    serve = one.starts(command("site"))
    serves(two, ONE)
    print(f"machines: the site has a valid certificate after {time.monotonic() - begun:.1f} s", flush=True)
    assert open_ports(one) == {80, 443, 3000}
    assert "all well" in one.does("cd /\n" + command("commands"))

    stop(serve)
    serve = one.starts(command("site"))
    serves(two, ONE)

    stop(serve)
    serve = one.starts(command("first member"))
    token = wait_until("a join token", lambda: one.tries(command("token"))).strip()
    two.starts(command("second member").replace("TOKEN", token))
    serves(one, TWO)
    serves(two, ONE)
    wait_until("the nodes are neighbours", lambda: "iad1" in (one.tries("tradewind neighbours") or ""))

    stop(serve)
    serves(one, TWO)
    for server in command("separate").splitlines():
        one.starts(server)
    serves(two, ONE)
    connected(one, 2)
    wait_until("a fleet without problems", lambda: "2 nodes, all well" in (one.tries("tradewind check") or ""))

    with open(pebble_log) as log:
        orders = log.read().count("Added order")
    assert orders == 1, f"{orders} certificates were ordered"

with machines(BINARY, (ONE,), [NAMES], kind=Server) as (one,):
    start_pebble(one)
    one.trusts(f"{one.home}/pebble.pem")
    one.starts("tradewind demo target --listen 127.0.0.1:3000")
    one.does(f"install bin/tradewind /usr/local/bin/ && ln -s {ROOT}/docs docs")
    one.does(documented("service", PAGE).replace("letsencrypt", DIRECTORY))
    serves(one, ONE)
    wait_until("commands that find the service", lambda: "all well" in (one.tries(command("commands")) or ""))
print("machines: one command serves a site, and its data becomes a fleet, with one order of a certificate")
