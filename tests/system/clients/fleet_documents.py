"""Fleet documents that a small real fleet does not produce, and a server that shows them.

The server passes every request on to a real orchestrator, which serves the dashboard's files, and
answers only the requests for the document itself.
"""

import contextlib
import http.server
import json
import math
import threading
import time
import urllib.error
import urllib.request
from collections import Counter

DAY = 86_400_000
REGIONS = ["fra", "iad", "sin"]
HOSTILE = "<img src=x onerror=alert(1)>'\"$(touch pwned)`id`\u202e" + "W" * 150


def history(now, steps):
    """900 requests/s in `steps` steps of ten seconds."""
    rates = [900 + 90 * math.sin(step / 7) for step in range(steps)]
    shares = {"2xx": 0.9, "3xx": 0.05, "4xx": 0.05, "5xx": 0}
    return {
        "stepMs": 10_000, "end": now, "requestsPerSecond": rates,
        "byStatus": {name: [rate * share for rate in rates] for name, share in shares.items()},
        "failedShare": [0] * steps, "refusedShare": [0.05] * steps,
        "p50Ms": [4] * steps, "p99Ms": [rate / 30 for rate in rates],
    }


def rule(name, host, rate, **more):
    return {"id": name, "version": 1, "hosts": [host], "paths": [], "action": "forward",
            "targets": [0], "requestsPerSecond": rate, "failedShare": 0, "refusedShare": 0,
            "p99Ms": 31, **more}


def healthy():
    """A fleet with every feature and the usual 401s."""
    now = int(time.time() * 1000)
    password = {"kind": "basicAuth", "from": "office", "text": "password"}
    limit = {"kind": "rateLimit", "from": "shop", "text": "100/min per client"}
    tls = {"state": "valid", "expiresAt": now + 60 * DAY}
    nodes = [{"name": f"{region}1", "region": region, "state": "live"} for region in REGIONS]
    nodes += [{"name": f"edge-fra-{number:010}", "region": "fra", "state": "live",
               "group": "edge-fra"} for number in range(197)]
    return {
        "source": {"kind": "orchestrator", "name": "shop", "grpcPort": 7400},
        "at": now, "ageMs": 0, "healthy": True, "position": {"revision": 12}, "problems": [],
        "traffic": {"requestsPerSecond": 900, "failedShare": 0, "refusedShare": 0.05, "p99Ms": 31},
        "refusals": [{"cause": "no_credentials", "rule": "office", "requestsPerSecond": 36},
                     {"cause": "no_rule", "requestsPerSecond": 9}],
        "history": history(now, 90),
        "regions": [{"name": name, "nodes": 201 if name == "fra" else 1, "attention": 0,
                     "requestsPerSecond": 300} for name in REGIONS],
        "targets": [{"url": f"http://{name}.shop.example:8080", "region": name, "state": "ok",
                     "requestsPerSecond": 285} for name in REGIONS],
        "flows": [{"region": name, "target": index, "share": 1, "requestsPerSecond": 285,
                   "latencyMs": 4} for index, name in enumerate(REGIONS)],
        "changes": [{"revision": 12, "at": now - 120_000, "author": "anna@laptop",
                     "message": "protect the wiki", "rules": [{"id": "office", "from": 0, "to": 1}],
                     "reached": 203, "nodes": 203, "afterMs": 170}],
        "nodes": nodes, "nodesTotal": 203,
        "groups": [{"name": "edge-fra", "region": "fra", "nodes": 200, "lost": 0, "attention": 0,
                    "tokenExpiresAt": now + 80 * DAY}],
        "rules": [
            rule("shop", "shop.example", 800, protection=[limit], tls=tls),
            rule("wiki", "wiki.example", 60, refusedShare=0.6, sites=["office"],
                 protection=[password], tls=tls),
            rule("office", "wiki.example", 60, refusedShare=0.6, action="site", targets=[],
                 protection=[password], rulesAffected=1, labels=[{"kind": "no_traffic"}]),
            {"id": "ready", "version": 1, "action": "ready", "paths": ["= /ready"]},
        ],
        "rulesTotal": 4,
        "certificates": [{"name": name, **tls} for name in ["shop.example", "wiki.example"]],
        "certificatesTotal": 2,
        "relays": [{"node": "sin1", "region": "sin", "address": "192.0.2.5:7600", "state": "live"}],
        "sources": [{"kind": "docker", "name": "build-host", "prefix": "docker-", "rules": 4,
                     "lastHeardAt": now - 4_000, "state": "live"}],
    }


def all_refused(cause="access"):
    """The site `office` refuses every client, and no problem says so yet."""
    fleet = healthy()
    fleet["traffic"]["refusedShare"] = 1
    fleet["trafficTone"] = "warn" if cause == "access" else "idle"
    fleet["refusals"] = [{"cause": cause, "rule": "office", "requestsPerSecond": 900}]
    for one in fleet["rules"][:3]:
        one["refusedShare"] = 1
    series = fleet["history"]
    for step in range(-12, 0):
        series["refusedShare"][step] = 1
        for name, rates in series["byStatus"].items():
            rates[step] = series["requestsPerSecond"][step] if name == "4xx" else 0
    return fleet


def incident():
    """Something is wrong with every part of the fleet."""
    fleet = all_refused()
    now = fleet["at"]
    fleet["healthy"] = False
    fleet["problems"] = [
        {"severity": "error", "kind": "refusals_rose", "rule": "office", "revision": 12,
         "text": "site office refuses all requests for shop and wiki since revision 12 by anna@laptop: "
                 "its access filter denies them; 5 % were refused before; the site has no "
                 "match.hosts, so it applies to every host",
         "title": "site office refuses all requests", "causes": ["its access filter denies them"],
         "evidence": ["5 % were refused before", "the site has no match.hosts, so it applies to every host"],
         "next": "if that is not intended, undo this change: tradewind rule delete office",
         "command": "tradewind rule delete office"},
        {"severity": "error", "kind": "node_gone", "text": "node iad1 is gone",
         "next": "if it does not come back: tradewind forget iad1"},
    ]
    fleet["regions"][1]["notReady"] = {"nodes": 1, "cause": "no_target"}
    fleet["regions"][2].update(requestsPerSecond=12, drained={
        "since": now - 600_000, "author": "ben@laptop", "message": "power work"})
    fleet["nodes"][0]["state"] = "provisional"
    for node in fleet["nodes"][3:43]:
        node.update(state="behind", detail="by 2 revisions")
    fleet["groups"][0].update(attention=40, lost=3, tokenExpiresAt=now + 3 * DAY)
    fleet["rules"][0]["tls"] = {"state": "expiring", "expiresAt": now + 5 * DAY}
    fleet["certificates"] += [
        {"name": "*.shop.example", "state": "failing", "nextAttemptAt": now + 300_000,
         "lastError": "the CA finds no TXT record at _acme-challenge.shop.example"},
        {"name": "old.example", "state": "expired", "expiresAt": now - 2 * DAY, "node": "fra1"},
    ]
    fleet["certificatesTotal"] = 4
    fleet["relays"][0].update(state="unreachable", detail="fra1 and iad1 cannot connect to it")
    fleet["sources"][0].update(state="silent", lastHeardAt=now - 420_000)
    return fleet


def large():
    """200 rules and 5,000 certificates, of which the last one has expired."""
    fleet = healthy()
    model = fleet["rules"][1]
    fleet["rules"] += [{**model, "id": f"customer-{number}"} for number in range(196)]
    fleet["certificates"] = [{**model["tls"], "name": f"c{number}.example"} for number in range(5000)]
    fleet["certificates"][-1].update(state="expired", expiresAt=fleet["at"] - 2 * DAY)
    fleet.update(rulesTotal=3000, certificatesTotal=9000, history=history(fleet["at"], 360))
    return fleet


def worldwide(regions):
    """Regions on three continents. Each has measured only some others, and the first one is large."""
    fleet = healthy()
    places = {f"region-{at}": (100 * (at % 3) + at, 60 * (at % 3 == 1) + at * 7 % 20) for at in range(regions)}
    fleet["regions"] = [{"name": name, "nodes": 2, "requestsPerSecond": 300} for name in places]
    fleet["regions"][0].update(nodes=500, conditions={"live": 499, "gone": 1})
    fleet["nodes"] = [{"name": f"{name}-node-{at}", "region": name} for name in places for at in range(2)]
    fleet["distances"] = [{"from": one, "to": other, "rttMs": math.dist(places[one], places[other])}
                          for at, one in enumerate(places) for other in list(places)[at + 1:at + 5]]
    fleet.update(targets=[], flows=[])
    return fleet


def with_long_names():
    """Three regions, whose nodes and targets are named as at a cloud provider."""
    fleet = healthy()
    regions = ["eu-central-1", "ap-southeast-2", "northamerica-northeast1"]
    fleet["regions"] = [{"name": name, "nodes": 2, "requestsPerSecond": 300} for name in regions]
    fleet["nodes"] = [{"name": f"edge-{name}-7f9c{at}", "region": name, "state": "live"}
                      for name in regions for at in range(2)]
    fleet["nodes"][0]["state"] = "gone"
    for target, name in zip(fleet["targets"], regions, strict=True):
        target.update(url=f"http://storefront.{name}.example:8080", region=name)
    fleet.update(flows=[], regionFlows=[{"from": regions[0], "to": regions[1], "requestsPerSecond": 120}])
    return fleet


def hostile():
    """Markup, shell syntax and invisible characters in every text that comes from outside."""
    texts = {"id", "name", "node", "region", "group", "rule", "from", "text", "next", "detail", "url",
             "author", "message", "lastError", "address", "prefix", "cause", "hosts", "sites"}

    def spoil(value, key=None):
        if isinstance(value, dict):
            return {name: spoil(inner, name) for name, inner in value.items()}
        if isinstance(value, list):
            return [spoil(inner, key) for inner in value]
        return value + HOSTILE if isinstance(value, str) and key in texts else value

    return spoil(incident())


def basic():
    """The healthy fleet without optional features, and before any node has reported refusals."""
    optional = {"refusals", "refusedShare", "byStatus", "sites", "protection", "rulesAffected", "tls",
                "certificates", "certificatesTotal", "relays", "sources", "groups", "group"}

    def without(value):
        if isinstance(value, dict):
            return {name: without(inner) for name, inner in value.items() if name not in optional}
        return [without(inner) for inner in value] if isinstance(value, list) else value

    return without(healthy())


def with_summaries(fleet):
    """Adds the keys that a real server derives from its nodes and targets."""
    nodes = [{"condition": node.get("state", "live"), **node} for node in fleet.get("nodes", [])]

    def conditions(region):
        """Counts the nodes that the document does not list as live."""
        listed = [node["condition"] for node in nodes if node["region"] == region["name"]]
        others = Counter(condition for condition in listed if condition != "live")
        return +Counter({"live": region["nodes"] - others.total(), **others})

    def targets_in(region):
        targets = [target for target in fleet["targets"] if target["region"] == region]
        return {"region": region, "states": Counter(target["state"] for target in targets),
                "requestsPerSecond": sum(target["requestsPerSecond"] for target in targets)}

    regions = [{"conditions": conditions(region), **region} for region in fleet.get("regions", [])]
    target_regions = dict.fromkeys(target["region"] for target in fleet.get("targets", []))
    return {**fleet, "nodes": nodes, "regions": regions,
            "regionTargets": [targets_in(region) for region in target_regions]}


class Handler(http.server.BaseHTTPRequestHandler):
    """Without a stream of events, the dashboard asks for the document again and again."""

    def do_GET(self):
        status, headers, body = self.answer()
        self.send_response(status)
        for name in ["content-type", "content-security-policy"]:
            if name in headers:
                self.send_header(name, headers[name])
        self.end_headers()
        with contextlib.suppress(ConnectionError):
            self.wfile.write(body)

    def answer(self):
        if self.path.split("?")[0] == "/v1/fleet":
            return 200, {}, json.dumps(with_summaries(self.server.document)).encode()
        if self.path == "/v1/fleet/events":
            return 404, {}, b""
        try:
            response = urllib.request.urlopen(self.server.orchestrator + self.path, timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.headers, response.read()

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def server(orchestrator):
    """Serves the dashboard of this URL at `url`, with whatever is assigned to `document`."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as running:
        running.orchestrator, running.document = orchestrator, {}
        running.url = f"http://127.0.0.1:{running.server_port}/"
        thread = threading.Thread(target=running.serve_forever)
        thread.start()
        try:
            yield running
        finally:
            running.shutdown()
            thread.join()
