"""The configurations of nginx, HAProxy and Envoy for a workload. Each adds the same fields to a request as a node."""

from collections.abc import Callable, Sequence

import envoy_config
import forwarding_fields
from breadth.jwts import AUDIENCE, ISSUER
from breadth.setting import Proxy, Setting, pinned
from breadth.targets import REPLAY_REGION, Targets, nginx_command, start_server
from breadth.workloads import CELL, CELL_HEADER, RATE_LIMIT, Client, Settings, Target, Workload
from harness.fleet import Fleet
from harness.ports import loopback
from harness.processes import Argument


def start(name: str, setting: Setting, fleet: Fleet, workload: Workload, targets: Targets) -> Proxy:
    port = next(fleet.ports)
    command = list(COMMANDS[name](setting, fleet, workload, targets, port))

    with pinned(setting.options.cores):
        if workload.client is Client.H3:
            # There is no TCP port to wait for. The client repeats its first packet until the peer listens.
            return Proxy(port, [fleet.spawn(name, command)])
        return Proxy(port, [start_server(fleet, name, command, port)])


def nginx(setting: Setting, fleet: Fleet, workload: Workload, targets: Targets, port: int) -> Sequence[Argument]:
    balance = "least_conn;" if len(targets.ports) > 1 else ""
    servers = "\n".join(f"server {loopback(target)};" for target in targets.ports)
    keep_alive = "keepalive 4096; keepalive_requests 100000000;"
    protocol = {Client.H2C: "http2", Client.H2: "ssl http2", Client.HTTPS: "ssl"}.get(workload.client, "")

    fields = forwarding_fields.of_nginx_for_grpc() if workload.target.uses_http2 else forwarding_fields.of("nginx")
    if workload.client is Client.WEBSOCKET:
        fields += "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;"
    else:
        fields += 'proxy_set_header Connection "";'

    http = f"""
        upstream main {{ {balance} {servers} {keep_alive} }}
        upstream secondary {{ server {loopback(targets.secondary)}; {keep_alive} }}
        map $http_{CELL_HEADER.replace("-", "_")} $cell {{ {CELL} main; default secondary; }}
        limit_req_zone $binary_remote_addr zone=clients:1m rate={RATE_LIMIT}r/s;
        proxy_http_version 1.1; proxy_ssl_protocols TLSv1.3;
        {fields}
        # A response is read in large parts and never goes to a file.
        proxy_buffers 4 128k; proxy_buffer_size 128k; proxy_max_temp_file_size 0;
        grpc_buffer_size {"128k" if workload.is_download else "4k"};
        server {{
            listen {loopback(port)} backlog=4096 {protocol};
            location / {{ {nginx_location(workload)} }}
            location = /auth {{ internal; proxy_pass http://secondary; proxy_pass_request_body off; }}
            location @{REPLAY_REGION} {{ proxy_pass http://secondary; }}
        }}"""
    return nginx_command(setting, fleet, "nginx", http)


def nginx_location(workload: Workload) -> str:
    lines = []
    if workload.forward_auth:
        lines.append("auth_request /auth;")
    if workload.rate_limit:
        lines.append(f"limit_req zone=clients burst={RATE_LIMIT} nodelay;")

    if workload.target.uses_http2:
        lines.append("grpc_pass grpc://main;")
    elif workload.target is Target.HTTPS:
        lines.append("proxy_pass https://main;")
    elif workload.dispatch:
        lines.append("proxy_pass http://$cell;")
    else:
        lines.append("proxy_pass http://main;")
    return " ".join(lines)


def haproxy(setting: Setting, fleet: Fleet, workload: Workload, targets: Targets, port: int) -> Sequence[Argument]:
    tls = f"ssl crt {setting.chain_and_key} alpn h2,http/1.1"
    bind_options = {Client.H2C: "proto h2", Client.H2: tls, Client.HTTPS: tls}.get(workload.client, "")
    server_options = {Target.H2C: "proto h2", Target.GRPC: "proto h2", Target.HTTPS: "ssl verify none"}
    is_tcp = workload.client is Client.TCP

    lines = ["global", "nbthread 1", "maxconn 8000", "tune.h2.initial-window-size 1048576"]
    lines += ["defaults", "timeout connect 5s", "timeout client 1h", "timeout server 1h"]
    lines += ["mode tcp"] if is_tcp else ["mode http", "http-reuse always"]

    lines += ["frontend in", f"bind {loopback(port)} {bind_options}", f"default_backend {CELL}"]
    if not is_tcp:
        lines += haproxy_http_rules(setting, workload)

    lines.append(f"backend {CELL}")
    if len(targets.ports) > 1:
        lines.append("balance leastconn")
    for target in targets.ports:
        lines.append(f"server s{target} {loopback(target)} {server_options.get(workload.target, '')}")

    file = fleet.home / "haproxy.cfg"
    file.write_text("\n".join(lines) + "\n")
    return ["haproxy", "-db", "-f", file]


def haproxy_http_rules(setting: Setting, workload: Workload) -> list[str]:
    lines = [forwarding_fields.of("haproxy")]
    if workload.client is Client.EVENTS:
        # Otherwise, HAProxy holds events back.
        lines.append("option http-no-delay")
    if workload.jwt:
        key = setting.issuer.public_keys[workload.jwt]
        lines += [
            "http-request set-var(txn.now) date()",
            "http-request set-var(txn.token) http_auth_bearer",
            f'http-request deny unless {{ var(txn.token),jwt_verify({workload.jwt},"{key}") 1 }}',
            "http-request deny if { var(txn.token),jwt_payload_query('$.exp','int'),sub(txn.now) -m int lt 0 }",
            f"http-request deny unless {{ var(txn.token),jwt_payload_query('$.iss') -m str {ISSUER} }}",
            f"http-request deny unless {{ var(txn.token),jwt_payload_query('$.aud') -m str {AUDIENCE} }}",
        ]
    if workload.rate_limit:
        lines += [
            "stick-table type ip size 100k expire 10s store http_req_rate(1s)",
            "http-request track-sc0 src",
            f"http-request deny deny_status 429 if {{ sc_http_req_rate(0) gt {RATE_LIMIT} }}",
        ]
    if workload.dispatch:
        lines.append(f"use_backend %[req.hdr({CELL_HEADER})]")
    return lines


def envoy(setting: Setting, fleet: Fleet, workload: Workload, targets: Targets, port: int) -> Sequence[Argument]:
    cluster = envoy_config.balanced_cluster(CELL, targets.ports, workload.target.uses_http2)
    if len(targets.ports) > 1:
        cluster["lb_policy"] = "LEAST_REQUEST"
    if workload.target is Target.HTTPS:
        context = {"tls_params": {"tls_maximum_protocol_version": "TLSv1_3"}}
        kind = "transport_sockets.tls.v3.UpstreamTlsContext"
        cluster["transport_socket"] = envoy_extension(kind, common_tls_context=context)

    clusters = [cluster, envoy_config.cluster("secondary", targets.secondary)]
    return envoy_config.command(fleet.home, envoy_listener(setting, workload, port), clusters)


def envoy_listener(setting: Setting, workload: Workload, port: int) -> Settings:
    if workload.client is Client.H3:
        return envoy_config.http3_listener(port, {"/": CELL}, setting.chain, setting.key)

    if workload.client is Client.TCP:
        proxy = envoy_extension("filters.network.tcp_proxy.v3.TcpProxy", stat_prefix="in", cluster=CELL)
    else:
        destination = {"cluster_header": CELL_HEADER} if workload.dispatch else {"cluster": CELL}
        route = {"match": {"prefix": "/"}, "route": {"timeout": "0s", **destination}}
        filters = envoy_http_filters(setting, workload)
        upgrades = [{"upgrade_type": "websocket"}]
        proxy = envoy_config.custom_connection_manager("AUTO", [route], filters, upgrade_configs=upgrades)

    chain: Settings = {"filters": [proxy]}
    if workload.client.uses_tls:
        chain["transport_socket"] = envoy_config.tls_transport(setting.chain, setting.key, ["h2", "http/1.1"])
    return {"address": envoy_config.address(port), "filter_chains": [chain]}


def envoy_http_filters(setting: Setting, workload: Workload) -> list[Settings]:
    filters = []
    if workload.jwt:
        provider = {
            "issuer": ISSUER,
            "audiences": [AUDIENCE],
            "local_jwks": {"filename": str(setting.issuer.key_set)},
            "forward": True,
            "jwt_cache_config": {"jwt_cache_size": 1000},
        }
        rule = {"match": {"prefix": "/"}, "requires": {"provider_name": "issuer"}}
        kind = "filters.http.jwt_authn.v3.JwtAuthentication"
        filters.append(envoy_extension(kind, providers={"issuer": provider}, rules=[rule]))
    if workload.forward_auth:
        service = {"server_uri": {"uri": "auth", "cluster": "secondary", "timeout": "5s"}, "path_override": "/auth"}
        filters.append(envoy_extension("filters.http.ext_authz.v3.ExtAuthz", http_service=service))
    if workload.rate_limit:
        always = {"runtime_key": "always", "default_value": {"numerator": 100}}
        limit = envoy_extension(
            "filters.http.local_ratelimit.v3.LocalRateLimit",
            stat_prefix="limit",
            filter_enabled=always,
            filter_enforced=always,
            token_bucket={"max_tokens": RATE_LIMIT, "tokens_per_fill": RATE_LIMIT, "fill_interval": "1s"},
        )
        filters.append(limit)
    return filters


def envoy_extension(kind: str, **settings: object) -> Settings:
    return {"name": kind, "typed_config": envoy_config.extension(kind, **settings)}


# Each writes the peer's configuration, and returns its command.
COMMANDS: dict[str, Callable[[Setting, Fleet, Workload, Targets, int], Sequence[Argument]]] = {
    "nginx": nginx,
    "haproxy": haproxy,
    "envoy": envoy,
}
