"""The machines and processes of one drill, and how a fault is made and repaired.

The switch drops packets, so neither end is told about a loss.
"""

import contextlib
import ctypes
import json
import multiprocessing
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from harness.namespaces import NamespaceFleet
from netns.drills.clients import HTTP_PORT, TCP_PORT, TLS_PORT
from netns.drills.plan import HUB, NODES, REPLICAS, USERS
from netns.drills.replica import DIRECTORY, LOCK, Replica
from netns.network import ID, PATIENCE, connected, machines, run

# Idle connections outlive a drill, so they are limited to tell them from a leak.
MAX_IDLE_CONNECTIONS = 24
# A fork is much cheaper than a new interpreter, but this process has threads.
PROCESSES = multiprocessing.get_context("forkserver")
PROCESSES.set_forkserver_preload(["netns.drills.run"])


@contextlib.contextmanager
def world(binary, plan, kind):
    """Only for the first process of new namespaces, whose end removes all files, networks and processes."""
    if os.getpid() != 1:
        raise SystemExit("drills: a drill needs its own namespaces, so start it without --isolated")
    run("mount", "--no-mtab", "-t", "tmpfs", "drill", "/run")
    for directory in (DIRECTORY, "/run/etc", "/run/overlay"):
        os.mkdir(directory)
    run("mount", "-t", "overlay", "-o", "lowerdir=/etc,upperdir=/run/etc,workdir=/run/overlay", "drill", "/etc")
    Path("/etc/nsswitch.conf").write_text("hosts: files\n")
    tempfile.tempdir = "/run"
    addresses = [HUB, *(NODES[name] for name in plan.nodes)]
    with machines(binary, addresses, [""] * len(addresses)) as (hub, *others):
        made = kind(plan, hub, dict(zip(plan.nodes, others, strict=True)))
        try:
            made.start()
            yield made
        finally:
            made.stop()


class World(NamespaceFleet):
    def __init__(self, plan, hub, node_machines):
        super().__init__(hub, [hub, *node_machines.values()])
        self.plan = plan
        self.hub = hub
        self.machines = node_machines
        self.orchestrator = None
        self.nodes = {}
        self.replicas = {}
        self.applied = None
        self.dropped_packets = None

    def start(self):
        self.enter_hub()
        (DIRECTORY / "journal").touch()
        self.hub.does(
            "openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=drill "
            f"-addext subjectAltName=DNS:drill.example -out {DIRECTORY}/tls.pem -keyout {DIRECTORY}/tls.key"
        )
        self.start_replicas([replica for target in self.plan.targets for replica in target.replicas])
        self.start_proxies()

    def start_proxies(self):
        self.orchestrator = self.start_orchestrator_on(self.hub, f"--advertise {HUB}")
        for name in self.machines:
            self.start_node(name, f"--join {self.join_token(name, name[:3])}")
        connected(self.hub, len(self.nodes))
        self.publish("before")

    def enter_hub(self):
        with open(f"/run/netns/{self.hub.name}") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0):
                raise OSError(ctypes.get_errno(), "cannot enter the network of the hub")
        commands = "".join(f"address add {address}/24 dev eth0\n" for address in USERS + REPLICAS)
        subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)

    def start_node(self, name, flags=""):
        ports = f"--port shop=:{TCP_PORT}" if self.plan.protocol == "tcp" else ""
        self.nodes[name] = self.machines[name].starts(
            f"tradewind node --data ./node --listen :{HTTP_PORT} --listen-tls :{TLS_PORT} --relay-listen :7600 "
            f"{ports} "
            f"--certificate {DIRECTORY}/tls.pem --traffic-threads 2 --hot-restart ./hot-restart "
            f"--max-idle-target-connections {MAX_IDLE_CONNECTIONS} --access-log {DIRECTORY}/{name}.access {flags}"
        )

    def start_replicas(self, addresses):
        for address in addresses:
            ready = PROCESSES.Event()
            replica = Replica(address, is_small=self.plan.fault.kind == "bursts")
            if self.plan.fault.kind == "overload" and address in self.plan.fault.victims:
                # While it is slow, it can serve half of the requests.
                process = PROCESSES.Process(target=replica.run_one_at_a_time, args=(2 / self.plan.rate, ready))
            else:
                process = PROCESSES.Process(target=replica.run, args=(self.plan.protocol, ready))
            process.start()
            self.replicas[address] = process
            if not ready.wait(PATIENCE):
                raise SystemExit(f"drills: the replica {address} does not start")

    def publish(self, phase):
        """Brings the names and the rules up to date."""
        plan = self.plan
        names = "".join(f"{it} {target.name}.test\n" for target in plan.targets for it in plan.listed(target, phase))
        for machine in self.machines.values():
            # One write of a constant length, so that a lookup never sees a part.
            with open(f"/etc/netns/{machine.name}/hosts", "r+") as hosts:
                hosts.write(names.ljust(512, "\n"))
        if (rules := plan.rules(phase)) != self.applied:
            (DIRECTORY / "rules.json").write_text(json.dumps(rules))
            self.hub.does(f"tradewind apply -f {DIRECTORY}/rules.json --now --wait=all")
            self.applied = rules

    def inject(self):
        fault = self.plan.fault
        if self.plan.loses_orchestrator:
            self.orchestrator.kill()
        if fault.links:
            drops = "".join(f"ip saddr {a} ip daddr {b} {fault.condition} counter drop\n" for a, b in fault.links)
            nft("table bridge fault { chain forward { type filter hook forward priority 0;\n" + drops + "}\n}")
        match fault.kind:
            # The connections of a silent replica end too, or the nodes would never send it a SYN.
            case "kill" | "restart" | "silent" | "region":
                self.signal_victims(signal.SIGKILL)
            case "freeze":
                self.signal_victims(signal.SIGSTOP)
            case "503":
                for address in fault.victims:
                    Replica(address).failure_mark.touch()
            case "stuck" | "long-lock" | "overload":
                for address in fault.victims:
                    Replica(address).slow_mark.touch()
            case "lock":
                LOCK.touch()
            case "deployment":
                self.start_replicas(fault.successors)
            case "dead-relay":
                self.nodes[fault.node].kill()
            case "hot-restart":
                self.start_node(fault.node)
        self.publish("during")

    def repair(self):
        fault = self.plan.fault
        if fault.links:
            self.dropped_packets = sum(map(int, re.findall(r"packets (\d+)", nft("list table bridge fault"))))
            nft("delete table bridge fault")
        match fault.kind:
            case "kill" | "restart" | "silent" | "region":
                self.start_replicas(fault.successors or fault.victims)
            case "freeze":
                self.signal_victims(signal.SIGCONT)
            case "503":
                for address in fault.victims:
                    Replica(address).failure_mark.unlink()
            case "stuck" | "long-lock" | "overload":
                for address in fault.victims:
                    Replica(address).slow_mark.unlink()
            case "lock":
                LOCK.unlink()
            case "deployment":
                self.signal_victims(signal.SIGKILL)
            case "dead-relay":
                self.start_node(fault.node)
        self.publish("after")

    def signal_victims(self, number):
        for address in self.plan.fault.victims:
            os.kill(self.replicas[address].pid, number)

    def problems(self):
        report = self.report("check")
        return report["details"] if report else []

    def resources(self):
        """The descriptors and the MiB of memory of each node."""
        used = {}
        for name, process in self.nodes.items():
            if process.poll() is not None:
                raise SystemExit(f"drills: {name} has ended with the status {process.returncode}")
            kib = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]
            used[name] = (len(os.listdir(f"/proc/{process.pid}/fd")), int(kib) // 1024)
        return used

    def processor_wait(self):
        """For how many seconds the most delayed thread of any node has waited for a processor, if the kernel says."""
        waits = [0]
        for process in self.nodes.values():
            for statistics in Path(f"/proc/{process.pid}/task").glob("*/schedstat"):
                with contextlib.suppress(OSError):
                    waits.append(int(statistics.read_text().split()[1]) / 1e9)
        return max(waits)

    def arrivals(self):
        """The number, the replica and the time of each message that has arrived."""
        lines = map(str.split, (DIRECTORY / "journal").read_text().splitlines())
        return [(int(number), replica, float(at)) for number, replica, at in lines]

    def save_logs(self, directory):
        shutil.copytree(DIRECTORY, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("tls.*"))
        for name, machine in self.machines.items():
            (directory / f"{name}.log").write_text("".join(Path(log).read_text() for _, log in machine.running))

    def stop(self):
        self.kill_all()
        for process in self.replicas.values():
            process.kill()


def nft(script):
    command = ["ip", "netns", "exec", f"{ID}-switch", "nft", script]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
