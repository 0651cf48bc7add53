"""The invariants of the drills, as docs/internals/guarantees.md states them. Each one yields its violations."""

import asyncio
import collections
import dataclasses
import math
import time

from netns.drills.clients import PING
from netns.drills.plan import ENTRIES, RATE, REPLICAS, SETTLE_TIME, TUNNEL_TIMEOUT, Plan
from netns.drills.world import MAX_IDLE_CONNECTIONS

PHASES = ("before", "during", "after")
# For how many seconds the network or a busy machine may hold a request.
MAX_TRANSIT_TIME = 1
# For how many seconds the connections of a killed replica may stay open.
MAX_KILL_TIME = 0.1
MAX_EXTRA_DESCRIPTORS, MAX_EXTRA_MIB = MAX_IDLE_CONNECTIONS + 12, 24


@dataclasses.dataclass
class Record:
    """What happened in a drill."""

    plan: Plan
    requests: list
    tunnels: list
    # When each phase began and ended. Making the fault and repairing it belong to no phase.
    spans: dict = dataclasses.field(default_factory=dict)
    arrivals: list = dataclasses.field(default_factory=list)
    # What `check` has listed at any time since the fault.
    problems: list = dataclasses.field(default_factory=list)
    resources_before: dict = dataclasses.field(default_factory=dict)
    resources_after: dict = dataclasses.field(default_factory=dict)

    async def spend(self, phase, seconds):
        start = time.monotonic()
        await asyncio.sleep(seconds)
        self.spans[phase] = (start, time.monotonic())

    def sent(self, phase, entry=None, has_settled=True):
        """The requests of a phase, without those that the nodes had no time to prepare for."""
        start, end = self.spans[phase]
        if phase == "before":
            # The fault hits the requests that are under way.
            requests = [it for it in self.requests if it.ended < end]
        else:
            requests = self.requests
            if has_settled and not self.plan.fault.is_harmless:
                start += self.plan.settle_time if phase == "during" else SETTLE_TIME
        return [it for it in requests if start <= it.begun < end and entry in (None, it.entry)]

    def unserved(self):
        return [it for it in self.requests if it.begun >= self.spans["before"][0] and not it.is_served]

    def arrived(self):
        return [(self.requests[number], replica, at) for number, replica, at in self.arrivals if number != PING]


def are_few(part, whole):
    """A node tests an ejected target with real requests."""
    return len(part) <= max(3, 0.05 * len(whole))


def served(record):
    for phase in PHASES:
        for entry in ENTRIES:
            requests = record.sent(phase, entry)
            # An overloaded primary keeps the requests that fit into its queue.
            may_be_late = record.plan.fault.kind == "overload" and phase == "during"
            bad = [it for it in requests if not (it.is_served or (may_be_late and it.replica))]
            if record.plan.usable(entry, phase) and not are_few(bad, requests):
                yield f"{len(bad)} of {len(requests)} requests at {entry} failed or were late {phase} the fault"
    failed = [it for it in record.unserved() if it.error]
    if failed and record.plan.fault.is_harmless:
        yield f"a harmless change made {len(failed)} requests fail"
    reads = [it for it in failed if it.method == "GET"]
    if reads and record.plan.fault.kind == "kill" and len(record.plan.fault.victims) == 1:
        yield f"{len(reads)} GET requests failed because one replica was killed"
    if record.plan.fault.kind == "region":
        start, _ = record.spans["during"]
        # A write that was under way cannot be repeated.
        if lost := [it for it in failed if it.method == "GET" or it.begun > start + MAX_KILL_TIME]:
            yield f"the requests {[it.number for it in lost]} failed although another region was healthy"


def no_post_twice(record):
    posts = collections.Counter(request.number for request, _, _ in record.arrived() if request.method == "POST")
    if repeated := [number for number, count in posts.items() if count > 1]:
        yield f"the POST requests {repeated} arrived twice"


def once(record):
    yield from no_post_twice(record)
    fault = record.plan.fault
    # Only a relay can drop what has waited in a shared connection.
    if record.plan.protocol == "grpc" and any(end in REPLICAS for link in fault.links for end in link):
        return

    delays = {
        request.number: round(at - request.ended, 1)
        for request, replica, at in record.arrived()
        if at > request.ended + MAX_TRANSIT_TIME
        and request.method != "GET"
        # A client that gives up has got no answer, and a frozen replica has already held its requests.
        and request.error != "timeout"
        and not (fault.kind == "freeze" and replica in fault.victims)
    }
    if delays:
        yield f"the requests {list(delays)} arrived up to {max(delays.values())} s after their answer"


def standby(record):
    plan = record.plan
    numbers = {request.number for request, replica, _ in record.arrived() if plan.target_of(replica).is_standby}
    for entry in ENTRIES:
        had_primary = plan.usable(entry, "during", plan.primaries)
        # With `perTry`, the rule may ask for another target before a node knows a detour, or while TCP repeats packets.
        is_strict = had_primary and not (plan.timeouts == "perTry" and plan.fault.kind in ("cut", "loss", "large-packets"))
        for phase in PHASES:
            requests = record.sent(phase, entry, has_settled=not is_strict)
            count = sum(it.number in numbers for it in requests)
            if count and plan.usable(entry, phase, plan.primaries):
                yield f"the standby got {count} requests from {entry} {phase} the fault"


def stay(record):
    plan = record.plan
    if plan.policy == "hash" or plan.is_sticky:
        yield from users_stay(record)
    elif plan.policy != "first" and len(plan.primaries) == 2:
        yield from weights_hold(record)


def users_stay(record):
    plan = record.plan
    homes = {it.user: it.replica for it in record.sent("before") if it.replica}

    def has_moved(request, phase):
        home = homes[request.user]
        if plan.is_sticky:
            # A user who had to move once, at any node, has a new cookie.
            was_retried = plan.timeouts == "perTry" and plan.fault.links and not plan.fault.victims
            had_to_move = was_retried or any(home not in plan.usable(entry, "during") for entry in ENTRIES)
            return request.replica != home and (phase == "before" or not had_to_move)
        target = plan.target_of(home)
        usable = plan.usable(request.entry, phase, [target])
        if home in usable and plan.listed(target, phase) == target.replicas:
            return request.replica != home
        return bool(usable) and plan.target_of(request.replica) is not target

    for phase in PHASES:
        answered = [it for it in record.sent(phase) if it.replica and it.user in homes]
        moved = [it for it in answered if has_moved(it, phase)]
        if not are_few(moved, answered):
            yield f"{len(moved)} of {len(answered)} requests left their user's healthy target {phase} the fault"


def weights_hold(record):
    plan = record.plan
    first, second = plan.primaries
    # Targets with the same weight are one group, in which only `round_robin` ignores the load.
    if first.weight == second.weight and plan.shape != "pools" and plan.policy != "round_robin":
        return
    share = first.weight / (first.weight + second.weight)
    for phase in PHASES:
        entries = [it for it in ENTRIES if all(plan.usable(it, phase, [target]) for target in plan.primaries)]
        answered = [it for it in record.sent(phase) if it.replica and it.entry in entries]
        count = sum(plan.target_of(it.replica) is first for it in answered)
        standard_deviation = math.sqrt(len(answered) * share * (1 - share))
        if abs(count - share * len(answered)) > 4 * standard_deviation:
            yield f"{first.name} got {count} of {len(answered)} requests {phase} the fault, not {share:.0%}"


def tunnel(record):
    fault = record.plan.fault
    replaceable = [it for it in record.tunnels if record.plan.usable(it.entry, "during")]
    # The kernel of a frozen replica acknowledges packets.
    silent = [it for it in replaceable if it.longest_silence > TUNNEL_TIMEOUT and fault.kind != "freeze"]
    if silent:
        yield f"{len(silent)} connections were open and silent for up to {max(it.longest_silence for it in silent):.0f} s"
    closed = [it for it in record.tunnels if it.is_closed and it.replica not in fault.victims]
    if closed and (fault.victims or fault.is_harmless or fault.kind == "loss"):
        yield f"{len(closed)} healthy connections were closed"


def clean(record):
    for name, (descriptors, mib) in record.resources_after.items():
        descriptors_before, mib_before = record.resources_before[name]
        if descriptors > descriptors_before + MAX_EXTRA_DESCRIPTORS:
            yield f"{name} has {descriptors} descriptors, and had {descriptors_before}"
        if mib > mib_before + MAX_EXTRA_MIB:
            yield f"{name} uses {mib} MiB, and used {mib_before}"


def no_worse(unserved, unserved_beside):
    """Runs of the same program differ by the requests of a few seconds."""
    if unserved > 1.5 * unserved_beside + 2 * RATE:
        yield f"{unserved} requests failed or were late, and only {unserved_beside} with the other program"


def violations(record):
    return [(check.__name__, text) for check in (served, once, standby, stay, tunnel, clean) for text in check(record)]


def trace(record):
    """The rule, the fault, and the outcomes at each node for every two seconds since the fault."""
    plan = record.plan
    start, _ = record.spans["during"]
    rows = collections.defaultdict(lambda: {entry: collections.Counter() for entry in ENTRIES})
    for request in record.requests:
        outcome = request.error or "late"
        if request.is_served:
            outcome = f"{plan.target_of(request.replica).name}.{request.replica.split('.')[-1]}"
        rows[2 * math.floor((request.begun - start) / 2)][request.entry][outcome] += 1
    yield str(plan.rules("before"))
    yield str(plan.fault)
    for second, row in rows.items():
        cells = (" ".join([entry, *(f"{it}:{count}" for it, count in sorted(row[entry].items()))]) for entry in row)
        mark = "fault" if 0 <= second < plan.fault.seconds else ""
        yield f"{second:4} s {mark:5}  " + " ".join(cell.ljust(56) for cell in cells).rstrip()
