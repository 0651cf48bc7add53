#!/usr/bin/env python3
"""The Services of Gateways with a real control plane: an upgrade, edits, going back, and uninstalling.

    tests/system/gateway_upgrade.py OLD NEW

OLD is the binary of the previous release, whose chart is taken from git. Needs what `helm_cluster.py` needs.
"""

import json
import sys

from harness.checks import require
from harness.waiting import timed_wait
from helm_cluster import Cluster, apply, get, isolated, make, run, wait_for_rollout
from kubelet import (
    WEB,
    deploy_application,
    fetch,
    install_previous_release,
    is_pod,
    kubectl,
    no_get_fails,
    upgrade,
    wait_until_well,
)

GATEWAY = "gateway.networking.k8s.io/v1"
NAMES = ["office", "shop"]
VALUES = "sync.gatewayClass.create=true,sync.gatewayServices.enabled=true,sync.gatewayServices.ports=4"


def services():
    """The Services of the Gateways, in the order of NAMES."""
    return json.loads(kubectl("get services -l tradewind.dev/gateway-of -o json"))["items"]


def identities():
    return [(one["metadata"]["uid"], one["status"]["loadBalancer"], one["spec"]["ports"]) for one in services()]


def have_both_owners():
    nodes = get("service", "tradewind/tradewind-nodes")["metadata"]["uid"]
    owners = [[owner["uid"] for owner in one["metadata"]["ownerReferences"]] for one in services()]
    return all(len(uids) == 2 and nodes in uids for uids in owners)


def deploy_gateways():
    """Returns the address of the last one."""
    for name in NAMES:
        spec = {
            "gatewayClassName": "tradewind",
            "infrastructure": {"annotations": {"example.com/network": name}},
            "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}],
        }
        apply(make(GATEWAY, "Gateway", f"default/{name}", spec=spec))
    rules = [{"backendRefs": [{"name": "web", "port": 80}]}]
    spec = {"parentRefs": [{"name": name} for name in NAMES], "hostnames": [WEB], "rules": rules}
    apply(make(GATEWAY, "HTTPRoute", "default/web", spec=spec))

    def addresses():
        return [get("gateway", f"default/{name}").get("status", {}).get("addresses") for name in NAMES]

    timed_wait("the Gateways have addresses", lambda: all(addresses()))
    address = addresses()[-1][0]["value"]
    timed_wait("the route is served", lambda: all(is_pod(fetch(address)) for _ in range(10)))
    return address


def check_edits():
    office, shop = services()
    port = office["spec"]["ports"][0]
    stolen = {"name": "other", "port": 81, "targetPort": shop["spec"]["ports"][0]["targetPort"]}
    patch = {
        "metadata": {"annotations": {"example.com/network": None, "example.com/cloud-id": "7"}},
        "spec": {"ports": [port, stolen], "selector": {"app": "other"}},
    }
    kubectl(f"patch service {office['metadata']['name']} --type=merge --patch-file=/dev/stdin", json.dumps(patch))

    def is_restored():
        now = services()[0]
        annotations = {**office["metadata"]["annotations"], "example.com/cloud-id": "7"}
        return now["spec"] == office["spec"] and now["metadata"]["annotations"] == annotations

    timed_wait("an edit is undone, and the annotation of another controller stays", is_restored)


def go_back():
    """Follows docs/operate/upgrading.md: first `sync`, and then the rest."""
    container = get("deployment", "tradewind/tradewind-sync")["spec"]["template"]["spec"]["containers"][0]
    previous = {"name": container["name"], "image": container["image"].replace(":new", ":old")}
    patch = json.dumps({"spec": {"template": {"spec": {"containers": [previous]}}}})
    kubectl("patch deployment tradewind-sync --patch-file=/dev/stdin", patch)
    wait_for_rollout("sync")

    run("helm", "rollback", "tradewind", "1", "-n", "tradewind", "--wait")
    wait_for_rollout("nodes")
    wait_for_rollout("sync")
    wait_until_well()


def main():
    require(len(sys.argv) == 3, __doc__)
    with isolated(old=sys.argv[1], new=sys.argv[2]), Cluster() as cluster:
        install_previous_release(cluster, VALUES, "--wait")
        deploy_application()
        address = deploy_gateways()
        before = identities()

        with no_get_fails("the chart is upgraded, and the nodes' Service is replaced", address):
            upgrade("image.tag=new")
            timed_wait("the Services have both owners", have_both_owners)
            kubectl("delete service tradewind-nodes --cascade=foreground")
            upgrade("image.tag=new")
            timed_wait("the new Service of the nodes owns them too", have_both_owners)
            check_edits()
        with no_get_fails("the chart goes back", address):
            go_back()
        require(identities() == before, f"the Services have changed from {before} to {identities()}")
        print("ok: each Service has its uid, its address and its ports")

        run("helm", "uninstall", "tradewind", "-n", "tradewind")
        timed_wait("uninstalling deletes all Services", lambda: not kubectl("get services -o name"))
    print("passed")


if __name__ == "__main__":
    main()
