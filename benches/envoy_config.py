"""Envoy for the benchmarks. src/program/lab/bench/peers/envoy.toml has the reasons for the settings."""

import json
from collections.abc import Sequence
from pathlib import Path

Settings = dict[str, object]

FIELDS = {"x-forwarded-host": "%REQ(:authority)%", "via": "1.1 bench", "cdn-loop": "bench"}


def command(folder: Path, listener: Settings, clusters: list[Settings], workers: int = 1) -> list[str]:
    """Writes the configuration, and returns the command that runs it."""
    file = folder / "envoy.json"
    file.write_text(json.dumps({"static_resources": {"listeners": [listener], "clusters": clusters}}))
    return ["envoy", "-c", str(file), "--concurrency", str(workers), "--log-level", "error", "--disable-hot-restart"]


def http2_listener(port: int, routes: dict[str, str]) -> Settings:
    """Serves clear text. `routes` has the cluster for each path prefix."""
    return {"address": address(port), "filter_chains": [{"filters": [connection_manager("HTTP2", routes)]}]}


def https_listener(port: int, routes: dict[str, str], chain: Path, key: Path) -> Settings:
    transport = tls_transport(chain, key, ["h2"])
    return {
        "address": address(port),
        "filter_chains": [{"filters": [connection_manager("HTTP2", routes)], "transport_socket": transport}],
    }


def tls_transport(chain: Path, key: Path, protocols: list[str]) -> Settings:
    context = {"tls_certificates": [certificate(chain, key)], "alpn_protocols": protocols}
    tls = extension("transport_sockets.tls.v3.DownstreamTlsContext", common_tls_context=context)
    return {"name": "envoy.transport_sockets.tls", "typed_config": tls}


def http3_listener(port: int, routes: dict[str, str], chain: Path, key: Path) -> Settings:
    quic = extension(
        "transport_sockets.quic.v3.QuicDownstreamTransport",
        downstream_tls_context={"common_tls_context": {"tls_certificates": [certificate(chain, key)]}},
    )
    transport = {"name": "envoy.transport_sockets.quic", "typed_config": quic}
    return {
        "address": address(port, "UDP"),
        # Envoy then receives several datagrams with one system call, as Tradewind does.
        "udp_listener_config": {"quic_options": {}, "downstream_socket_config": {"prefer_gro": True}},
        "filter_chains": [{"filters": [connection_manager("HTTP3", routes)], "transport_socket": transport}],
    }


def certificate(chain: Path, key: Path) -> Settings:
    return {"certificate_chain": {"filename": str(chain)}, "private_key": {"filename": str(key)}}


def cluster(name: str, port: int, http2: bool = False, host: str = "127.0.0.1") -> Settings:
    return balanced_cluster(name, [port], http2, host)


def balanced_cluster(name: str, ports: Sequence[int], http2: bool = False, host: str = "127.0.0.1") -> Settings:
    limits = dict.fromkeys(["max_connections", "max_pending_requests", "max_requests", "max_retries"], 1_000_000)
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": address(port, host=host)}} for port in ports]}]
    kind = "upstreams.http.v3.HttpProtocolOptions"
    protocol = "http2_protocol_options" if http2 else "http_protocol_options"
    return {
        "name": name,
        "circuit_breakers": {"thresholds": [limits]},
        "load_assignment": {"cluster_name": name, "endpoints": endpoints},
        "typed_extension_protocol_options": {
            f"envoy.extensions.{kind}": extension(kind, explicit_http_config={protocol: {}})
        },
    }


def connection_manager(codec: str, routes: dict[str, str], **route_settings: object) -> Settings:
    action = {"timeout": "0s", **route_settings}
    matches = [{"match": {"prefix": path}, "route": {"cluster": to, **action}} for path, to in routes.items()]
    return custom_connection_manager(codec, matches)


def custom_connection_manager(
    codec: str, matches: Sequence[object], filters: Sequence[Settings] = (), **settings: object
) -> Settings:
    """`matches` are complete routes, and `filters` run before the router."""
    router = extension("filters.http.router.v3.Router", dynamic_stats=False)
    manager = extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="in",
        codec_type=codec,
        always_set_request_id_in_response=True,
        use_remote_address=True,
        route_config={
            "virtual_hosts": [{"name": "all", "domains": ["*"], "routes": matches}],
            "request_headers_to_add": [{"header": {"key": key, "value": value}} for key, value in FIELDS.items()],
        },
        http_filters=[*filters, {"name": "envoy.filters.http.router", "typed_config": router}],
        **settings,
    )
    return {"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}


def extension(kind: str, **settings: object) -> Settings:
    return {"@type": f"type.googleapis.com/envoy.extensions.{kind}", **settings}


def address(port: int, protocol: str = "TCP", host: str = "127.0.0.1") -> Settings:
    return {"socket_address": {"protocol": protocol, "address": host, "port_value": port}}
