"""The workloads, described independently of any proxy. Each differs from `plain` only in what it names."""

import dataclasses
import enum
from collections.abc import Mapping

from http2_load import BROWSER, CALL

PEERS = ("nginx", "haproxy", "envoy")
# The size of the response at each path that serves a file. The path / has 1 KiB.
FILE_BYTES = {"/100k": 102_400, "/10m": 10_000_000}
CELL_HEADER = "x-cell"
CELL = "eu1"
# Requests a second. Every request is counted, and none is refused.
RATE_LIMIT = 1_000_000

Settings = dict[str, object]


class Client(enum.Enum):
    HTTP = enum.auto()
    HTTPS = enum.auto()
    H2C = enum.auto()
    H2 = enum.auto()
    H3 = enum.auto()
    # HTTP/1.1 requests at random moments, whether or not earlier ones have completed.
    RANDOM = enum.auto()
    # These values are the kinds of clients/streams.rs.
    WEBSOCKET = "websocket"
    TCP = "tcp"
    EVENTS = "events"

    @property
    def uses_tls(self) -> bool:
        return self in (Client.HTTPS, Client.H2, Client.H3)

    @property
    def is_stream(self) -> bool:
        return self in (Client.WEBSOCKET, Client.TCP, Client.EVENTS)


class Target(enum.Enum):
    """What the proxy forwards to. Stream clients ignore this, and get their counterpart."""

    HTTP = enum.auto()
    HTTPS = enum.auto()
    H2C = enum.auto()
    GRPC = enum.auto()
    CACHEABLE = enum.auto()
    # These ask for a replay of every request, at the secondary target.
    REPLAY = enum.auto()
    REPLAY_TO_INSTANCE = enum.auto()

    @property
    def uses_http2(self) -> bool:
        return self in (Target.H2C, Target.GRPC)

    @property
    def asks_for_replay(self) -> bool:
        return self in (Target.REPLAY, Target.REPLAY_TO_INSTANCE)


@dataclasses.dataclass(frozen=True)
class Workload:
    client: Client = Client.HTTP
    path: str = "/"
    headers: tuple[str, ...] = ()
    # The number of concurrent requests: connections, or streams of HTTP/2 and HTTP/3.
    concurrency: int = 64
    target: Target = Target.HTTP
    # One entry for each target, with its additional settings in a node's rule.
    targets: tuple[Mapping[str, object], ...] = ({},)
    # The peers that have the feature, in the builds that Debian and PyPI provide.
    peers: tuple[str, ...] = PEERS

    # The algorithm of the token that each request carries.
    jwt: str | None = None
    # Whether no ES256 token is ever sent twice.
    has_unique_tokens: bool = False
    forward_auth: bool = False
    rate_limit: bool = False
    # The rule or cluster is selected by this kind of value in CELL_HEADER: "header" or "identity".
    dispatch: str | None = None
    # The authenticated CELL_HEADER also names the tenant.
    has_tenant: bool = False

    # The remaining fields apply only to nodes.
    relay: bool = False
    # Whether the node has another rule with targets, which gets no requests.
    has_second_rule: bool = False
    rule_settings: Settings = dataclasses.field(default_factory=dict)
    node_flags: tuple[str, ...] = ()

    @property
    def is_download(self) -> bool:
        return self.path == "/10m"


CLOSE = ("Connection: close",)
PRIMARY_CHECK = {"path": "/", "selectsRole": True, "exclusive": True}

WORKLOADS = {
    "plain": Workload(),
    "100k": Workload(path="/100k"),
    "connect": Workload(headers=CLOSE),
    "random": Workload(Client.RANDOM),
    # Streams.
    "websocket": Workload(Client.WEBSOCKET),
    "tcp": Workload(Client.TCP, peers=("haproxy", "envoy")),
    "events": Workload(Client.EVENTS, concurrency=2000),
    # Filters.
    "jwt-rs256": Workload(jwt="RS256", peers=("haproxy", "envoy")),
    "jwt-es256": Workload(jwt="ES256", peers=("haproxy", "envoy")),
    "jwt-unique": Workload(jwt="ES256", has_unique_tokens=True, peers=("haproxy", "envoy")),
    "forward-auth": Workload(forward_auth=True, peers=("nginx", "envoy")),
    "rate-limit": Workload(rate_limit=True),
    "dispatch": Workload(dispatch="header", headers=(f"{CELL_HEADER}: {CELL}",)),
    "dispatch-by-claim": Workload(jwt="RS256", dispatch="identity", peers=()),
    "tenant": Workload(jwt="RS256", dispatch="identity", has_tenant=True, peers=()),
    "replay": Workload(target=Target.REPLAY, peers=("nginx",)),
    "replay-instance": Workload(target=Target.REPLAY_TO_INSTANCE, peers=()),
    # The cache key includes this header because of its name.
    "cache-api-key": Workload(
        headers=("x-api-key: 0123456789abcdef",),
        target=Target.CACHEABLE,
        rule_settings={"filters": [{"cache": {}}]},
        peers=(),
    ),
    # Budgets. Shares are only counted once half of a budget is used, which the limit of `shares` brings about.
    "two-rules": Workload(has_second_rule=True, peers=()),
    "shares": Workload(has_second_rule=True, node_flags=("--max-requests", "96"), peers=()),
    "buffered-100k": Workload(path="/100k", rule_settings={"buffering": {"response": "1MiB"}}, peers=()),
    # Choosing a target.
    "500-targets": Workload(targets=({},) * 500),
    "regions": Workload(
        targets=({"region": "near"}, {"region": "far"}, {"region": "remote"}) * 4,
        rule_settings={"balance": {"policy": "latency"}},
        node_flags=("--region", "near"),
        peers=(),
    ),
    "overflow": Workload(targets=({"capacity": 8},) * 4 + ({"priority": 1},), peers=()),
    "exclusive-role": Workload(rule_settings={"health": {"active": PRIMARY_CHECK}}, peers=()),
    # Two nodes in a row, whose times are added.
    "relay": Workload(relay=True, peers=()),
    "relay-10m": Workload(path="/10m", concurrency=8, relay=True, peers=()),
    # Protocols.
    "tls-to-target": Workload(target=Target.HTTPS),
    "h2-to-h2": Workload(Client.H2C, target=Target.H2C),
    "grpc": Workload(Client.H2C, "/Shop.Call", tuple(CALL), target=Target.GRPC),
    "browser-to-h2": Workload(Client.H2C, headers=tuple(BROWSER), target=Target.H2C),
    "browser": Workload(Client.H2, headers=tuple(BROWSER)),
    "tls-100k": Workload(Client.HTTPS, "/100k"),
    "tls-10m": Workload(Client.HTTPS, "/10m", concurrency=8),
    "h2-10m": Workload(Client.H2, "/10m", concurrency=8),
    "h2-to-h2-10m": Workload(Client.H2C, "/10m", concurrency=8, target=Target.H2C),
    "h3": Workload(Client.H3, peers=("envoy",)),
    "h3-100k": Workload(Client.H3, "/100k", peers=("envoy",)),
    # wrk resumes its sessions, so every proxy has to issue tickets. instructions.py counts full handshakes.
    "handshake": Workload(Client.HTTPS, headers=CLOSE),
}
