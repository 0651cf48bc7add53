#!/usr/bin/env python3
"""Draws the results that the benchmarks write with --json, and prints them as a Markdown table.

    benches/charts.py p99 CHART.svg FILE…     from `tradewind bench latency`
    benches/charts.py cpu CHART.svg FILE…     from `tradewind bench proxy`, http2.py and http3.py

Each workload has a panel with a scale of its own, which begins at zero. Proxies whose name begins
with "tradewind" are coloured.
"""

import argparse
import json
import math
import sys
from dataclasses import dataclass
from html import escape
from pathlib import Path
from statistics import median
from typing import Any

HEADINGS = {
    "p99": "p99 latency of successful requests",
    "cpu": "CPU time per request, and as a ratio to nginx (HTTP/3: to Envoy)",
}
PROXIES = {
    "tradewind": "Tradewind",
    "tradewind-hedged": "Tradewind, hedged",
    "tradewind, HTTP/2": "Tradewind, HTTP/2",
    "tradewind-dist": "Tradewind, no PGO",
    "nginx-backups": "nginx, backups",
    "haproxy": "HAProxy",
    "haproxy-backups": "HAProxy, backups",
    "envoy": "Envoy",
    "envoy-priorities": "Envoy, priorities",
    "pingora": "Pingora",
    "caddy": "Caddy",
}
POD_SCENARIOS = {
    "pauses": "Pods pause for 1.2 s every 20 s",
    "stragglers": "2 % of the attempts take 2 s more",
    "reports": "Pages share pods with slow reports",
    "slowdown": "All pods become four times slower",
    "saturated": "Pods at 90 % load",
    "errors": "One pod answers 404 at once",
    "streams": "Streamed responses",
}
DISTANCE_SCENARIOS = {
    "steady": "Four distances, no fault",
    "slowed": "Four distances, one target is ten times slower",
    "failing": "Four distances, one target answers 503",
    "hanging": "Four distances, one target hangs",
    "dead": "Four distances, one target closes connections",
    "mixed": "Four distances, one request in ten takes 1.5 s",
    "stalling": "Four distances, a quarter of the near requests stall",
    "overloaded": "Four distances, the near targets are at 130 % load",
    "quiet-slow-target": "Two requests a second, one target is ten times slower",
    "quiet-slow-region": "Two requests a second, the near targets are ten times slower",
}
SCENARIOS = POD_SCENARIOS | DISTANCE_SCENARIOS
WORKS = {
    "keepalive": "{size}",
    "large": "{size}",
    "rate": "{size} at a fixed rate",
    "connect": "A new connection per request",
    "tls": "{size} over TLS",
    "handshake": "A full TLS handshake per request",
    "site": "A site with TLS, HTTP/2 and gzip",
    "upload": "An upload of 1 MiB",
    "http2": "{size} over HTTP/2",
    "grpc": "A gRPC call",
    "http3": "{size} over HTTP/3",
}
# The chart has its own background, because a page's theme may differ from the browser's.
STYLE = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.heading { font-size: 17px; font-weight: 600 } .title { font-size: 14px; font-weight: 600 }
.background { fill: #fff; stroke: #d0d7de } .ours { fill: #0969da } .other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 }
  .background { fill: #0d1117; stroke: #30363d } .ours { fill: #4493f8 } .other { fill: #6e7681 }
}
"""
COLUMNS = 2
# In pixels.
MARGIN, HEADING_HEIGHT, LINE_HEIGHT = 20, 90, 20
PANEL_WIDTH, NAME_WIDTH, BAR_WIDTH = 465, 135, 150


@dataclass
class Bar:
    name: str
    value: float
    text: str

    @property
    def label(self) -> str:
        return PROXIES.get(self.name, self.name)


@dataclass
class Panel:
    title: str
    bars: list[Bar]


def latency_panel(scenario: dict[str, Any]) -> Panel:
    bars = []
    for proxy in scenario["proxies"]:
        text = f"{proxy['p99Ms']:,.0f} ms"
        if proxy["failures"]:
            percent = 100 * proxy["failures"] / proxy["requests"]
            text += f", {float(f'{percent:.2g}'):g} % fail"
        bars.append(Bar(proxy["name"], proxy["p99Ms"], text))
    return Panel(SCENARIOS.get(scenario["name"], scenario["name"]), bars)


def cpu_panel(work: dict[str, Any]) -> Panel:
    rounds = {proxy["name"]: proxy["cpuUs"] for proxy in work["proxies"]}
    base = rounds.get("envoy" if work["work"] == "http3" else "nginx")
    bars = []
    for proxy in work["proxies"]:
        time = median(proxy["cpuUs"])
        text = f"{time:,.0f} µs"
        if base:
            ratio = median(own / other for own, other in zip(proxy["cpuUs"], base, strict=True))
            text += f" ({ratio:.2f})"
        if proxy["errors"]:
            text += f", {proxy['errors']} fail"
        bars.append(Bar(proxy["name"], time, text))
    title = WORKS.get(work["work"], work["work"])
    return Panel(title.format(size=f"{work['bytes'] / 1024:g} KiB"), bars)


def read(kind: str, file: Path) -> list[Panel]:
    try:
        results = json.loads(file.read_text())
        if kind == "p99":
            return [latency_panel(scenario) for scenario in results["scenarios"]]
        return [cpu_panel(work) for work in results]
    except OSError as error:
        sys.exit(f"cannot read {file}: {error.strerror}")
    except (KeyError, TypeError, ValueError):
        sys.exit(f"{file} has no results for the chart {kind}; --help names the benchmarks that write them")


def draw_panel(panel: Panel, left: int, top: int) -> list[str]:
    elements = [f'<text class="title" x="{left}" y="{top}">{escape(panel.title)}</text>']
    longest = max(bar.value for bar in panel.bars) or 1
    start = left + NAME_WIDTH
    for line, bar in enumerate(panel.bars, 1):
        baseline = top + line * LINE_HEIGHT + 2
        width = math.ceil(BAR_WIDTH * bar.value / longest)
        colour = "ours" if bar.name.startswith("tradewind") else "other"
        elements += [
            f'<text x="{left}" y="{baseline}">{escape(bar.label)}</text>',
            f'<rect class="{colour}" x="{start}" y="{baseline - 12}" width="{width}" height="14" rx="2"/>',
            f'<text x="{start + width + 6}" y="{baseline}">{escape(bar.text)}</text>',
        ]
    return elements


def draw(heading: str, panels: list[Panel]) -> str:
    elements = []
    top = HEADING_HEIGHT
    for first in range(0, len(panels), COLUMNS):
        row = panels[first : first + COLUMNS]
        for column, panel in enumerate(row):
            elements += draw_panel(panel, MARGIN + column * PANEL_WIDTH, top)
        top += (max(len(panel.bars) for panel in row) + 2) * LINE_HEIGHT
    width = MARGIN + COLUMNS * PANEL_WIDTH
    height = top - MARGIN
    frame = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" viewBox="0 0 {width} {height}" role="img">',
        f"<title>{heading}</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="background" x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="6"/>',
        f'<text class="heading" x="{MARGIN}" y="34">{heading}</text>',
        f'<text x="{MARGIN}" y="55">Shorter is better. Each workload has its own scale.</text>',
    ]
    return "\n".join([*frame, *elements, "</svg>\n"])


def table(panels: list[Panel]) -> str:
    labels = list(dict.fromkeys(bar.label for panel in panels for bar in panel.bars))
    rows = [["workload", *labels], ["---"] * (len(labels) + 1)]
    for panel in panels:
        texts = {bar.label: bar.text for bar in panel.bars}
        rows.append([panel.title, *(texts.get(label, "") for label in labels)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kind", choices=HEADINGS)
    parser.add_argument("chart", type=Path, metavar="CHART.svg")
    parser.add_argument("files", type=Path, nargs="+", metavar="FILE")
    arguments = parser.parse_args()
    if arguments.chart.suffix != ".svg":
        parser.error(f"{arguments.chart} would be overwritten; name the chart first, ending in .svg")
    panels = [panel for file in arguments.files for panel in read(arguments.kind, file)]
    if not panels:
        sys.exit("the files have no results; let the benchmark run to its end")
    arguments.chart.write_text(draw(HEADINGS[arguments.kind], panels), encoding="utf-8")
    print(table(panels))


if __name__ == "__main__":
    main()
