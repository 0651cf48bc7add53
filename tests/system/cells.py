#!/usr/bin/env python3
"""No request reaches another tenant's cell while one cell is stopped, frozen and deleted.

    tests/system/cells.py target/release/tradewind

Needs root, oauth2-proxy, openssl, ip and unshare. Everything runs on loopback in a new network namespace.

On one host a JWT selects the cell, and on the other a header of oauth2-proxy does. Each request has its tenant's cell
in the query, which nodes ignore and servers record. Half of the requests also carry forged identity headers.
"""

import collections
import dataclasses
import itertools
import json
import pathlib
import random
import signal
import sys
import threading
import time
import urllib.parse

from harness.checks import expect, require
from harness.fleet import Fleet
from harness.isolation import enter_network_namespace
from harness.ports import is_listening, loopback, split
from harness.processes import wait_until_started
from harness.targets import QuietHandler, TargetServer
from harness.traffic import Response, Traffic, request
from harness.waiting import timed_wait, wait_until
from oauth2_proxy import Issuer, service_command, signed_token

CELLS = ["eu1", "us1", "ap1"]
VICTIM = "us1"
# The target of the front rules, for clients without a cell.
LOBBY = "lobby"
SERVERS = {cell: [f"127.0.{number}.{it}:8080" for it in (1, 2)] for number, cell in enumerate(CELLS, 1)}
SERVERS[LOBBY] = ["127.0.9.1:8080"]
# The headers in which each front rule gets the organisation, the plan and the cell.
IDENTITY = {
    "api": ("x-org", "x-plan", "x-cell"),
    "app": ("x-auth-request-email", "x-auth-request-preferred-username", "x-auth-request-groups"),
}
FREE_QUOTA = 10
REQUESTS_PER_SECOND = 40
# The shares of GET requests whose first delivery fails or is slow, which causes retries and hedging.
FAULTS = {"error": 0.03, "delay": 0.02, "none": 0.95}
DELAY_SECONDS = 0.7
PATIENCE_SECONDS = 180


def serve(address, log):
    """Runs one server of a cell. The servers of a cell share their log."""

    class Handler(QuietHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_GET(self):
            self.rfile.read(int(self.headers.get("content-length", 0)))
            query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
            fault = None
            if query:
                is_first = query["fault"] != "none" and json.dumps(query) not in log.read_text()
                fault = query["fault"] if is_first else None
                with log.open("a") as file:
                    file.write(json.dumps(query) + "\n")

            if fault == "delay":
                time.sleep(DELAY_SECONDS)
            self.send_response(503 if fault == "error" else 200)
            self.send_header("x-served-by", log.stem)
            self.send_header("content-length", "0")
            self.end_headers()

        do_POST = do_GET

    TargetServer(Handler, *split(address))
    threading.Event().wait()


@dataclasses.dataclass(frozen=True)
class Tenant:
    rule: str
    org: str
    cell: str
    credentials: dict


@dataclasses.dataclass(frozen=True)
class Result:
    tenant: Tenant
    node: str
    method: str
    response: Response


def forged(org, plan, cell, separators="-_"):
    """The identity headers of both front rules, in each spelling."""
    return {
        name.replace("-", separator): value
        for names in IDENTITY.values()
        for name, value in zip(names, (org, plan, cell), strict=True)
        for separator in separators
    }


def front_rule(name, authentication):
    org, plan, cell = IDENTITY[name]
    limit = {"rate": f"{FREE_QUOTA}/day", "scope": "fleet", "key": {"identity": org}, "onlyFor": {plan: "free"}}
    dispatch = {"by": {"identity": cell}, "rules": {it: f"cell-{it}" for it in CELLS}}
    return {
        "match": {"hosts": [f"{name}.test"]},
        "filters": [authentication, {"rateLimit": limit}, {"dispatch": dispatch}],
        "targets": [f"http://{address}" for address in SERVERS[LOBBY]],
    }


def cell_rule(cell):
    return {
        "internal": {"from": list(IDENTITY)},
        "targets": [f"http://{address}" for address in SERVERS[cell]],
        "retry": {"attempts": 3, "on": ["connect_failure", "502", "503", "504"], "hedge": True},
        "timeouts": {"perTry": "3s", "request": "7s"},
        "health": {"active": {"path": "/healthz", "interval": "2s"}},
    }


class Deployment:
    """Three cells, an identity provider, oauth2-proxy, and a fleet with two nodes."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.issuer = Issuer(token_bytes=16)
        self.servers = {}
        self.numbers = itertools.count()

    def start(self):
        for cell in SERVERS:
            self.start_cell(cell)
        port = next(self.fleet.ports)
        command = [*service_command(port, self.issuer), "--cookie-refresh=0", "--cookie-secure=false"]
        wait_until_started(self.fleet.spawn("oauth2-proxy", command), lambda: is_listening(loopback(port)))

        self.fleet.start_orchestrator()
        self.apply_rules(loopback(port))
        for name in ("one", "two"):
            token = self.fleet.join_token(name, "fra")
            self.fleet.start_node(name, "--join", token, "--allow-target", "127.0.0.0/8", "--traffic-threads", "1")
        self.fleet.wait_for_nodes("is ready", lambda node: node.is_ready())

    def start_cell(self, cell):
        log = self.fleet.home / f"{cell}.requests"
        log.touch()
        commands = [[sys.executable, __file__, "--serve", address, log] for address in SERVERS[cell]]
        self.servers[cell] = [self.fleet.spawn(cell, command) for command in commands]
        wait_until(f"{cell} listens", lambda: all(map(is_listening, SERVERS[cell])))

    def apply_rules(self, login):
        claims = dict(zip(("org", "plan", "cell"), IDENTITY["api"], strict=True))
        jwt = {"keysUrl": f"{self.issuer.url}/keys", "issuer": self.issuer.url, "audience": ["api"]}
        forward_auth = {"rule": "login", "path": "/oauth2/auth", "copyHeaders": IDENTITY["app"]}
        rules = {
            "api": front_rule("api", {"jwt": jwt | {"copyClaims": claims}}),
            "app": front_rule("app", {"forwardAuth": forward_auth}),
            "login": {
                "match": {"hosts": ["app.test"], "any": [{"path": {"prefix": "/oauth2"}}]},
                "targets": [f"http://{login}"],
            },
            **{f"cell-{cell}": cell_rule(cell) for cell in CELLS},
        }
        self.fleet.run("apply", "-f", "-", given=json.dumps([{"id": id, "data": data} for id, data in rules.items()]))

    def tenant(self, rule, name, plan, cell):
        org = f"{name}@example.com"
        if rule == "api":
            claims = {"iss": self.issuer.url, "aud": "api", "org": org, "plan": plan, "exp": int(time.time()) + 3600}
            token = signed_token(claims if cell == LOBBY else claims | {"cell": cell})
            return Tenant(rule, org, cell, {"authorization": f"Bearer {token}"})

        groups = [] if cell == LOBBY else [cell]
        self.issuer.claims = {"sub": name, "email": org, "preferred_username": plan, "groups": groups}
        return Tenant(rule, org, cell, {"cookie": self.sign_in()})

    def sign_in(self):
        """Follows the redirects to the identity provider and back, and returns the session cookie."""
        node = self.fleet.nodes["one"].http_port
        path, cookies = "/oauth2/start", []
        for port in (node, self.issuer.server.port, node):
            response = request(port, "GET", path, {"host": "app.test", "cookie": "; ".join(cookies)})
            require(response.status == 302, f"signing in: {path}: {response}")
            cookies += [cookie.split(";")[0] for cookie in response.headers.get_all("set-cookie", [])]
            url = urllib.parse.urlsplit(response.headers["location"])
            path = f"{url.path}?{url.query}"
        return next(cookie for cookie in cookies if cookie.startswith("_oauth2_proxy="))

    def send(self, tenant, node, headers, method="GET", fault="none"):
        query = urllib.parse.urlencode({"id": next(self.numbers), "cell": tenant.cell, "fault": fault})
        headers = {"host": f"{tenant.rule}.test", **tenant.credentials, **headers}
        body = "order" if method == "POST" else None
        response = request(self.fleet.nodes[node].http_port, method, f"/orders?{query}", headers, body)
        return Result(tenant, node, method, response)

    def deliveries(self, cell):
        lines = (self.fleet.home / f"{cell}.requests").read_text().split("\n")[:-1]
        return [json.loads(line) for line in lines]

    def repeated(self, cell, fault):
        """How many requests with this fault the cell has received more than once."""
        counts = collections.Counter(it["id"] for it in self.deliveries(cell) if it["fault"] == fault)
        return sum(count > 1 for count in counts.values())

    def problems(self):
        return json.loads(self.fleet.attempt("check", "-o", "json").stdout)["details"]

    def failing_rules(self):
        return {rule for it in self.problems() if it["severity"] == "error" for rule in it.get("rules", [])}


def check_forged_headers(deployment, rule):
    def statuses(tenant, node, count, org, plan):
        """Claims another cell in each request, and another organisation unless `org` is given."""
        found = collections.Counter()
        for number, separators in zip(range(count), itertools.cycle(["-", "_", "-_"])):
            headers = forged(org or f"org-{number}", plan, VICTIM, separators)
            response = deployment.send(tenant, node, headers).response
            found[response.status, response.headers["x-served-by"]] += 1
        return dict(found)

    greedy, modest = (deployment.tenant(rule, name, "free", "eu1") for name in ("greedy", "modest"))
    paying = deployment.tenant(rule, "paying", "paid", "eu1")
    newcomer = deployment.tenant(rule, "newcomer", "paid", LOBBY)
    twice = 2 * FREE_QUOTA
    limited = {(200, "eu1"): FREE_QUOTA, (429, None): FREE_QUOTA}

    expect(f"{rule}: free plan that claims to pay", statuses(greedy, "one", twice, None, "paid"), limited)
    found = statuses(paying, "one", twice, modest.org, "free")
    expect(f"{rule}: paid plan that claims to be a free tenant", found, {(200, "eu1"): twice})
    expect(f"{rule}: that free tenant", statuses(modest, "one", twice, greedy.org, "free"), limited)
    expect(f"{rule}: no cell, but claims one", statuses(newcomer, "one", 3, None, "paid"), {(200, LOBBY): 3})

    # These are too few requests to use up a quota that the second node kept for itself.
    def is_refused():
        return statuses(greedy, "two", 1, None, "paid") == {(429, None): 1}

    timed_wait(f"{rule}: the other node refuses the free plan too", is_refused, FREE_QUOTA - 2, interval=1)


def steady_traffic(deployment, tenants):
    kinds = list(itertools.product(deployment.fleet.nodes, ("GET", "POST"), tenants))

    def send(number):
        node, method, tenant = kinds[number % len(kinds)]
        other = random.choice([cell for cell in CELLS if cell != tenant.cell])
        headers = random.choice([{}, forged("greedy@example.com", "free", other)])
        fault = random.choices(list(FAULTS), FAULTS.values())[0] if method == "GET" else "none"
        return deployment.send(tenant, node, headers, method, fault)

    return Traffic(send, REQUESTS_PER_SECOND)


def wait_for_victim(traffic, what, statuses):
    """Waits until both methods on both hosts at both nodes have got one of the statuses."""
    since = time.time()

    def is_complete():
        results = [it for it in traffic.results if it.tenant.cell == VICTIM and it.response.began > since]
        return len({(it.method, it.tenant.rule, it.node) for it in results if it.response.status in statuses}) == 8

    timed_wait(f"{VICTIM} {what}", is_complete, PATIENCE_SECONDS)


def observe_outage(deployment, traffic, what):
    wait_for_victim(traffic, f"fails while it is {what}", {502, 503, 504})

    def reports_requests():
        """Failed requests are reported later than failed health checks, and only they could blame a front rule."""
        return any("rule_fails" in json.dumps(problem) for problem in deployment.problems())

    timed_wait("`check` reports the failed requests", reports_requests, PATIENCE_SECONDS, 1)
    expect(f"rules with errors while {VICTIM} is {what}", deployment.failing_rules(), {f"cell-{VICTIM}"})


def observe_recovery(deployment, traffic):
    wait_for_victim(traffic, "serves again", {200})
    timed_wait("`check` reports no rule", lambda: not deployment.failing_rules(), PATIENCE_SECONDS, 1)


def disturb(deployment, traffic):
    def all_cells_repeat(fault):
        return lambda: all(deployment.repeated(cell, fault) for cell in CELLS)

    wait_for_victim(traffic, "serves", {200})
    timed_wait("each cell has got a retry", all_cells_repeat("error"), PATIENCE_SECONDS, 1)
    timed_wait("each cell has got a hedged request", all_cells_repeat("delay"), PATIENCE_SECONDS, 1)

    for server in deployment.servers[VICTIM]:
        deployment.fleet.stop(server, kill=True)
    observe_outage(deployment, traffic, "stopped")
    deployment.start_cell(VICTIM)
    observe_recovery(deployment, traffic)

    for server in deployment.servers[VICTIM]:
        server.send_signal(signal.SIGSTOP)
    observe_outage(deployment, traffic, "frozen")
    for server in deployment.servers[VICTIM]:
        server.send_signal(signal.SIGCONT)
    observe_recovery(deployment, traffic)

    # The servers are healthy again, so only the deletion can cause these failures.
    print(deployment.fleet.run("rule", "delete", f"cell-{VICTIM}"))
    wait_for_victim(traffic, "gets a 503 without its rule", {503})
    timed_wait("`check` reports the missing rule", deployment.failing_rules, PATIENCE_SECONDS, 1)
    print(deployment.fleet.attempt("check").stderr)


def verify(deployment, results):
    for cell in CELLS:
        statuses = collections.Counter(it.response.status for it in results if it.tenant.cell == cell)
        retried, hedged = (deployment.repeated(cell, fault) for fault in ("error", "delay"))
        print(f"{cell}: statuses {dict(statuses)}; {retried} errors and {hedged} slow requests were sent again")

    strays = [(cell, it) for cell in SERVERS for it in deployment.deliveries(cell) if it["cell"] != cell]
    expect("requests at another cell or at the front rules' target", strays, [])
    failures = [it for it in results if it.tenant.cell != VICTIM and it.response.status != 200]
    expect("failed requests of the other cells", [(it.tenant.org, it.method, it.response) for it in failures], [])


def main(binary):
    enter_network_namespace()
    with Fleet(binary, "cells") as fleet:
        deployment = Deployment(fleet)
        deployment.start()
        for rule in IDENTITY:
            check_forged_headers(deployment, rule)

        tenants = [deployment.tenant(rule, f"{rule}-{cell}", "paid", cell) for rule in IDENTITY for cell in CELLS]
        with steady_traffic(deployment, tenants) as traffic:
            disturb(deployment, traffic)
        verify(deployment, traffic.results)
    print("passed")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["--serve", address, log]:
            serve(address, pathlib.Path(log))
        case [binary]:
            main(binary)
        case _:
            sys.exit(__doc__)
