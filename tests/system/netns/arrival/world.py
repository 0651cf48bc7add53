"""The machines of `arrival/run.py`: three regions, their targets, a name server and a client.

They have the addresses of docs/guides/bring-clients.md, so that its configurations run unchanged. One router
connects their networks. It has no other route, so no packet leaves the namespaces.
"""

import contextlib
import os
import sys
import time
from pathlib import Path

from harness.namespaces import NamespaceFleet
from harness.processes import kill
from harness.waiting import wait_until
from netns.network import connected, documented, machines, run

NAME = "shop.example.com"
ANYCAST = "198.18.0.1"
NODES = {
    "fra": ["192.0.2.11", "192.0.2.12"],
    "iad": ["198.51.100.11", "198.51.100.12"],
    "sin": ["203.0.113.11", "203.0.113.12"],
}
TARGETS = {"fra": "10.1.0.10", "iad": "10.2.0.10", "sin": "10.3.0.10"}
ROUTER, ORCHESTRATOR, NAME_SERVER = "192.0.2.1", "192.0.2.5", "192.0.2.53"
# The guide sends this network to `sin`, and then to `fra`.
CLIENT = "172.18.0.10"
ALL_NODES = [address for addresses in NODES.values() for address in addresses]

# Answers with its own address.
TARGET = r"""
import http.server
class Target(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1
    def do_GET(self):
        body = self.connection.getsockname()[0].encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(("", 8080), Target).serve_forever()
"""


def guide(mark):
    return documented(mark, "docs/guides/bring-clients.md")


def replaced(text, old, new):
    """Adapts a block of the guide, and fails if the guide no longer has the old text."""
    assert old in text, f"{old!r} is not in: {text}"
    return text.replace(old, new)


def write(machine, name, text):
    path = Path(machine.home, name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def gateway(address):
    return address.rsplit(".", 1)[0] + ".1"


class World(NamespaceFleet):
    """A running fleet with the rules of the guide."""

    def __init__(self, made):
        super().__init__(next(machine for machine in made if machine.address == ORCHESTRATOR), made)
        self.router, self.client, self.name_server = self.at[ROUTER], self.at[CLIENT], self.at[NAME_SERVER]
        self.certificate = f"{self.operator.home}/shop.pem"
        # The orchestrator, the nodes and the targets, by their addresses.
        self.processes = {}
        self.node_commands = {}

    def connect(self):
        for address in {gateway(address) for address in self.at} - {ROUTER}:
            run("ip", "-n", self.router.name, "address", "add", f"{address}/24", "dev", "eth0")
        # All networks share one link, and without redirects their packets still pass the router.
        settings = "cd /proc/sys/net/ipv4; echo 1 >ip_forward; echo 0 | tee conf/*/send_redirects"
        assert self.router.tries(settings), self.router.said
        for address, machine in self.at.items():
            Path(f"/etc/netns/{machine.name}/resolv.conf").write_text("nameserver 127.0.0.1\n")
            if machine is not self.router:
                run("ip", "-n", machine.name, "route", "add", "default", "via", gateway(address))

    def start(self, relayed):
        self.operator.does(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 "
            f"-subj /CN={NAME} -addext subjectAltName=DNS:{NAME} -keyout shop.key -out shop.pem"
        )
        for region in TARGETS:
            self.start_target(region)
        self.processes[ORCHESTRATOR] = self.start_orchestrator_on(self.operator, f"--advertise {ORCHESTRATOR}")
        for region, addresses in NODES.items():
            for number, address in enumerate(addresses, 1):
                token = self.join_token(f"{region}{number}", region)
                command = replaced(guide("arrival node").strip(), "TOKEN", token)
                command += f" --certificate {self.certificate} --access-log off"
                self.node_commands[address] = command + (" --relay-listen :7600" if relayed else "")
                self.start_node(address)
        connected(self.operator, len(ALL_NODES))
        rules = guide("arrival rules")
        self.apply(replaced(rules, ", region:", ", via: region, region:") if relayed else rules)
        wait_until("all nodes are ready", lambda: self.all_answer(ALL_NODES, 200))

    def start_target(self, region):
        machine = self.at[TARGETS[region]]
        self.processes[machine.address] = machine.starts(f"{sys.executable} {write(machine, 'target.py', TARGET)}")

    def start_node(self, address):
        self.processes[address] = self.at[address].starts(self.node_commands[address])

    def apply(self, rules):
        self.operator.does(f"tradewind apply {write(self.operator, 'rules.yaml', rules).name} --wait=all")

    def all_answer(self, addresses, status, path="/.well-known/ready", port=80):
        """Whether these nodes answer a health check with this status."""
        ask = "curl -s -m 2 -o /dev/null -w '%{http_code}'"
        return all(self.client.tries(f"{ask} http://{address}:{port}{path}") == str(status) for address in addresses)

    def fetch(self, options=""):
        """The address of the target that has answered a request of the client, if one has."""
        return self.client.tries(f"curl -sf -m 3 --cacert {self.certificate} {options} https://{NAME}/")

    def power_off(self, addresses):
        """Nothing answers at these addresses any more, not even with a reset. Returns the time."""
        begun = time.monotonic()
        for address in addresses:
            run("ip", "-n", self.at[address].name, "link", "set", "eth0", "down")
        for address in addresses:
            kill(self.processes[address])
        return begun

    def isolate(self, region, action="add"):
        """The rest of the fleet sends nothing to a region; clients and the name server do. "del" ends it."""
        for address in [ORCHESTRATOR, *ALL_NODES, *TARGETS.values()]:
            if address not in [*NODES[region], TARGETS[region]]:
                for node in NODES[region]:
                    run("ip", "-n", self.at[address].name, "route", action, "blackhole", node)


@contextlib.contextmanager
def world(binary, relayed=False):
    """With `relayed`, targets are reached through the nodes of their own regions."""
    addresses = [ROUTER, ORCHESTRATOR, NAME_SERVER, CLIENT, *ALL_NODES, *TARGETS.values()]
    with machines(os.path.abspath(binary), addresses, [""] * len(addresses)) as made:
        fleet = World(made)
        try:
            fleet.connect()
            fleet.start(relayed)
            yield fleet
        finally:
            # Otherwise each node would wait for its drain delay.
            for process in fleet.processes.values():
                kill(process)
