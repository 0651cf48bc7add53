"""Tradewind's rules and processes for a workload. The rules use only settings that 0.7.0 has too."""

import json
import shutil
from pathlib import Path

from breadth.jwts import AUDIENCE, CELL_CLAIM, ISSUER
from breadth.setting import Proxy, Setting, pinned
from breadth.targets import REPLAY_REGION, Targets
from breadth.workloads import CELL, CELL_HEADER, RATE_LIMIT, Client, Settings, Target, Workload
from harness.fleet import HTTP, Fleet, Node
from harness.ports import loopback
from harness.processes import Argument, wait_until_started
from harness.waiting import wait_until

TCP_PORT_NAME = "echo"
SCHEMES = {Target.HTTPS: "https", Target.H2C: "h2c", Target.GRPC: "h2c"}


def start(setting: Setting, fleet: Fleet, workload: Workload, targets: Targets) -> Proxy:
    rules_file = fleet.home / "rules.json"
    rules_file.write_text(json.dumps(rules(setting, workload, targets)))

    if workload.relay:
        return start_with_relay(setting, fleet, rules_file)
    return start_single(setting, fleet, workload, rules_file)


def start_single(setting: Setting, fleet: Fleet, workload: Workload, rules_file: Path) -> Proxy:
    name = "node"
    flags: list[Argument] = ["--id", name, "--rules", rules_file, "--target-ca", setting.chain, *workload.node_flags]
    tcp_port = None
    if workload.client is Client.TCP:
        tcp_port = next(fleet.ports)
        flags += ["--port", f"{TCP_PORT_NAME}={loopback(tcp_port)}"]
    if workload.client.uses_tls:
        flags += ["--certificate", setting.chain_and_key]
    if workload.client is Client.H3:
        flags.append("--http3")
    if workload.jwt:
        logins = fleet.home / name / "logins"
        logins.mkdir(parents=True)
        shutil.copy(setting.issuer.key_set, logins)

    node = start_node(setting, fleet, name, flags, tls=workload.client.uses_tls)
    return Proxy(tcp_port or node.tls_port or node.http_port, [node.process])


def start_with_relay(setting: Setting, fleet: Fleet, rules_file: Path) -> Proxy:
    fleet.start_orchestrator()
    far = start_node(setting, fleet, "far", ["--join", fleet.join_token("far", "far")], relay=True)
    near = start_node(setting, fleet, "near", ["--join", fleet.join_token("near", "near")])
    fleet.run("apply", rules_file, "--wait=all")

    wait_until("a request is relayed", lambda: forwards_request(near))
    return Proxy(near.http_port, [near.process, far.process])


def start_node(
    setting: Setting, fleet: Fleet, name: str, flags: list[Argument], tls: bool = False, relay: bool = False
) -> Node:
    options = setting.options
    common = ["--access-log", options.log, "--traffic-threads", str(options.threads)]
    with pinned(options.cores):
        node = fleet.start_node(name, *common, *flags, tls=tls, relay=relay)

    wait_until_started(node.process, node.is_ready)
    return node


def forwards_request(node: Node) -> bool:
    try:
        with HTTP.open(f"http://{loopback(node.http_port)}/", timeout=5):
            return True
    except OSError:
        return False


def rules(setting: Setting, workload: Workload, targets: Targets) -> list[Settings]:
    scheme = "tcp" if workload.client is Client.TCP else SCHEMES.get(workload.target, "http")
    location = {"region": "far", "via": "region"} if workload.relay else {}
    entries = [
        {"url": f"{scheme}://{loopback(port)}", **location, **settings}
        for port, settings in zip(targets.ports, workload.targets, strict=True)
    ]
    main: Settings = {"targets": entries, "filters": filters(setting, workload), **workload.rule_settings}
    if workload.client is Client.TCP:
        main["match"] = {"ports": [TCP_PORT_NAME]}

    data_by_id = {"main": main}
    secondary = [{"url": f"http://{loopback(targets.secondary)}"}]
    if workload.forward_auth or workload.dispatch or workload.target.asks_for_replay:
        data_by_id["inner"] = {"internal": {"from": ["main"]}, "targets": secondary}
    if workload.has_second_rule:
        data_by_id["other"] = {"match": {"hosts": ["other.test"]}, "targets": secondary}
    return [{"id": name, "data": data} for name, data in data_by_id.items()]


def filters(setting: Setting, workload: Workload) -> list[Settings]:
    found: list[Settings] = []
    if workload.client is Client.TCP:
        found.append({"tcp": {}})
    if workload.jwt:
        jwt: Settings = {"keysFile": setting.issuer.key_set.name, "issuer": ISSUER, "audience": [AUDIENCE]}
        if workload.dispatch:
            jwt["copyClaims"] = {CELL_CLAIM: CELL_HEADER}
        found.append({"jwt": jwt})
    if workload.rate_limit:
        found.append({"rateLimit": {"rate": f"{RATE_LIMIT}/s"}})
    if workload.forward_auth:
        found.append({"forwardAuth": {"rule": "inner", "path": "/auth"}})
    if workload.has_tenant:
        found.append({"tenant": {"identity": CELL_HEADER}})
    if workload.dispatch:
        found.append({"dispatch": {"by": {workload.dispatch: CELL_HEADER}, "rules": {CELL: "inner"}}})
    if workload.target.asks_for_replay:
        found.append({"replay": {"rules": {REPLAY_REGION: "inner"}}})
    return found
