"""Claims about targets and charts in the dashboard of a real fleet."""

import re
import time

from claims import check, claim, equal
from dashboard_fleet import kill, running
from fleet_page import answers, until
from setting import free_ports, wait_for

#: The left and the right edge of the time in which targets were down, as parts of the chart's width.
OUTAGE = """(() => {
  const band = document.querySelector('[data-key=outages]')?.getBBox();
  const width = document.querySelector('.chart').clientWidth;
  return band && [band.x / width, (band.x + band.width) / width];
})()"""
#: The seconds of healthy traffic, which fill two steps of a chart.
BEFORE = 25


def start_targets(fleet, region, count):
    """Gives each process with its entry for a rule."""
    started = []
    for port in free_ports(count):
        process = fleet.start(f"tradewind demo target --listen 127.0.0.1:{port} --region {region}")
        wait_for(port)
        started.append((process, {"url": f"http://127.0.0.1:{port}", "region": region}))
    return started


def in_two_regions(fleet, count):
    """Three nodes, and traffic for a rule with `count` targets in fra and two in iad. Gives those in fra."""
    nodes = [fleet.add_node(name, name[:3]) for name in ["fra1", "fra2", "iad1"]]
    fra, iad = start_targets(fleet, "fra", count), start_targets(fleet, "iad", 2)
    fleet.tab.emulate(1440)
    fleet.tab.finds(r"the stream: 3")
    fleet.apply("shop", {"targets": [entry for _, entry in fra + iad], "balance": {"policy": "round_robin"}})
    for _, traffic, _ in [nodes[0], nodes[2]]:
        fleet.send_requests(f"http://127.0.0.1:{traffic}/")
    fleet.tab.finds(r"The fleet is healthy", r"shop\s+\d+\s+100 %\s+[\d.]+ ms")
    return fra, nodes


@claim("page", "it shows a region's dead targets, their reason and the onset", modules=["websockets"])
def dead_region(setting):
    with running(setting) as fleet:
        tab = fleet.tab
        fra, nodes = in_two_regions(fleet, 2)
        time.sleep(BEFORE)
        check(not tab.has(".shelf .is-bad"), "a healthy target is shown as down")
        for process, _ in fra:
            kill(process)
        tab.finds(r"fra\s+targets down")
        until(lambda: tab.run("document.querySelectorAll(\"[data-key='targets fra'] .is-bad\").length") == 2,
              "two red targets in fra")
        check(not tab.has("[data-key='targets iad'] .is-bad"), "a target in iad is shown as down")
        check(answers(f"http://127.0.0.1:{nodes[0][1]}/"), "the requests do not fail over")

        tab.click("[data-key='targets fra'] a")
        tab.finds(r"State\s+down", r"Reason\s+refuses connections, since", r"Used by\s.*\sshop\s",
                  r"Latency from each region")
        tab.click("[data-value='15m']")
        until(lambda: tab.has("[data-value='15m'][aria-pressed=true]") and tab.has(".chart .marker"), "commit")
        begin, end = until(lambda: tab.run(OUTAGE), "outage in the chart")
        check(0.3 < begin < end and end > 0.95, "the outage covers", begin, "to", end)

        tab.visit("nodes/fra1", rf"Clients connect to\s+127\.0\.0\.1:{nodes[0][1]}", r"Uptime\s+\d+ (s|min)",
                  r"Memory\s+\d+ MiB", r"Connections\s+\d", r"Requests/s\s+served")


@claim("page", "it collapses many targets, and lists those of a region", modules=["websockets"])
def many_targets(setting):
    with running(setting) as fleet:
        tab = fleet.tab
        fra, _ = in_two_regions(fleet, 5)
        tab.finds(r"5 targets\s+\d+ % of the requests")
        process, dead = fra[3]
        kill(process)
        tab.finds(r"1 of 5 targets down")
        tab.click("[data-key='targets fra'] a")
        tab.finds(r"5 targets in fra", re.escape(dead["url"][7:]) + r"\s+fra\s+refuses connections")
        tab.click(".targets tbody a")
        tab.finds(r"Target " + re.escape(dead["url"][7:]))


@claim("page", "the links of a node stand out while it is chosen", modules=["websockets"])
def links(setting):
    with running(setting) as fleet:
        tab = fleet.tab
        for name in ["fra1", "fra2", "fra3"]:
            fleet.add_node(name, "fra")
        lines = "document.querySelector('.neighbours.chosen').getAttribute('d')"
        tab.finds(r"the stream: 3")
        equal(tab.run(lines), "", "the links that stand out")
        until(lambda: tab.run("document.querySelector('.edges .neighbours').getAttribute('d')"), "links")
        tab.call("Emulation.setFocusEmulationEnabled", enabled=True)
        tab.run("document.querySelector(\".canvas [href='#nodes/fra1']\").focus()")
        until(lambda: tab.run(lines), "link that stands out")


@claim("page", "the picture of a small fleet stays readable with many regions", modules=["websockets"])
def readable(setting):
    with running(setting) as fleet:
        tab = fleet.tab
        fleet.add_node("fra1", "fra")
        targets = []
        for region in ["fra", "iad", "sin", "syd", "gru", "nrt"]:
            targets += [entry for _, entry in start_targets(fleet, region, 1)]
            fleet.apply("shop", {"targets": targets})
            tab.finds(region)
            for width in [1440, 1024, 390]:
                tab.emulate(width)
                until(lambda: tab.run("document.querySelector('.canvas > svg')?.getScreenCTM().a > 0.84"),
                      f"readable picture of {len(targets)} regions at {width} px")
