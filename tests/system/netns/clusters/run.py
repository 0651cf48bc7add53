#!/usr/bin/env python3
"""One service in two Kubernetes clusters, set up with the commands of docs/guides/several-clusters.md.

Usage: tests/system/netns/clusters/run.py BINARY

Two real API servers share one etcd. Each region is a network namespace with a node, a `sync` and pods, and both
regions use the same pod addresses. A packet between them takes 20 ms. No kubelet runs: the pods are processes, and
this script writes their EndpointSlices.

Needs root, ip, ethtool, curl, openssl, etcd and kube-apiserver.
"""

import contextlib
import json
import os
import signal
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from harness.waiting import wait_until
from netns.clusters.world import (
    CONTROL,
    GATEWAY_GROUP,
    PROGRAMS,
    Cluster,
    far_away,
    start_etcd,
)
from netns.network import connected, machines

INGRESSES = {
    "shop": {},
    "near": {"tradewind.dev/regions": "own-first"},
    "local": {"tradewind.dev/regions": "own"},
    "retried": {"nginx.ingress.kubernetes.io/proxy-next-upstream": "error http_502", "nginx.ingress.kubernetes.io/proxy-next-upstream-tries": "5"},
    "editor": {"nginx.ingress.kubernetes.io/affinity": "cookie"},
}
LOADED_HOSTS = ("shop.example.com", "near.example.com")
TERMINATING = {"ready": False, "serving": True, "terminating": True}


def report(text):
    print(f"clusters: ok: {text}", flush=True)


@contextlib.contextmanager
def load(*clusters, hosts=LOADED_HOSTS):
    """Sends GETs in each region, of which none may fail. Afterwards, the result has the requests of each region."""
    results, clients = {}, []
    for cluster in clusters:
        path = f"{cluster.machine.home}/load.json"
        with contextlib.suppress(FileNotFoundError):
            os.remove(path)
        clients.append((cluster.region, path, cluster.machine.starts(f"{PROGRAMS} load {path} {' '.join(hosts)}")))
        wait_until("the clients", lambda path=path: os.path.exists(path))
    yield results
    for region, path, process in clients:
        process.terminate()
        process.wait()
        with open(path) as file:
            results[region] = [json.loads(line) for line in file]
        failed = [request for request in results[region] if request["status"] != 200]
        assert results[region] and not failed, f"{len(failed)} of {len(results[region])} failed in {region}: {failed[:3]}"


def last_use(requests, pods):
    """When the last request was sent that one of these pods answered."""
    return max((request["sent"] for request in requests if request["body"] in pods), default=0)


def start_orchestrator(control):
    process = control.starts(f"tradewind orchestrator --data ./orchestrator --advertise {CONTROL}")
    wait_until("the orchestrator", lambda: control.tries("tradewind status"))
    return process


def rules(control):
    return {rule["id"]: rule for rule in json.loads(control.does("tradewind rule list -o json"))}


def route_versions(control):
    return {name: rule["version"] for name, rule in rules(control).items() if "-default." in name}


def wait_for_own_pods(*clusters):
    for cluster in clusters:
        for name in INGRESSES:
            wait_until(f"{name} from a pod in {cluster.region}", lambda at=cluster, name=name: at.get(name) in at.pods)


def requests_stay_in_their_region(fra, iad):
    with load(fra, iad) as results:
        time.sleep(20)
    for region, requests in results.items():
        for host, least in zip(LOADED_HOSTS, (0.99, 1), strict=True):
            own = [request["body"].startswith(region) for request in requests if request["host"] == host]
            assert sum(own) >= least * len(own), f"{sum(own)} of {len(own)} requests for {host} stay in {region}"
            report(f"{sum(own)} of {len(own)} requests for {host} stay in {region}")


def one_cluster_loses_its_pods(fra, iad):
    with load(fra, iad) as results:
        time.sleep(1)
        fra.set_conditions(fra.pods, ready=False)
        unready = time.time()
        time.sleep(3)
    delay = last_use(results["fra"], fra.pods) - unready
    assert last_use(results["fra"], fra.pods), "the pods were in use before"
    assert delay < 1, f"the last request to an unready pod was sent after {delay:.2f} s"
    assert last_use(results["fra"], iad.pods) > unready + 2
    assert fra.get("local") is None and iad.get("local") in iad.pods, "`own` uses no other region"
    report(f"fra uses iad {delay:.2f} s after its pods became unready, and no GET fails")

    fra.set_conditions(fra.pods, ready=True)
    wait_for_own_pods(fra)
    # Each pod can cost two attempts: its kept connection breaks, and a new one is refused.
    with load(fra, iad, hosts=["retried.example.com"]) as results:
        time.sleep(1)
        fra.remove_pods(list(fra.pods))
        time.sleep(2)
    report(f"none of {len(results['fra'])} GETs in fra fails when both its pods are killed, with five attempts")


def no_cluster_has_pods(control, fra, iad):
    check = lambda: control.tries("tradewind check || echo exit $?")
    assert "exit" not in check(), control.said
    iad.set_conditions(iad.pods, ready=False)
    wait_until("requests fail", lambda: fra.get("shop") is None)
    wait_until("`check` ends with 3", lambda: "exit 3" in check())
    assert "shop" in control.said, control.said
    report("`check` ends with 3 only when neither cluster has a pod")
    iad.set_conditions(iad.pods, ready=True)
    fra.add_pod()
    fra.add_pod()
    wait_for_own_pods(fra, iad)


def pods_are_replaced(cluster, other, when, seconds_serving=5):
    """Each pod serves for a while after it has become unready, as with a `preStop` hook."""
    unready = {}
    with load(cluster, other) as results:
        for pod in list(cluster.pods):
            cluster.add_pod()
            cluster.set_conditions([pod], **TERMINATING)
            unready[pod] = time.time()
            time.sleep(seconds_serving)
            cluster.remove_pods([pod])
        time.sleep(1)
    requests = results[cluster.region]
    # Retries would hide a pool that is out of date.
    delay = max(last_use(requests, [pod]) - at for pod, at in unready.items())
    assert delay < seconds_serving - 0.5, f"a pod was in use {delay:.2f} s after it became unready"
    assert cluster.get("local") in cluster.pods
    report(f"none of {len(requests)} requests fails while pods are replaced {when}; they leave within {delay:.2f} s")


def pool_at(node, cluster):
    """The names of the pods of a cluster that a node knows, and where that version comes from."""
    command = f"tradewind rule get {cluster.region}-pool.default.shop.80 -o json --node http://127.0.0.1:7500 --token-file sync.token"
    rule = json.loads(node.machine.tries(command))
    pods = {f"{cluster.region}-{target['url'].split('.')[-1].split(':')[0]}" for target in rule["data"].get("targets", [])}
    return pods, rule["origin"].split(":")[0]


def pools_reach_all_nodes(fra, iad, origin):
    for node in (fra, iad):
        wait_until(f"the pods of fra at {node.region} from the {origin}", lambda node=node: pool_at(node, fra) == (set(fra.pods), origin))


def pods_are_replaced_without_an_orchestrator(control, orchestrator, fra, iad):
    orchestrator.send_signal(signal.SIGSTOP)
    try:
        # Before each write, the node waits for the orchestrator's health check.
        pods_are_replaced(fra, iad, "with the orchestrator frozen", seconds_serving=15)
    finally:
        orchestrator.send_signal(signal.SIGCONT)
    pools_reach_all_nodes(fra, iad, "ledger")

    orchestrator.terminate()
    orchestrator.wait()
    pods_are_replaced(fra, iad, "with the orchestrator stopped")
    fra.sync.kill()
    fra.sync.wait()
    fra.add_pod()
    fra.start_sync()
    pools_reach_all_nodes(fra, iad, "override")
    report("a sync that starts during the outage writes its pools")

    start_orchestrator(control)
    fra.remove_pods([min(fra.pods)])
    connected(control, 2)
    pools_reach_all_nodes(fra, iad, "ledger")
    report("the orchestrator adopts the pools, and a newer change stays")


def a_leaving_pod_keeps_its_visitors(fra, iad):
    jar = f"{fra.machine.home}/cookies"
    pod = fra.get("editor", f"-c {jar}")
    owner = fra if pod in fra.pods else iad
    owner.set_conditions([pod], **TERMINATING)
    others = {*fra.pods, *iad.pods} - {pod}
    new_visitors = lambda: {cluster.get("editor") for cluster in (fra, iad) * 20}
    wait_until("new visitors avoid the leaving pod", lambda: new_visitors() <= others)
    for cluster in (fra, iad):
        answers = {cluster.get("editor", f"-b {jar}") for _ in range(20)}
        assert answers == {pod}, f"the visitor of {pod} gets {answers} in {cluster.region}"
    owner.remove_pods([pod])
    assert fra.get("editor", f"-b {jar}") in others
    report("a leaving pod keeps its visitors at both nodes, and gets no new one")


def only_selected_namespaces_attach_routes(control, fra):
    version = f"{GATEWAY_GROUP}/v1"
    allowed = {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"public": "yes"}}}}
    listener = {"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": allowed}
    fra.apply(version, "Gateway", "edge", "default", spec={"gatewayClassName": "edge", "listeners": [listener]})

    def label(namespace, value):
        fra.apply("v1", "Namespace", namespace, metadata={"labels": {"public": value}})

    def state(namespace):
        route = json.loads(fra.call(f"/apis/{version}/namespaces/{namespace}/httproutes/web"))
        conditions = [one for parent in route.get("status", {}).get("parents", []) for one in parent["conditions"]]
        reasons = [one["reason"] for one in conditions if one["type"] == "Accepted"]
        return reasons, fra.get(namespace, "-w '%{http_code}'")

    for namespace, value in [("inside", "yes"), ("outside", "no")]:
        label(namespace, value)
        redirect = {"type": "RequestRedirect", "requestRedirect": {"hostname": "shop.example.com"}}
        spec = {
            "parentRefs": [{"name": "edge", "namespace": "default"}],
            "hostnames": [f"{namespace}.example.com"],
            "rules": [{"filters": [redirect]}],
        }
        fra.apply(version, "HTTPRoute", "web", namespace, spec=spec)
    refused = (["NotAllowedByListeners"], None)
    wait_until("the route of a selected namespace", lambda: state("inside")[0] == ["Accepted"] and state("inside")[1])
    wait_until("the route of another namespace is refused", lambda: state("outside") == refused)
    assert not any("outside" in name for name in rules(control))
    label("inside", "no")
    wait_until("a namespace that loses its label loses its route", lambda: state("inside") == refused)
    report("a route of a namespace outside the selector is not accepted")


def main(binary):
    with machines(binary, (CONTROL, "10.202.0.2", "10.202.0.3"), [""] * 3) as (control, near, far):
        link = far_away(3)
        try:
            for machine in (control, near, far):
                machine.does("ethtool -K eth0 tx off >/dev/null")
            start_etcd(control)
            fra, iad = Cluster("fra", near, control, 6443), Cluster("iad", far, control, 6444)
            orchestrator = start_orchestrator(control)
            for cluster in (fra, iad):
                cluster.deploy(INGRESSES)
                cluster.join()
            connected(control, 2)
            wait_until("the routes of both clusters", lambda: len(route_versions(control)) == 2 * len(INGRESSES))
            wait_for_own_pods(fra, iad)
            versions = route_versions(control)
            requests_stay_in_their_region(fra, iad)
            one_cluster_loses_its_pods(fra, iad)
            no_cluster_has_pods(control, fra, iad)
            pods_are_replaced(fra, iad, "with the orchestrator running")
            pods_are_replaced_without_an_orchestrator(control, orchestrator, fra, iad)
            a_leaving_pod_keeps_its_visitors(fra, iad)
            assert route_versions(control) == versions
            report("no route has a new version")
            only_selected_namespaces_attach_routes(control, fra)
        finally:
            link.kill()
            link.wait()
            # An API server whose etcd has ended takes a minute to stop.
            for process, _ in control.running:
                process.kill()
    print("clusters: passed")


main(os.path.realpath(sys.argv[1]))
