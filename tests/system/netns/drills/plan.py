"""What a seed stands for: a rule, a fault, and which replicas each node can still use. Nothing here does I/O."""

import dataclasses
import itertools
import random

HOST, PORT = "shop.example", 9000
# The machine of the orchestrator, the users and the replicas, which all have addresses of their own.
HUB = "10.202.0.1"
NODES = {"fra1": "10.202.0.2", "sin1": "10.202.0.3", "sin2": "10.202.0.4", "iad1": "10.202.0.5"}
# The nodes that have clients. The primaries are in sin, and the standby is in fra.
ENTRIES = ("fra1", "sin1")
RELAYS = ("sin1", "sin2")
USERS = [f"10.202.0.{number}" for number in range(20, 41)]
REPLICAS = [f"10.202.0.{number}" for number in range(100, 112)]

# The seconds that the nodes have after a fault or a repair, and those in which they are judged afterwards.
SETTLE_TIME, JUDGED_TIME = 15, 7
TUNNEL_TIMEOUT = 30
# Requests a second, for all nodes together.
RATE, LOW_RATE = 20, 2
# The default limits of a node for a response and for a connection, in seconds.
RESPONSE_LIMIT, CONNECT_LIMIT = 60, 20
PAGES = ["/", "/cart", "/search", "/help", "/account"]

TIMEOUTS = {
    "default": {},
    "request": {"timeouts": {"request": "6s"}},
    "perTry": {"timeouts": {"perTry": "3s"}, "retry": {"on": ["connect_failure", "502", "504"]}},
    # This expires before a comparison of the paths has ended.
    "short perTry": {"timeouts": {"perTry": "1s"}, "retry": {"on": ["connect_failure", "502", "504"]}},
}


@dataclasses.dataclass
class Target:
    """An address, a name or a pool."""

    name: str
    replicas: list
    weight: int = 1
    is_standby: bool = False
    region: str = "sin"


@dataclasses.dataclass
class Fault:
    kind: str
    seconds: int
    # The replicas that fail or leave, and those that take their place.
    victims: list = dataclasses.field(default_factory=list)
    successors: list = dataclasses.field(default_factory=list)
    # The pairs of a source and a destination whose packets are dropped if they meet the condition of nftables.
    links: list = dataclasses.field(default_factory=list)
    condition: str = ""
    node: str = ""

    @property
    def is_harmless(self):
        return self.kind in ("hot-restart", "edit", "deployment")

    def separates(self, one, other):
        return self.kind != "loss" and ((one, other) in self.links or (other, one) in self.links)


class Plan:
    kind = "fault"
    rate = RATE
    # The seconds after which clients give up, and the paths that they ask for.
    patience = 10
    paths = ("/",)
    # The seconds before the fault, after it until the nodes are judged, and in which they are judged.
    time_before = 4
    settle_time = SETTLE_TIME
    judged_time = JUDGED_TIME

    def __init__(self, seed):
        rng = random.Random(seed)
        self.seed = seed
        self.protocol = rng.choice(["http", "http", "http", "grpc", "websocket", "passthrough"])
        # A generator of its own leaves the drills of the other seeds as they are.
        if self.protocol in ("websocket", "passthrough") and random.Random(f"tcp {seed}").random() < 1 / 3:
            self.protocol = "tcp"
        self.has_requests = self.protocol not in ("passthrough", "tcp")
        self.shape = rng.choice(["addresses", "names", "pools"])
        self.via = rng.choice([None, None, "region", "region", "region", "fallback"])
        self.policy = rng.choice(["latency", "latency", "least_requests", "round_robin", "first", "hash"])
        self.is_sticky = rng.random() < 0.25 and self.policy != "hash" and self.has_requests
        self.has_checks = rng.random() < 0.4
        self.timeouts = rng.choice(["default", "request", "perTry"] if self.has_requests else ["default", "request"])
        self.nodes = list(NODES if self.via else ENTRIES)
        unused = iter(REPLICAS)
        self.targets = self._draw_targets(rng, unused)
        self.fault = self._draw_fault(rng, unused)
        self._draw_lasting_event(random.Random(f"{self.kind} {seed}"))
        if self.timeouts == "perTry" and self.fault.kind == "cut-off":
            self.timeouts = random.Random(f"perTry {seed}").choice(["perTry", "short perTry"])
        changes_rules = any(self.rules(phase) != self.rules("before") for phase in ("during", "after"))
        self.loses_orchestrator = rng.random() < 0.25 and not changes_rules

    @property
    def has_tunnels(self):
        return self.protocol in ("websocket", "passthrough", "tcp")

    @property
    def primaries(self):
        return [target for target in self.targets if not target.is_standby]

    def _draw_targets(self, rng, unused):
        def replicas():
            return list(itertools.islice(unused, 1 if self.shape == "addresses" else rng.randint(1, 3)))

        names = rng.choice([["a", "b"], ["a", "b"], ["a", "b", "standby"], ["a", "standby"]])
        targets = [Target(name, replicas()) for name in names]
        if "standby" in names:
            targets[-1].is_standby, targets[-1].region = True, "fra"
        if "b" in names and rng.random() < 0.3:
            rng.choice(targets[:2]).weight = 3
        return targets

    def _draw_fault(self, rng, unused):
        kinds = ["kill", "freeze", "silent", "vanish", "cut", "loss", "cut-off", "hot-restart", "edit"]
        if self.has_requests:
            kinds += ["503"]
        if self.protocol == "tcp":
            kinds.remove("freeze")
        if self.shape != "addresses":
            kinds += ["restart", "deployment"]
        if self.via == "region":
            kinds += ["cut", "cut", "large-packets", "large-packets", "dead-relay", "dead-relay"]
        if self.via == "fallback":
            kinds += ["cut", "cut-off", "cut-off"]
        fault = Fault(rng.choice(kinds), TUNNEL_TIMEOUT + 3 if self.has_tunnels else SETTLE_TIME + JUDGED_TIME)
        # After a short fault, TCP still retransmits what a node has given up.
        if rng.random() < 0.2 or fault.is_harmless:
            fault.seconds = 9

        # The first target is hit, because every policy uses it. In a pool, each member is a target.
        first = self.targets[0].replicas
        hit = first if self.shape == "names" and rng.random() < 0.5 else first[:1]
        match fault.kind:
            case "kill" | "freeze" | "503":
                fault.victims = hit
            case "silent" | "vanish":
                fault.victims = hit
                fault.links = both_ways(NODES.values(), hit)
                fault.condition = "tcp flags syn" if fault.kind == "silent" else ""
            case "restart" | "deployment":
                fault.victims = hit if fault.kind == "restart" else first
                fault.successors = list(itertools.islice(unused, rng.randint(1, 3)))
            case "cut" | "loss" | "large-packets":
                self._draw_link(rng, fault, hit)
            case "cut-off":
                fault.node = rng.choice(RELAYS if self.via == "region" else ENTRIES)
                fault.links = both_ways([NODES[fault.node]], [it for to in self.primaries for it in to.replicas])
            case "dead-relay":
                fault.node = "sin2"
                # Either only the process dies, or its machine does.
                fault.links = rng.choice([[], both_ways([NODES["sin2"]], ["0.0.0.0/0"])])
            case "hot-restart":
                fault.node = rng.choice(ENTRIES)
        return fault

    def _draw_lasting_event(self, rng):
        """Sometimes replaces the fault with one that a node can only escape by failing over."""
        kinds = ["region", "stuck", "overload"] if self.protocol == "http" else ["region"]
        if rng.random() >= 0.15 * len(kinds):
            return
        self.timeouts = "default"
        self._draw_rate(rng)
        # A quiet node needs longer to collect the same number of requests.
        delay = 25 if self.rate == LOW_RATE else 0

        match kind := rng.choice(kinds):
            case "region":
                self._draw_regions(rng)
                hit = [it for it in self.targets if it.region == "sin"]
            case "stuck":
                self.patience, self.paths = rng.choice([10, 25, 30, 45, 120]), PAGES
                self.settle_time += min(self.patience, RESPONSE_LIMIT) + delay
                hit = self.primaries if self.targets[-1].is_standby and rng.random() < 0.5 else self.targets[:1]
                if self.policy == "first":
                    # Such a rule meets its stuck targets one after another.
                    self.settle_time += 10 * (sum(len(it.replicas) if self.shape == "pools" else 1 for it in hit) - 1)
            case _:
                self.patience = rng.choice([10, 15, 30, 120])
                self.settle_time += min(self.patience, CONNECT_LIMIT) + delay
                self.policy, self.is_sticky = "latency" if self.policy == "hash" else self.policy, False
                self.targets = [Target("a", REPLICAS[:1]), Target("standby", REPLICAS[1:2], is_standby=True, region="fra")]
                hit = self.primaries
        seconds = TUNNEL_TIMEOUT + 3 if self.has_tunnels else 0
        victims = [it for target in hit for it in target.replicas]
        self.fault = Fault(kind, max(seconds, self.settle_time + self.judged_time), victims)

    def _draw_rate(self, rng):
        if rng.random() < 0.4:
            self.rate, self.time_before, self.judged_time = LOW_RATE, 25, 20

    def _draw_regions(self, rng):
        """Two or three targets in sin, and one in fra that may be a standby."""
        unused = iter(REPLICAS)
        names = [*rng.choice(["ab", "abc"]), "other"]
        sizes = [1 if self.shape == "addresses" else rng.randint(1, 3) for _ in names]
        if self.shape == "pools":
            # Each member of a pool is a target, and a request tries at most six.
            sizes = [min(size, 5 // len(names[:-1])) for size in sizes]
        self.targets = [Target(name, list(itertools.islice(unused, size))) for name, size in zip(names, sizes, strict=True)]
        self.targets[-1].is_standby, self.targets[-1].region = rng.random() < 0.3, "fra"

    def _draw_link(self, rng, fault, hit):
        far_ends = [NODES[relay] for relay in RELAYS] if self.via == "region" else hit
        out = [(NODES["fra1"], end) for end in far_ends]
        back = [(end, NODES["fra1"]) for end in far_ends]
        fault.links = rng.choice([out, back, out + back])
        if fault.kind == "loss":
            fault.condition = f"numgen random mod 100 < {rng.choice([2, 5, 10] if self.via == 'region' else [2, 5])}"
        if fault.kind == "large-packets":
            fault.condition = "meta length > 1400"

    def target_of(self, replica):
        if replica in self.fault.successors:
            return self.targets[0]
        return next(target for target in self.targets if replica in target.replicas)

    def listed(self, target, phase):
        """The replicas that DNS or the rules name `before`, `during` or `after` the fault."""
        fault = self.fault
        is_replaced = phase == "after" or (phase == "during" and fault.kind == "deployment")
        if fault.successors and is_replaced and target is self.targets[0]:
            return [it for it in target.replicas if it not in fault.victims] + fault.successors
        return target.replicas

    def usable(self, entry, phase, targets=None):
        """The healthy replicas to which the rule gives this node a way."""
        replicas = [it for target in targets or self.targets for it in self.listed(target, phase)]
        if phase != "during":
            return replicas
        return [it for it in replicas if it not in self.fault.victims and self._has_way(entry, it)]

    def _has_way(self, entry, replica):
        # No fault takes away both relays, or the detour as well as the direct link.
        has_relays = self.via == "fallback" or (self.via == "region" and entry not in RELAYS)
        return has_relays or not self.fault.separates(NODES[entry], replica)

    def rules(self, phase):
        rule = {"match": {"hosts": [HOST]}, "targets": [], "balance": self._balance(), "health": self._health()}
        rule |= TIMEOUTS[self.timeouts]
        if not self.has_requests:
            rule["filters"] = [{self.protocol: {}}]
        if self.protocol == "tcp":
            rule["match"] = {"ports": ["shop"]}
        if self.fault.kind == "edit" and phase == "during":
            rule["limits"] = {"maxInFlight": 10_000}
        pools = []
        for target in self.targets:
            hosts = [f"{target.name}.test"] if self.shape == "names" else self.listed(target, phase)
            members = [self._member(target, host) for host in hosts]
            if self.shape == "pools":
                pools.append({"id": target.name, "data": {"pool": {"name": target.name}, "targets": members}})
            entry = {"pool": target.name} if self.shape == "pools" else members[0]
            rule["targets"].append(entry | {"weight": target.weight, "priority": int(target.is_standby)})
        return [*pools, {"id": "shop", "data": rule}]

    def _member(self, target, host):
        scheme = {"grpc": "h2c", "passthrough": "https", "tcp": "tcp"}.get(self.protocol, "http")
        member = {"url": f"{scheme}://{host}:{PORT}", "region": target.region}
        return member | {"via": self.via} if self.via else member

    def _balance(self):
        balance = {"policy": self.policy}
        if self.policy == "hash":
            balance["hash"] = {"header": "x-user"} if self.has_requests else {"clientIp": True}
        if self.is_sticky:
            balance["sticky"] = {"cookie": "at"}
        return balance

    def _health(self):
        # With the default intervals, a repaired target may rightly stay unused for longer than SETTLE_TIME.
        health = {"outlier": {"ejectFor": "10s"}}
        if self.has_checks:
            check = {"grpc": {}} if self.protocol == "grpc" else {"path": "/healthz"}
            health["active"] = (check if self.has_requests else {"tcp": True}) | {"interval": "3s"}
        return health

    def __str__(self):
        fault = self.fault
        targets = " ".join(f"{it.name}={len(it.replicas)}" for it in self.targets)
        words = [self.protocol, f"{self.shape} {targets}", f"via {self.via}" if self.via else "direct", self.policy]
        options = {
            "weights": any(target.weight > 1 for target in self.targets),
            "sticky": self.is_sticky,
            "low rate": self.rate == LOW_RATE,
            f"clients wait {self.patience} s": self.patience != type(self).patience,
            "checks": self.has_checks,
            "no orchestrator": self.loses_orchestrator,
            f"{self.timeouts} timeout": self.timeouts != "default",
        }
        words += [name for name, is_set in options.items() if is_set]
        subject = f"{len(fault.victims)} replicas" if fault.victims else fault.node
        return ", ".join(words) + f"; {self.kind}: " + " ".join(filter(None, [fault.kind, subject, f"for {fault.seconds} s"]))


class HarmlessPlan(Plan):
    """The rule of the same seed, with an unusual healthy workload or a passing pause in place of the fault."""

    kind = "harmless"
    # Clients usually outwait the timeouts of both proxies, because one that gives up is evidence of a fault.
    patience = 70
    # The nodes learn in this time how quick the requests usually are.
    time_before = 8

    def __init__(self, seed):
        super().__init__(seed)
        # With shorter timeouts, the rule itself would ask for failures and retries.
        self.timeouts = "default"
        self.loses_orchestrator = False

    def _draw_fault(self, rng, unused):
        kinds = ["gap", "gap", "freeze"]
        if self.has_requests:
            kinds += ["lock"]
        if not self.has_tunnels:
            kinds += ["slow-calls", "long-polls", "broken-client"]
        if self.protocol == "http":
            kinds += ["bursts"]

        match kind := rng.choice(kinds):
            case "gap":
                return Fault(kind, rng.randint(1, rng.choice([15, 45])), links=self._all_ways())
            case "freeze":
                return Fault(kind, rng.randint(1, 4), victims=self.targets[0].replicas[:1])
            case _:
                return Fault(kind, rng.randint(12, 20))

    def _draw_lasting_event(self, rng):
        """Sometimes replaces the event with one that resembles a stuck application, and that clients do not outwait."""
        if self.protocol != "http" or rng.random() >= 0.35:
            return
        self._draw_rate(rng)
        self.patience = 30
        if rng.random() < 0.5:
            self.fault = Fault("llm-calls", 45)
        else:
            self.paths = PAGES
            self.fault = Fault("long-lock", 45, [it for target in self.targets for it in target.replicas])

    def _all_ways(self):
        """The links without which at least fra1 reaches no replica."""
        replicas = [it for target in self.targets for it in target.replicas]
        if self.via == "region":
            return both_ways([NODES["fra1"]], [*replicas, *NODES.values()])
        return both_ways(NODES.values(), replicas)


def both_ways(these, those):
    return [pair for one in these for other in those for pair in [(one, other), (other, one)]]
