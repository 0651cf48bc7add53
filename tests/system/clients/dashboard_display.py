"""Claims about how the dashboard shows documents: healthy, unhealthy, large, hostile and basic ones."""

import contextlib
import itertools
import json
import math
import re
import tempfile
import urllib.parse

import fleet_documents as documents
from claims import check, claim, equal
from fleet_page import answers, browser, program, until
from setting import free_ports

#: The visible texts whose colour is a shade of green.
GREEN = """[...document.querySelectorAll('header *, main *')].filter((element) => {
  const [red, green, blue] = getComputedStyle(element).color.match(/[\\d.]+/g).map(Number);
  return element.checkVisibility() && green > red + 40 && green > blue + 20;
}).map((element) => element.textContent)"""

#: The visible texts with less contrast than WCAG AA requires.
FAINT = """(() => {
  const parts = (colour) => colour.match(/[\\d.]+/g).map(Number);
  const linear = (part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
  const luminance = (colour) => [0.2126, 0.7152, 0.0722]
    .reduce((sum, weight, at) => sum + weight * linear(parts(colour)[at] / 255), 0.05);
  const ground = (element) => {
    const colour = getComputedStyle(element).backgroundColor;
    return parts(colour)[3] === undefined ? colour : ground(element.parentElement);
  };
  return [...document.querySelectorAll('header *, main *')].filter((element) => {
    const ratio = luminance(getComputedStyle(element).color) / luminance(ground(element));
    return element.checkVisibility() && element.textContent && Math.max(ratio, 1 / ratio) < 4.5;
  }).map((element) => element.textContent);
})()"""

#: The pairs of visible texts that overlap. Texts in a box that clips them are left out.
OVERLAPS = """(() => {
  const walker = document.createTreeWalker(document.querySelector('main'), NodeFilter.SHOW_TEXT);
  const isClipped = (it) => it && (getComputedStyle(it).overflowX !== 'visible' || isClipped(it.parentElement));
  const lines = [];
  while (walker.nextNode()) {
    const [node, range] = [walker.currentNode, new Range()];
    if (!node.data.trim() || !node.parentElement.checkVisibility() || isClipped(node.parentElement)) continue;
    range.selectNodeContents(node);
    lines.push(...[...range.getClientRects()].map((box) => ({ text: node.data, box })));
  }
  const overlap = (a, b) => Math.min(a.right, b.right) - Math.max(a.left, b.left) > 2
    && Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 4;
  return lines.flatMap((one, at) => lines.slice(0, at).filter((other) => overlap(one.box, other.box))
    .map((other) => [one.text, other.text]));
})()"""

#: The centre and the radius of each region in the picture.
DISCS = """[...document.querySelectorAll('.disc')]
  .sort((one, other) => one.parentElement.dataset.key.localeCompare(other.parentElement.dataset.key))
  .map((disc) => disc.getBoundingClientRect())
  .map(({ x, y, width }) => [x + width / 2, y + width / 2, width / 2])"""

PAGES = ["", "problems", "traffic", "nodes", "rules", "targets", "changes", "changes/12", "cache", "certificates",
         "relays", "sources"]

OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"


class Display:
    """A browser, and the server from which it gets documents."""

    def __init__(self, tab, server):
        self.tab, self.server, self.shown = tab, server, 0

    def show(self, document, *patterns):
        """Opens the dashboard with this document, and waits until it shows the patterns."""
        self.shown += 1
        self.server.document = {**document, "cluster": f"no-{self.shown}"}
        self.tab.open(self.server.url)
        until(lambda: f"no-{self.shown}" in self.tab.text(), "document on the dashboard")
        equal(self.tab.run("window.failure"), None, "the error of a script")
        return self.tab.finds(*patterns)

    def count(self, selector):
        return self.tab.run(f"document.querySelectorAll({json.dumps(selector)}).length")

    def on(self, selector, expression):
        return self.tab.run(f"document.querySelector({json.dumps(selector)}).{expression}")

    def press(self, key, text=""):
        self.tab.call("Input.dispatchKeyEvent", type="keyDown", key=key, text=text)
        self.tab.call("Input.dispatchKeyEvent", type="keyUp", key=key)

    def all_pages(self, document, *patterns):
        """Checks that the pages show the patterns together, and gives their text."""
        self.show(document)
        text = "\n".join(self.tab.visit(page) for page in PAGES)
        equal(self.tab.run("window.failure"), None, "the error of a script")
        equal([one for one in patterns if not re.search(one, text)], [], f"what is missing in {text}")
        return text


@contextlib.contextmanager
def display(setting):
    grpc, http = free_ports(2)
    with (
        tempfile.TemporaryDirectory(dir=setting.folder) as data,
        program(setting.binary, "orchestrator", "--data", data, "--grpc-listen", f"127.0.0.1:{grpc}",
                "--http-listen", f"127.0.0.1:{http}"),
        documents.server(f"http://127.0.0.1:{http}") as server,
        browser() as tab,
    ):
        until(lambda: answers(f"http://127.0.0.1:{http}/livez"), "orchestrator")
        tab.call("Page.enable")
        tab.call("Page.addScriptToEvaluateOnNewDocument", source="""
            addEventListener("error", (event) => { window.failure = event.message; });
            addEventListener("unhandledrejection", (event) => { window.failure = `${event.reason}`; });
        """)
        screen = Display(tab, server)
        screen.tab.emulate(1280)
        yield screen


@claim("page", "it shows every part of a fleet, and no empty section", modules=["websockets"])
def parts(setting):
    with display(setting) as screen:
        text = screen.all_pages(
            documents.healthy(), r"900 requests/s, 0 % failed, 5 % refused",
            r"4 % asked to sign in\s+36 req/s, by the site office", r"TLS until \d+ \w+ \d{4}",
            r"site office: Basic authentication", r"100/min per client", r"site for 1 rule\s+60\s",
            r"answers readiness checks", r"valid\s+.*in 60 days", r"192\.0\.2\.5:7600",
            r"build-host Docker\s+live\s+4 s ago", r"edge-fra fra\s+200 nodes")
        check("no traffic" not in text, text)

        screen.all_pages(
            documents.incident(), r"drained\s+power work\s+since .*, by ben@laptop\s+12\s",
            r"Undrain region", r"iad\s+not ready", r"fra1\s+fra\s+provisional",
            r"40 need attention, 3 lost", r"behind: 40", r"expires in 3 days",
            r"2 certificates need attention, of 4", r"finds no TXT record", r"attempt is in 5 min",
            r"unreachable.*cannot connect", r"silent\s+7 min ago")

        text = screen.show(documents.basic(), r"900 requests/s, 0 % failed, p99 31 ms")
        text += "".join(screen.tab.visit(page) for page in ["rules", "nodes", "traffic"])
        for absent in ["refused", "protection", "ertificate", "elay", "Sync", "group", "2xx", "drained"]:
            check(absent not in text, absent, "is in", text)
        equal(screen.count(".chart .layer"), 1, "areas without status classes")
        screen.all_pages({"source": {"kind": "node", "name": "alone"}}, r"node alone")


@claim("page", "nothing is green while all clients are refused", modules=["websockets"])
def colours(setting):
    with display(setting) as screen:
        screen.show(documents.healthy())
        check(any("healthy" in text for text in screen.tab.run(GREEN)), "it is not green")
        equal(screen.count("main :is(.bad, .warn)"), 0, "warnings for the usual 401s")

        for cause, tone in [("access", "warn"), ("no_credentials", "idle")]:
            screen.show(documents.all_refused(cause), r"100 % refused")
            equal(screen.tab.run(GREEN), [], cause)
            equal(screen.on(".verdict", "className"), f"verdict {tone}", cause)

        screen.show(documents.incident(), r"revision 12 at .*anna@laptop: “protect the wiki”",
                    r"has no match\.hosts")
        equal(screen.tab.run(GREEN), [], "green texts")
        check(screen.on(".verdict.bad", "innerText").startswith("site office refuses all"), "headline")
        equal(screen.on(".remedy [data-do=copy]", "dataset.text"),
              "tradewind rule delete office --orchestrator http://127.0.0.1:7400")


@claim("page", "its chart fills its width, and the keyboard operates it", modules=["websockets"])
def chart_and_keyboard(setting):
    with display(setting) as screen:
        for steps, span in [(1, "10 s"), (6, "minute"), (360, "hour")]:
            fleet = documents.healthy()
            fleet["history"] = documents.history(fleet["at"], steps)
            fleet["history"]["requestsPerSecond"][:0] = [None] * (360 - steps)
            screen.show(fleet)
            screen.tab.visit("traffic", f"Requests in the last {span}")
            drawn = screen.on("path.status-2xx", "getBBox().width")
            check(drawn > 0.9 * screen.on(".chart", "clientWidth"), steps, "steps fill", drawn)
        check("url" in screen.tab.run("getComputedStyle(document.querySelector('.status-4xx')).fill"),
              "4xx has no pattern")

        screen.show(documents.incident())
        screen.tab.visit("traffic")
        screen.on("[data-chart]", "focus()")
        screen.press("End")
        screen.tab.finds(r"4xx\s+\d+\s+failed\s+0 %\s+refused\s+100 %")
        screen.press("Home")
        screen.tab.finds(r"2xx\s+810\s+3xx\s+45\s+4xx\s+45\s")

        for link, reached in [(".banner a[href^='#changes']", r"Created office\s+Roll back"),
                              (".canvas [href='#nodes/sin1']", r"Node sin1\s+Drain")]:
            screen.tab.visit("")
            screen.on(link, "focus()")
            screen.press("Enter", "\r")
            screen.tab.finds(reached)
            equal(screen.tab.run("document.activeElement.id"), "content", "the focus on a new page")
        screen.tab.visit("")
        screen.on(".canvas [href='#nodes/sin1']", "focus()")
        screen.server.document.update(position={"revision": 13}, problems=[])
        screen.tab.finds(r"revision 13")
        equal(screen.tab.run("document.activeElement.dataset.key"), "node sin1", "the focus after an update")


@claim("page", "its regions keep their distances, their places, and apart", modules=["websockets"])
def layout(setting):
    with display(setting) as screen:
        for width, regions in itertools.product([390, 1440], [1, 2, 40, 20, 6]):
            screen.tab.emulate(width)
            screen.show(documents.worldwide(regions), r"gone: 1")
            discs = screen.tab.run(DISCS)
            equal(len(discs), regions, "regions")
            check(all(radius <= x <= width - radius for x, _, radius in discs), "outside:", discs)
            for one, other in itertools.combinations(discs, 2):
                check(math.dist(one, other) > 2 * one[2], regions, "regions overlap at", width)
            if width == 1440 and regions > 2:
                equal(screen.tab.run("document.documentElement.scrollHeight"), 900, "the height")
        check(math.dist(discs[0], discs[3]) < math.dist(discs[0], discs[1]) < math.dist(discs[0], discs[2]),
              "the distances are not those of the round trips:", discs)
        equal(screen.count(".canvas .node"), 10, "nodes beside the collapsed region")

        fleet = screen.server.document
        for at, distance in enumerate(fleet["distances"]):
            distance["rttMs"] *= 1.4 if at % 2 else 0.7
        del fleet["distances"][:4]
        fleet["regions"][1]["nodes"] = 80
        screen.tab.finds(r"\b80\b")
        equal(screen.tab.run(DISCS), discs, "the places after noise, a silent region and autoscaling")
        fleet["distances"] = [{"from": "region-0", "to": "region-2", "rttMs": 5}]
        until(lambda: screen.tab.run(DISCS) != discs, "new place for a region that is much nearer")


@claim("page", "it stays readable with large fleets and hostile names", modules=["websockets"])
def large_and_hostile(setting):
    with display(setting) as screen:
        screen.show(documents.large())
        screen.tab.visit("certificates", r"1 certificate needs attention, of 9,000", r"c4999\.example",
                         r"4,000 more are not listed")
        check(screen.count("main *") < 2000, screen.count("main *"), "elements")
        screen.tab.type("[name=search]", "c3777.")
        screen.tab.finds(r"c3777\.example")
        equal(screen.count(".certificates tbody tr"), 1, "certificates that match")
        screen.tab.visit("rules", r"200 of 3,000")
        screen.tab.click("[data-open=rules]")
        equal(screen.count(".rules tbody tr"), 200, "rules")

        looks = [(1280, "light"), (920, "dark"), (360, "light"), (360, "dark")]
        fleets = [documents.healthy, documents.incident, documents.hostile]
        for (width, scheme), document in itertools.product(looks, fleets):
            screen.tab.emulate(width, scheme)
            fleet = document()
            text = screen.show(fleet)
            equal("<img src=x" in text, document is documents.hostile, "markup as text")
            details = [f"rules/{urllib.parse.quote(fleet['rules'][1]['id'])}",
                       f"nodes/{urllib.parse.quote(fleet['nodes'][0]['name'])}",
                       f"targets/{urllib.parse.quote(fleet['targets'][0]['url'], safe='')}"]
            for page in PAGES + details:
                text = screen.tab.visit(page, r"(?s)\A(?!.*Loading)")
                case = f"#{page} of {document.__name__} at {width} px, {scheme}"
                equal(screen.tab.run(OVERFLOW), 0, f"overflow of {case}")
                equal(screen.tab.run(OVERLAPS), [], f"overlapping texts of {case}")
                equal(screen.tab.run(FAINT), [], f"faint texts of {case}")
                check("\u202e" not in text and not screen.count("img"), case, text)
                equal(screen.tab.run("window.failure"), None, f"the error of {case}")


@claim("page", "its picture shows long names whole", modules=["websockets"])
def long_names(setting):
    fleet = documents.with_long_names()
    names = [one["name"] for one in fleet["nodes"]]
    names += [one["url"].removeprefix("http://") for one in fleet["targets"]]
    with display(setting) as screen:
        for width in [390, 1440]:
            screen.tab.emulate(width)
            screen.show(fleet, r"eu-central-1 to ap-southeast-2: 120 req/s")
            drawn = screen.tab.run("[...document.querySelectorAll('.canvas text')].map((it) => it.textContent)")
            check(all(region["name"] in drawn for region in fleet["regions"]), "a region is cut:", drawn)
            equal([name for name in names if name not in "".join(drawn)], [], f"missing at {width} px")
            equal([screen.tab.run(OVERFLOW), screen.tab.run(OVERLAPS)], [0, []], f"at {width} px")


@claim("page", "empty pages at one node lower the success of their rule", modules=["websockets"])
def empty_pages(setting):
    fleet = documents.healthy()
    fleet["problems"] = [{"severity": "warning", "kind": "responses_changed", "rule": "shop", "rules": ["shop"],
                          "node": "iad1", "share": 1, "affected": 200, "text": "shop: empty pages"}]
    with display(setting) as screen:
        screen.show(fleet, r"shop\s+800\s+75 %", r"wiki\s+60\s+100 %")
