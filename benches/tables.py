"""Makes the tables of the benchmark page from the output of the steps of page.py."""

import re
import sys
from collections.abc import Sequence
from pathlib import Path

Rows = Sequence[Sequence[str]]

INSTRUCTION_ROWS = {
    "small": "1 KiB over HTTP/1.1",
    "connect": "The same over a new connection",
    "http2": "A browser's request over TLS and HTTP/2, with the access log",
    "redirects": "1 KiB with 2,000 path expressions in the rules",
}
# For each part of distance.py, the titles of its rows and the patterns that follow a proxy's name.
DISTANCE_ROWS = {
    "single": {
        "An upload of 32 MiB over HTTP/1.1": r", HTTP/1.1: upload (\S+ MiB/s|fails)",
        "A download of 32 MiB over HTTP/2": r", HTTP/2: .* download (\S+ MiB/s|fails)",
    },
    "downloads": {
        "Six downloads through a relay at 0.5 % loss": r": .* beside (\S+ MiB/s)",
        "A page during these downloads": r": a page takes (\S+ s)",
    },
    "upload": {"A page during an upload that fills 20 Mbit/s": r": a page takes (\S+ s)"},
    "events": {
        "Round trips for 3 MiB through a relay": r": (\S+) alone",
        "The same with twenty open event streams": r": .* (\S+) beside them",
    },
    "http3": {"2 MiB over HTTP/3 at 1 % loss": r", jitter 0 s: median (\S+ s)"},
}
NAMES = {"tradewind": "Tradewind", "haproxy": "HAProxy", "envoy": "Envoy", "pingora": "Pingora", "br": "Brotli"}


def of_page(results: Path) -> dict[str, str]:
    """All tables, by the names that mark them on the page."""

    def table(step: str, pattern: str, *header: str) -> str:
        return markdown(header, find(results / f"{step}.txt", pattern))

    return {
        "instructions": instructions(results),
        "distance": distance(results),
        "compression": table(
            "compression",
            r"^\| (\w+) \| (.+?) \| (\S+) us \| (\S+ KiB)",
            "coding", "proxy", "CPU time in µs", "size",
        ),
        "cache": table(
            "cache",
            r"^\| (\d+ KiB) \| (Tradewind|Varnish) \| (\S+ µs) \| (\S+)",
            "response", "proxy", "CPU time of a hit", "ratio to nginx",
        ),
        "passthrough": table(
            "passthrough",
            r"^(\w+): (\S+ s) of CPU time, (\S+) of",
            "1 GiB", "CPU time", "ratio to nginx",
        ),
        "overload": table(
            "overload",
            r"^(\w+) serves (\d+)% .* waits (\S+ ms), recovers after (\S+ s)",
            "proxy", "served, in % of its capacity", "median on an open connection", "recovers after",
        ),
        "first-request": table(
            "first-request",
            r"^\| (\w+) \| (\d.*?) \| (.*?) \| (.*?) \| (.*?) \|$",
            "proxy", "HTTP/2, ECDSA", "HTTP/2, RSA", "HTTP/3, ECDSA", "HTTP/3, RSA",
        ),
        "idle": table(
            "idle",
            r"^(\w+) +(-?[\d.]+) +(-?[\d.]+)$",
            "proxy", "KiB after its request", "25 s later",
        ),
        "followers": table(
            "followers",
            r"^p50 (\S+ ms), p99 (\S+ ms), last (\S+ ms)",
            "median", "p99", "last node",
        ),
        "updates": table(
            "updates",
            r"^(healthy|stalled|none) +(\S+) +\S+ +(\S+) +(\S+) +(\S+) +(\S+) *(\S*)$",
            "streams", "updates a second", "orchestrator: kB out", "CPU ms", "a node: kB to peers", "CPU ms",
            "converged after ms",
        ),
    }  # fmt: skip


def instructions(results: Path) -> str:
    rows = []
    for step, title in INSTRUCTION_ROWS.items():
        # The node comes last, under the path of its binary.
        *peers, (_, own) = find(results / f"instructions-{step}.txt", r"^(.+): ([\d,]+) instructions")
        counts = {name: count for name, count in peers}
        rows.append([title, own, counts["nginx"], counts.get("HAProxy", "")])
    return markdown(["request", "Tradewind", "nginx", "HAProxy"], rows)


def distance(results: Path) -> str:
    peers = ["nginx", "HAProxy", "Envoy"]
    rows = []
    for part, patterns in DISTANCE_ROWS.items():
        for title, pattern in patterns.items():
            found = find(results / f"distance-{part}.txt", r"^  (\w+)" + pattern)
            figures = {name: figure for name, figure in found}
            own = figures.get("relay") or figures["Tradewind"]
            rows.append([title, own, *(figures.get(peer, "") for peer in peers)])
    return markdown(["transfer", "Tradewind", *peers], rows)


def find(file: Path, pattern: str) -> Rows:
    rows = re.findall(pattern, file.read_text(encoding="utf-8"), re.MULTILINE)
    if not rows:
        sys.exit(f"no line of {file} matches {pattern}; adapt benches/tables.py to that output")
    return rows


def markdown(header: Sequence[str], rows: Rows) -> str:
    lines = [f"| {' | '.join(NAMES.get(cell, cell) for cell in row)} |\n" for row in [header, *rows]]
    lines.insert(1, "|---" * len(header) + "|\n")
    return "".join(lines)
