"""The drills in which nothing is broken: their workloads, and the harm that a proxy does in them."""

import asyncio
import collections
import itertools

from netns.drills.clients import Clients
from netns.drills.invariants import Record, no_worse
from netns.drills.plan import ENTRIES, SETTLE_TIME, USERS
from netns.drills.replica import BROKEN

SLOW_CALL_TIME, LLM_CALL_TIME, POLL_TIME, WIDGET_TIME = 15, 45, 25, 0.3
# A gap of this length can fail two health checks in a row.
TWO_CHECKS_TIME = 4
# This user loads the pages that make many calls at once.
PAGE_USER = USERS[-1]
# Each of two nodes sends one read to each of up to six other replicas.
MAX_TESTS = 12
CUT = "connections were cut"


async def exercise(plan, fleet):
    clients = Clients(plan)
    record = Record(plan, clients.requests, clients.tunnels)
    traffic = asyncio.create_task(clients.run())
    await clients.warm_up()
    tunnels = await clients.open_tunnels()
    await record.spend("before", plan.time_before)

    await asyncio.to_thread(fleet.inject)
    unusual = asyncio.create_task(workload(plan.fault, clients))
    await record.spend("during", plan.fault.seconds)
    clients.slow_users = {}
    await asyncio.to_thread(fleet.repair)
    await record.spend("after", SETTLE_TIME)

    clients.stopping.set()
    await asyncio.gather(traffic, unusual, *tunnels)
    record.arrivals = fleet.arrivals()
    return record


async def workload(fault, clients):
    match fault.kind:
        case "slow-calls":
            clients.slow_users = dict.fromkeys(USERS, ("/", SLOW_CALL_TIME))
        case "llm-calls":
            clients.slow_users = dict.fromkeys(USERS, ("/", LLM_CALL_TIME))
        case "long-polls":
            clients.slow_users = dict.fromkeys(USERS[::2], ("/poll", POLL_TIME))
        case "bursts":
            await load_pages(clients, fault.seconds, interval=15, calls=30, work=WIDGET_TIME)
        case "broken-client":
            await load_pages(clients, fault.seconds, interval=3, calls=8, work=BROKEN)


async def load_pages(clients, seconds, interval, calls, work):
    async with asyncio.TaskGroup() as tasks:
        for _, entry in zip(range(0, seconds, interval), itertools.cycle(ENTRIES), strict=False):
            for number in range(calls):
                tasks.create_task(clients.send(entry, PAGE_USER, f"/api/{number}", work))
            await asyncio.sleep(interval)


def harm(record):
    """What the proxy has failed, repeated, cut and moved since the warm-up."""
    plan = record.plan
    start, _ = record.spans["before"]
    requests = [it for it in record.requests if it.begun >= start]
    if plan.fault.kind == "broken-client":
        # A node may test another target with the requests of that client.
        requests = [it for it in requests if it.user != PAGE_USER]

    arrivals = collections.Counter(number for number, _, _ in record.arrivals)
    repeated = [it for it in requests if arrivals[it.number] > 1]
    if plan.via == "fallback":
        # Only here can another path work while the first one still waits.
        repeated = [it for it in repeated if it.method != "GET"]

    if plan.fault.kind == "gap" and plan.has_checks and plan.fault.seconds >= TWO_CHECKS_TIME:
        # The rule itself takes targets out of service, at moments that depend on the phase of each check.
        requests = []

    homes = {it.user: it.replica for it in record.sent("before")}
    moved = [it for it in requests if it.replica and is_moved(plan, it.replica, homes[it.user])]
    if plan.fault.kind == "long-lock":
        # Once clients give up, a node tests another target with a few reads.
        _, end = record.spans["during"]
        tests = [it for it in moved if it.method == "GET" and it.begun < end][:MAX_TESTS]
        moved = [it for it in moved if it not in tests]

    return {
        "requests failed": sum(bool(it.error) for it in requests),
        "requests were repeated": len(repeated),
        "requests were moved": len(moved),
        CUT: sum(it.is_closed for it in record.tunnels),
    }


def is_moved(plan, replica, home):
    """Whether a request has left what its rule binds it to. Steering a free request is no harm."""
    if plan.policy == "hash" or plan.is_sticky:
        return replica != home
    if plan.policy == "first":
        return plan.target_of(replica) is not plan.targets[0]
    return plan.target_of(replica).is_standby


def violations(own, of_haproxy):
    """Where HAProxy harms requests too, the counts depend on timing as much as those of two releases."""
    for what, count in own.items():
        peer = of_haproxy[what]
        is_exact = peer == 0 or what == CUT
        if count > peer and (is_exact or any(no_worse(count, peer))):
            yield f"{count} {what}, and {peer} with HAProxy"
