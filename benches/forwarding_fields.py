"""The settings with which nginx and HAProxy add the same fields as a node, taken from `tradewind bench`."""

import re
from pathlib import Path

PEERS = Path(__file__).resolve().parent.parent / "src/program/lab/bench/peers"


def of(peer: str) -> str:
    file = PEERS / f"{peer}.toml"
    found = re.search(r"# These are the fields that Tradewind adds.*\n((?:  .+\n)+)", file.read_text())
    assert found, f"{file} no longer marks these settings"
    return found[1]


def of_nginx_for_grpc() -> str:
    return of("nginx").replace("proxy_set_header", "grpc_set_header")
