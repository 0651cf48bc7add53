"""The machines and servers of `whole_fleet/run.py` and `upgrade.py`.

They are those of `arrival/world.py`, with an orchestrator, a member of etcd and a client in each region, and
pebble as the CA. Only the nodes of `sin` reach the target of `sin`. No packet leaves the namespaces.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import sys
from pathlib import Path

from harness.waiting import wait_until
from netns.arrival.servers import UNBOUND, addresses, start_gdnsd
from netns.arrival.world import (
    ALL_NODES,
    NAME,
    NAME_SERVER,
    NODES,
    ROUTER,
    TARGETS,
    World,
    write,
)
from netns.network import machines, run
from netns.whole_fleet.target import PASSWORDS, PROTECTED, page_of

# In seconds. It is long, because some thirty servers may share two busy cores.
TIMEOUT = 90
ORCHESTRATORS = {"one": "192.0.2.5", "two": "198.51.100.5", "three": "203.0.113.5"}
CLIENTS = {"fra": "172.16.0.10", "iad": "172.17.0.10", "sin": "172.18.0.10"}
# A machine in `sin` for a node that joins later.
SPARE = "203.0.113.13"
STORE = "etcd://" + ",".join(f"{name}.example.com" for name in ORCHESTRATORS)
HOSTS = "".join(f"{address} {name}.example.com\n" for name, address in ORCHESTRATORS.items())
HOSTS += "".join(f"{address} edge-{region}.internal\n" for region in NODES for address in NODES[region])
HOSTS += f"{NAME_SERVER} ca.internal\n"


def say(*words):
    print("fleet:", *words, flush=True)


def replace_file(path, text):
    """A process that reads the file meanwhile gets the old or the new text."""
    new = path.with_name(path.name + ".new")
    new.write_text(text)
    new.replace(path)


def url_of(path):
    """Only protected pages get a password, because it would keep a response that is not `public` out of the cache."""
    user = f"anna:{PASSWORDS['anna']}@" if page_of(path) in PROTECTED else ""
    return f"https://{user}{NAME}{path}"


class Fleet(World):
    def __init__(self, made):
        super().__init__(made)
        # The files that the test shares with its targets and clients.
        self.shared = Path(self.operator.home, "shared")
        self.shared.mkdir()
        self.certificate = self.shared / "root.pem"
        self.orchestrators = {name: self.at[address] for name, address in ORCHESTRATORS.items()}

    def start_surroundings(self):
        """Starts everything that is not Tradewind, except for DNS, which needs ready nodes."""
        self.connect()
        for address, machine in self.at.items():
            if address not in CLIENTS.values():
                Path(f"/etc/netns/{machine.name}/resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
        for address in NODES["fra"] + NODES["iad"]:
            run("ip", "-n", self.at[address].name, "route", "add", "blackhole", TARGETS["sin"])
        program = Path(__file__).resolve().with_name("target.py")
        for address in TARGETS.values():
            self.at[address].starts(f"{sys.executable} {program} {self.shared}")
        for file in ("nodes", "limited-nodes"):
            replace_file(self.shared / file, " ".join(ALL_NODES))
        self.start_etcd()
        self.start_pebble()

    def start_etcd(self):
        members = ",".join(f"{name}=http://{address}:2380" for name, address in ORCHESTRATORS.items())
        for name, machine in self.orchestrators.items():
            peer, client = f"http://{machine.address}:2380", f"http://{machine.address}:2379"
            machine.starts(
                f"etcd --name {name} --data-dir ./etcd --initial-cluster {members} --listen-peer-urls {peer} "
                f"--initial-advertise-peer-urls {peer} --listen-client-urls {client} --advertise-client-urls {client} "
                "--auto-compaction-mode periodic --auto-compaction-retention 5m"
            )
        health = "curl -sf -m 5 http://one.example.com:2379/health"
        wait_until("etcd", lambda: "true" in (self.operator.tries(health) or ""), TIMEOUT)

    def start_pebble(self):
        machine = self.name_server
        machine.does(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca.internal "
            "-addext subjectAltName=DNS:ca.internal -addext basicConstraints=CA:false -keyout ca.key -out ca.pem"
        )
        settings = {"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443}
        settings |= {"certificate": "ca.pem", "privateKey": "ca.key"}
        write(machine, "pebble.json", json.dumps({"pebble": settings}))
        machine.starts("env PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json -strict")
        fetch = f"curl -sf --cacert ca.pem -o {self.certificate} https://ca.internal:15000/roots/0"
        wait_until("pebble", lambda: machine.tries(fetch) is not None, TIMEOUT)
        for orchestrator in self.orchestrators.values():
            shutil.copy(f"{machine.home}/ca.pem", orchestrator.home)

    def start_dns(self):
        """Starts gdnsd with the configuration of the guide, and a resolver at each client."""
        start_gdnsd(self)
        for region, address in CLIENTS.items():
            if (machine := self.at[address]) is not self.client:
                machine.starts(f"unbound -d -c {write(machine, 'unbound.conf', UNBOUND)}")
            self.wait_for_dns(region, region)

    def wait_for_dns(self, client_region, region):
        client, dig = self.at[CLIENTS[client_region]], f"dig +short +tries=1 +time=1 {NAME}"
        wait_until(f"{client_region} resolves to {region}", lambda: addresses(client.tries(dig)) == NODES[region], TIMEOUT)

    def start_orchestrators(self):
        """The first one creates the keys of the cluster."""
        self.start_orchestrator("one")
        self.copy_keys()
        self.start_orchestrator("two")
        self.start_orchestrator("three")

    def start_orchestrator(self, name):
        machine = self.orchestrators[name]
        flags = f"--store {STORE} --advertise {name}.example.com --acme https://ca.internal:14000/dir --acme-ca ca.pem"
        self.processes[machine.address] = self.start_orchestrator_on(machine, flags, TIMEOUT)

    def stop_orchestrator(self, name):
        process = self.processes[ORCHESTRATORS[name]]
        process.terminate()
        assert process.wait(TIMEOUT) == 0, f"the orchestrator {name} has ended with {process.returncode}"

    def copy_keys(self):
        for name in ("two", "three"):
            directory = Path(self.orchestrators[name].home, "orchestrator")
            directory.mkdir(mode=0o700, exist_ok=True)
            for key in ("cluster.key", "authority.key"):
                shutil.copy(f"{self.operator.home}/orchestrator/{key}", directory)

    def hot_restart(self, address):
        """Starts a second process with the same flags, and waits until the first one has ended."""
        old = self.processes[address]
        self.start_node(address)
        assert old.wait(TIMEOUT) == 0, f"the old process at {address} has ended with {old.returncode}"
        assert self.processes[address].poll() is None, f"the new process at {address} has ended"

    def apply(self, rules, options="--wait=all"):
        self.operator.does(f"tradewind apply {write(self.operator, 'rules.json', json.dumps(rules)).name} {options}")

    def users(self):
        """The lines for `basicAuth.users`."""
        return [
            self.operator.does(f"echo {password} | tradewind password {user}").strip()
            for user, password in PASSWORDS.items()
        ]

    def connected_nodes(self):
        return [node for node in self.report("status").get("nodes", []) if node["connected"]]

    def wait_for_nodes(self, count):
        wait_until(f"{count} connected nodes", lambda: len(self.connected_nodes()) == count, TIMEOUT)

    def wait_for_rollout(self, rule):
        def has_completed():
            status = self.operator.tries(f"tradewind rollout status {rule}") or ""
            assert "reverted" not in status and "rolled back" not in status, status
            # The row below the heading is the rule's newest rollout.
            return any("completed" in row for row in status.strip().splitlines()[1:2])

        try:
            wait_until("the end of the rollout", has_completed, 2 * TIMEOUT)
        finally:
            say(self.operator.said.strip())

    def wait_until_all_is_well(self):
        try:
            wait_until("all is well", lambda: "all well" in (self.operator.tries("tradewind check") or ""), TIMEOUT)
        finally:
            say(self.operator.said.strip())

    def nodes(self):
        """The addresses of the nodes that serve clients."""
        return (self.shared / "nodes").read_text().split()

    def get(self, address, paths):
        """Asks one node. Returns the JSON line of each response, with its `Cache-Status` in `cache`."""
        urls = " ".join(f"'{url_of(path)}'" for path in paths)
        output = self.client.tries(
            f"curl -sSi --fail-with-body --fail-early -m 30 --cacert {self.certificate} "
            f"--resolve {NAME}:443:{address} {urls}"
        )
        assert output, f"{paths} at {address}: {self.client.said}"
        responses = []
        for path, response in zip(paths, output.split("HTTP/2 ")[1:], strict=True):
            head, _, body = response.partition("\n\n")
            cache = ", ".join(re.findall(r"^cache-status: (.*)", head, re.MULTILINE))
            responses.append({**json.loads(body.partition("\n")[0]), "node": address, "path": path, "cache": cache})
        return responses

    def get_everywhere(self, paths):
        """The newest node is asked first, because it is the most likely to lag behind."""
        return [response for address in reversed(self.nodes()) for response in self.get(address, paths)]

    def served_certificate(self, address):
        """The serial number of the certificate that a node serves, if the CA has signed it."""
        connect = f"openssl s_client -connect {address}:443 -servername {NAME} -CAfile {self.certificate}"
        return self.client.tries(f"{connect} -verify_return_error | openssl x509 -noout -serial")

    def order_certificate(self):
        self.operator.does(f"tradewind certificate add {NAME}")
        self.wait_for_certificate()

    def wait_for_certificate(self, former=None):
        def is_served():
            return all(self.served_certificate(address) not in (None, former) for address in self.nodes())

        wait_until("all nodes serve a new certificate", is_served, TIMEOUT)

    def keep_logs(self, directory):
        directory.mkdir(parents=True, exist_ok=True)
        for address, machine in self.at.items():
            for _, log in machine.running:
                shutil.copy(log, directory / f"{address}.{Path(log).name}")


@contextlib.contextmanager
def fleet_of(binary, logs=None):
    """Yields a `Fleet` whose surroundings run. At the end, the logs of all processes are copied to `logs`."""
    os.environ["PATH"] += ":/usr/sbin"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("fleet: terminated"))
    everybody = [ROUTER, NAME_SERVER, SPARE, *ALL_NODES, *ORCHESTRATORS.values(), *CLIENTS.values(), *TARGETS.values()]
    with machines(os.path.abspath(binary), everybody, [HOSTS] * len(everybody)) as made:
        fleet = Fleet(made)
        try:
            fleet.start_surroundings()
            yield fleet
        finally:
            if logs:
                fleet.keep_logs(logs)
            fleet.kill_all()
