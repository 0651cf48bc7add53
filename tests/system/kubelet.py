#!/usr/bin/env python3
"""The life cycle of the Helm chart with a real kubelet, while a client sends requests that must not fail.

    tests/system/kubelet.py OLD NEW [install] [upgrade] [clusters]

OLD is the binary of the previous release, whose chart is taken from git. Needs what `helm_cluster.py` needs.
"""

import collections
import contextlib
import http.client
import json
import sys
import threading

from harness.checks import require
from harness.releases import PREVIOUS_COMMIT
from harness.waiting import timed_wait
from helm_cluster import (
    CHART,
    IMAGE,
    REPOSITORY,
    Cluster,
    apply,
    attempt,
    get,
    in_orchestrator,
    isolated,
    make,
    pods,
    run,
    tradewind,
    wait_for_rollout,
)

OWN_SECRETS = "nodes.tokenSecret=node-token,sync.tokenSecret=sync-token"
WEB = "web.example.com"


def helm(command, values, *flags, chart=CHART):
    run("helm", command, "tradewind", chart, "-n", "tradewind", "--create-namespace", "--set", values, *flags)


def install_previous_release(cluster, values, *flags):
    chart = cluster.directory / "old.tgz"
    run("git", "-C", REPOSITORY, "archive", f"--output={chart}", f"{PREVIOUS_COMMIT}:packaging/helm")
    helm("install", f"{IMAGE},image.tag=old,{values}", *flags, chart=chart)


def upgrade(values):
    helm("upgrade", values, "--reuse-values", "--wait")
    wait_for_rollout("nodes")
    wait_for_rollout("sync")


def kubectl(line, stdin=None):
    return run("kubectl", "-n", "tradewind", *line.split(), stdin=stdin)


def store_tokens(node_token, sync_token):
    for name, token in [("node-token", node_token), ("sync-token", sync_token)]:
        kubectl(f"create secret generic {name} --from-file=token=/dev/stdin", stdin=token)


def fetch(address):
    """The name of the pod that answers, or what went wrong."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=10)) as connection:
        try:
            connection.request("GET", "/hostname", headers={"host": WEB})
            response = connection.getresponse()
            return response.read().decode().strip() if response.status == 200 else f"status {response.status}"
        except (OSError, http.client.HTTPException) as error:
            return repr(error)


def is_pod(answer):
    return answer.startswith("web-")


@contextlib.contextmanager
def no_get_fails(what, address):
    answers = collections.Counter()
    ended = threading.Event()

    def send():
        while not ended.wait(0.05):
            answers[fetch(address)] += 1

    client = threading.Thread(target=send, daemon=True)
    client.start()
    yield
    ended.set()
    client.join()
    require(answers and all(map(is_pod, answers)), f"{what}: {answers}")
    print(f"ok: {what}: none of {answers.total()} requests failed", flush=True)


def deploy_application(replicas=2):
    """Returns the address of its Ingress. Its pods ignore SIGTERM, and so serve during their grace period."""
    labels = {"app.kubernetes.io/component": "web"}
    container = {
        "name": "web",
        "image": "local.test/busybox:1",
        "args": ["httpd", "-f", "-p", "8000", "-h", "/etc"],
        "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1},
    }
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 15}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    apply(make("apps/v1", "Deployment", "default/web", metadata={"labels": labels}, spec=spec))
    run("kubectl", "expose", "deployment", "web", "--port=80", "--target-port=8000")
    run("kubectl", "create", "ingress", "web", "--class=tradewind", f"--rule={WEB}/*=web:80")
    wait_for_rollout("web", "default")
    timed_wait("the Ingress has an address", lambda: get("ingress", "default/web")["status"]["loadBalancer"])
    address = get("ingress", "default/web")["status"]["loadBalancer"]["ingress"][0]["ip"]
    timed_wait("the application is served", lambda: all(is_pod(fetch(address)) for _ in range(10)))
    return address


def replace_application(address):
    before = {pod["metadata"]["name"] for pod in pods("web", "default")}
    run("kubectl", "rollout", "restart", "deployment/web")
    wait_for_rollout("web", "default")
    answer = fetch(address)
    require(is_pod(answer) and answer not in before, f"no new pod answers: {answer}")


def wait_until_well():
    try:
        timed_wait("check passes", lambda: attempt(*in_orchestrator("check")).returncode == 0, 120, interval=2)
    finally:
        print(tradewind("check"), end="", flush=True)
    for pod in [*pods("orchestrator"), *pods("nodes"), *pods("sync")]:
        require(pod["status"]["containerStatuses"][0]["restartCount"] == 0, f"{pod['metadata']['name']} has crashed")


@contextlib.contextmanager
def outage():
    kubectl("scale statefulset tradewind-orchestrator --replicas=0")
    timed_wait("the orchestrator is gone", lambda: not pods("orchestrator"), interval=1)
    yield
    kubectl("scale statefulset tradewind-orchestrator --replicas=1")
    wait_until_well()


def check_tokens():
    def tokens():
        return [get("secret", f"tradewind/tradewind-{part}-token").get("data") for part in ["nodes", "sync"]]

    before = tokens()
    helm("upgrade", IMAGE)
    # Argo CD renders a chart without access to the cluster, and applies it in one of these two ways.
    rendered = run("helm", "template", "tradewind", CHART, "-n", "tradewind", "--set", IMAGE, "-s", "templates/tokens.yaml")
    kubectl("apply -f -", stdin=rendered)
    kubectl("apply --server-side --force-conflicts -f -", stdin=rendered)
    require(all(before) and tokens() == before, "applying the chart again has changed the tokens")
    kubectl("replace -f -", stdin=rendered)
    timed_wait("emptied Secrets get new tokens", lambda: all(tokens()) and tokens() != before, interval=1)
    account = "--as=system:serviceaccount:tradewind:tradewind-orchestrator"
    for right in ["create secrets", "list secrets", "get secrets/other"]:
        answer = attempt("kubectl", "auth", "can-i", *right.split(), "-n", "tradewind", account).stdout
        require(answer.strip() == "no", f"the orchestrator may {right}")


def check_install(cluster):
    helm("install", IMAGE, "--wait")
    address = deploy_application()
    with no_get_fails("pods are replaced", address):
        check_tokens()
        replace_application(address)
        wait_until_well()
    with no_get_fails("sync, a node and the pods are replaced without the orchestrator", address), outage():
        kubectl("delete pods -l app.kubernetes.io/component=sync")
        kubectl(f"delete pod {pods('nodes')[0]['metadata']['name']}")
        wait_for_rollout("nodes")
        replace_application(address)
    tradewind("revoke", "tradewind-sync")
    timed_wait("a revoked name gets no token", lambda: "tradewind-sync has been revoked" in kubectl("logs tradewind-orchestrator-0"))
    upgrade("sync.tokenName=second,nodes.hostNetwork=true,nodes.kind=DaemonSet")
    with no_get_fails("sync has another name, and a node has port 80 of its machine", cluster.address):
        replace_application(cluster.address)


def check_upgrade(cluster):
    """Uses its own Secrets. `gateway_upgrade.py` upgrades an installation whose orchestrator issues the tokens."""
    install_previous_release(cluster, OWN_SECRETS)
    kubectl("rollout status statefulset/tradewind-orchestrator --timeout=3m")
    store_tokens(
        tradewind("join-token", "--group=edge-fra", "--region=fra"),
        tradewind("token", "kubernetes-sync", "--role=writer", "--prefix=kubernetes-", "--host=*"),
    )
    wait_for_rollout("nodes")
    wait_for_rollout("sync")
    address = deploy_application()
    with no_get_fails(f"the chart of {PREVIOUS_COMMIT} is upgraded", address):
        upgrade("image.tag=new")
        replace_application(address)
        wait_until_well()
    require("kubernetes-pool." not in tradewind("rule", "list"), "an installation with its own Secrets has pools")

    def route_version():
        return json.loads(tradewind("rule", "get", "kubernetes-default.web.ingress.01", "-o", "json"))["version"]

    # The old replicas write the route with addresses, and the new ones with a pool.
    before = route_version()
    with no_get_fails("the orchestrator takes over the tokens", address):
        upgrade("nodes.tokenSecret=,sync.tokenSecret=")
        timed_wait("there are pools", lambda: "kubernetes-pool." in tradewind("rule", "list"))
        wait_until_well()
    require(route_version() == before + 1, "old and new replicas have undone each other's rules")


def values_between_clusters(own, other):
    return (
        f"nodes.relay.enabled=true,nodes.relay.advertise=10.78.{own}.2:7600,"
        f"nodes.relay.service.loadBalancerIP=10.78.{own}.2,nodes.gossip.service.type=LoadBalancer,"
        f"nodes.gossip.service.loadBalancerIP=10.78.{own}.3,nodes.gossip.seeds={{http://10.78.{other}.3:7500}}"
    )


def check_clusters(first):
    """The steps of docs/guides/several-clusters.md#with-the-helm-chart. Only the first cluster has pods."""
    helm("install", IMAGE, "--wait")
    with no_get_fails("the first cluster is opened to others", deploy_application()):
        upgrade(
            f"{values_between_clusters(1, 2)},sync.region=fra,orchestrator.advertise=10.78.1.4,"
            "orchestrator.service.enabled=true,orchestrator.service.loadBalancerIP=10.78.1.4"
        )
        upgrade("sync.via=region,sync.pools=prod")
        timed_wait("the pools have their new name", lambda: "prod/default/web/80" in tradewind("rule", "list"))
        wait_until_well()
    node_token = tradewind("join-token", "--group=edge-iad", "--region=iad", "--write=iad-")
    sync_token = tradewind("token", "iad-sync", "--role=writer", "--prefix=iad-", "--host=*", "--pool=prod/*")
    with Cluster(2):
        kubectl("create namespace tradewind")
        store_tokens(node_token, sync_token)
        values = (
            f"{IMAGE},{OWN_SECRETS},{values_between_clusters(2, 1)},orchestrator.enabled=false,sync.prefix=iad-,"
            "sync.pools=prod,sync.region=iad,sync.via=region,sync.nodes={http://tradewind-gossip.tradewind.svc:7500}"
        )
        helm("install", values, "--wait")
        address = deploy_application(replicas=0)
        first.select()
        with no_get_fails("pools cross clusters without the orchestrator", address), outage():
            replace_application(address)
            replace_application(address)


def main():
    checks = {"install": check_install, "upgrade": check_upgrade, "clusters": check_clusters}
    names = sys.argv[3:] or list(checks)
    require(len(sys.argv) > 2 and set(names) <= set(checks), __doc__)
    with isolated(old=sys.argv[1], new=sys.argv[2]), Cluster() as cluster:
        for name in names:
            checks[name](cluster)
            run("helm", "uninstall", "tradewind", "-n", "tradewind")
            run("kubectl", "delete", "ingress,service,deployment", "web")
            run("kubectl", "delete", "namespace", "tradewind")
    print("passed")


if __name__ == "__main__":
    main()
