"""The programs that steer the clients of `arrival/run.py`, with the configurations of the guide.

Paths are added to those configurations, so that each program keeps its files in its machine's directory.
"""

import csv
import json
import re
import shutil

from harness.waiting import wait_until
from netns.arrival.world import (
    ALL_NODES,
    ANYCAST,
    NAME,
    NAME_SERVER,
    NODES,
    ROUTER,
    gateway,
    guide,
    replaced,
    write,
)

# It knows one zone, and refuses all other names.
UNBOUND = f"""
server:
  interface: 127.0.0.1
  do-ip6: no
  username: ""
  chroot: ""
  directory: "."
  pidfile: ""
  use-syslog: no
  module-config: iterator
  local-zone: "." refuse
  local-zone: "example.com." transparent
stub-zone:
  name: example.com
  stub-addr: {NAME_SERVER}
"""


def addresses(output):
    return sorted(re.findall(r"^[\d.]+$", output or "", re.MULTILINE))


def resolved(world):
    """The addresses that the client gets from its resolver."""
    return addresses(world.client.tries(f"dig +short +tries=1 +time=1 {NAME}"))


def answer_for(world, network):
    """The addresses that the name server gives to the clients of a network."""
    return addresses(world.client.tries(replaced(guide("arrival dig"), "172.17.0.0/24", network)))


def start_unbound(world):
    wait_until("the name server names the nearest region", lambda: answer_for(world, "172.18.0.0/24") == NODES["sin"])
    world.client.starts(f"unbound -d -c {write(world.client, 'unbound.conf', UNBOUND)}")
    wait_until("the resolver names the nearest region", lambda: resolved(world) == NODES["sin"])


def start_gdnsd(world):
    machine = world.name_server
    paths = f"options => {{ run_dir => {machine.home}/run, state_dir => {machine.home}/state }}\n"
    write(machine, "gdnsd/config", paths + guide("gdnsd config"))
    write(machine, "gdnsd/zones/example.com", guide("gdnsd zone"))
    machine.starts("gdnsd -c gdnsd start")
    wait_until("gdnsd sees all nodes as up", lambda: gdnsd_states(world) == {"UP"})
    start_unbound(world)


def gdnsd_states(world):
    """The states that gdnsd's checks have found."""
    services = json.loads(world.name_server.tries("gdnsdctl -c gdnsd states") or "{}")
    return {services.get(f"{address}/ready", {}).get("real_state") for address in ALL_NODES}


def start_powerdns(world):
    machine = world.name_server
    zone = write(machine, "example.com", guide("powerdns zone"))
    zones = write(machine, "named.conf", f'zone "example.com" {{ type master; file "{zone}"; }};\n')
    # As in Debian's configuration, PowerDNS does not poll for security advisories.
    own = f"launch=bind\nbind-config={zones}\nsocket-dir={machine.home}\nsecurity-poll-suffix=\n"
    # By default, it takes an hour until PowerDNS stops the checks that no query needs.
    own += "lua-health-checks-expire-delay=8\n"
    write(machine, "pdns.conf", own + guide("powerdns config"))
    machine.starts("pdns_server --config-dir=. --disable-syslog")
    start_unbound(world)


def start_haproxy(world):
    """HAProxy's default check is HTTP/1.0 without `Host`, and it sends no name in a TLS handshake."""
    machine = world.name_server
    config = f"global\n  stats socket {machine.home}/haproxy.sock\n  maxconn 100\n"
    config += "defaults\n  mode http\n  timeout connect 2s\n  timeout client 2s\n  timeout server 2s\n"
    config += "frontend statistics\n  bind 127.0.0.1:8404\n  stats enable\n  stats uri /\n"
    for backend, path, port in [
        ("http", "/.well-known/ready", "80"),
        ("https", "/.well-known/ready", "443 ssl verify none"),
        ("readyz", "/readyz", "7500"),
    ]:
        config += f"backend {backend}\n  option httpchk GET {path}\n"
        config += "".join(f"  server {address} {address}:{port} check\n" for address in ALL_NODES)
    machine.starts(f"haproxy -db -f {write(machine, 'haproxy.cfg', config)}")


def haproxy_statuses(world, backend, region):
    """The HTTP statuses that HAProxy's last checks of a region's nodes got."""
    rows = csv.DictReader((world.name_server.tries("curl -sf 'http://127.0.0.1:8404/;csv'") or "").splitlines())
    return {row["check_code"] for row in rows if row["# pxname"] == backend and row["svname"] in NODES[region]}


def start_bird(machine, config):
    write(machine, "bin/birdc", f'#!/bin/sh\nexec {shutil.which("birdc")} -s "$HOME/bird.sock" "$@"\n').chmod(0o755)
    machine.starts(f"bird -f -s bird.sock -c {write(machine, 'bird.conf', config)}")
    wait_until(f"BIRD at {machine.address}", lambda: machine.tries("birdc show status"))


def start_anycast(world):
    """BIRD at the router, which prefers `sin`, and at every node. Returns the processes of the guide's loop."""
    config = f"router id {ROUTER};\nprotocol device {{}}\nprotocol kernel {{ ipv4 {{ export all; }}; }}\n"
    for address in ALL_NODES:
        preference = 200 if address in NODES["sin"] else 100
        config += (
            f"protocol bgp {{ local {gateway(address)} as 65000; neighbor {address} as 65001; "
            f"default bgp_local_pref {preference}; ipv4 {{ import all; export none; }}; }}\n"
        )
    start_bird(world.router, config)
    loops = {}
    for address in ALL_NODES:
        machine = world.at[address]
        config = replaced(guide("bird config"), "id 203.0.113.11;", f"id {address};")
        start_bird(machine, replaced(config, "neighbor 203.0.113.1 ", f"neighbor {gateway(address)} "))
        loops[address] = machine.starts(f"bash {write(machine, 'announce', guide('bird loop'))}")
    wait_until("every node announces the address", lambda: announcing(world) == ALL_NODES)
    return loops


def announcing(world):
    """The nodes from which the router has a route to the anycast address."""
    return sorted(re.findall(r"via ([\d.]+)", world.router.tries(f"birdc show route {ANYCAST}/32") or ""))
