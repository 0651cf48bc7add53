"""The world of a harmless drill with a plain HAProxy in place of each node that has clients."""

from netns.drills.clients import HTTP_PORT, TCP_PORT, TLS_PORT
from netns.drills.plan import ENTRIES, NODES, PORT, REPLICAS
from netns.drills.replica import DIRECTORY
from netns.drills.world import World

# The connect timeout is that of Debian's configuration, and the others are a rule's defaults.
DEFAULTS = """\
global
    maxconn 2000
    nbthread 2
defaults
    timeout connect 5s
    timeout client 300s
    timeout server 60s
    timeout tunnel 300s"""
POLICIES = {"latency": "leastconn", "least_requests": "leastconn", "round_robin": "roundrobin", "first": "first"}
FIRST_RELAY_PORT = 7600


class HaproxyWorld(World):
    def start_proxies(self):
        for name in ENTRIES:
            file = DIRECTORY / f"{name}.cfg"
            file.write_text("\n".join([DEFAULTS, *shop(self.plan, name), *relays(self.plan), ""]))
            self.machines[name].starts(f"haproxy -db -f {file}")

    def publish(self, phase):
        """A harmless drill changes neither names nor rules."""


def shop(plan, node):
    protocol = " proto h2" if plan.protocol == "grpc" else ""
    port = {"passthrough": TLS_PORT, "tcp": TCP_PORT}.get(plan.protocol, HTTP_PORT)
    key = "hdr(x-user)" if plan.has_requests else "source"
    yield "listen shop"
    yield f"    mode {'http' if plan.has_requests else 'tcp'}"
    yield f"    bind :{port}{protocol}"
    yield f"    balance {POLICIES.get(plan.policy, key)}"
    if plan.is_sticky:
        yield "    cookie at insert indirect"
    if plan.has_checks:
        yield "    default-server check inter 3s fall 2 rise 2"
    if plan.has_checks and plan.protocol in ("http", "websocket"):
        yield "    option httpchk GET /healthz"

    for target in plan.targets:
        relay = f"{target.region}1"
        is_relayed = plan.via == "region" and node != relay
        role = "backup" if target.is_standby else f"weight {target.weight}"
        for replica in target.replicas:
            address = f"{NODES[relay]}:{relay_port(replica)}" if is_relayed else f"{replica}:{PORT}"
            cookie = f" cookie {replica}" if plan.is_sticky else ""
            yield f"    server {replica} {address} {role}{cookie}{protocol}"


def relays(plan):
    """With `via: region`, the HAProxy of another region reaches each replica at a port of this one."""
    for target in plan.targets:
        for replica in target.replicas:
            yield f"listen relay-{replica}"
            yield f"    bind :{relay_port(replica)}"
            yield f"    server only {replica}:{PORT}"


def relay_port(replica):
    return FIRST_RELAY_PORT + REPLICAS.index(replica)
