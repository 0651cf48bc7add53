"""Claims about how the dashboard shows documents: healthy, troubled, large, hostile and older ones."""

import contextlib
import json
import tempfile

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

    def emulate(self, width, scheme="light"):
        self.tab.call("Emulation.setDeviceMetricsOverride", width=width, height=800,
                      deviceScaleFactor=1, mobile=False)
        self.tab.call("Emulation.setEmulatedMedia",
                      features=[{"name": "prefers-color-scheme", "value": scheme}])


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
        screen.emulate(1280)
        yield screen


@claim("page", "it shows every part of a fleet, and no empty section", modules=["websockets"])
def parts(setting):
    with display(setting) as screen:
        text = screen.show(
            documents.healthy(), r"900 requests/s, 0 % failed, 5 % refused",
            r"4 % asked to sign in\s+36 req/s, by the site office", r"TLS until \d+ \w+ \d{4}",
            r"site office\s+password", r"100/min per client", r"site for 1 rule\s+60\s",
            r"answers readiness checks", r"valid\s+.*in 60 days", r"192\.0\.2\.5:7600",
            r"build-host Docker\s+live\s+4 s ago", r"edge-fra fra\s+200 nodes")
        check("edge-fra-0" not in text and "no traffic" not in text, text)

        screen.show(
            documents.incident(), r"drained\s+power work\s+since .*, by ben@laptop\s+12\s",
            r"tradewind undrain --region sin", r"iad\s+not ready", r"fra1\s+provisional",
            r"40 need attention, 3 lost", r"35 more nodes need attention", r"expires in 3 days",
            r"2 certificates need attention, of 4", r"finds no TXT record", r"attempt is in 5 min",
            r"unreachable.*cannot connect", r"silent\s+7 min ago")

        text = screen.show(documents.older(), r"900 requests/s, 0 % failed, p99 31 ms")
        for absent in ["refused", "protection", "ertificate", "elay", "Sync", "group", "2xx", "drained"]:
            check(absent not in text, absent, "is in", text)
        equal(screen.count(".chart .layer"), 1, "areas without status classes")
        screen.show({"source": {"kind": "node", "name": "alone"}}, r"node alone")


@claim("page", "nothing is green while all clients are refused", modules=["websockets"])
def colours(setting):
    with display(setting) as screen:
        screen.show(documents.healthy())
        check(any("5\u00a0% refused" in text for text in screen.tab.run(GREEN)), "it is not green")
        equal(screen.count("main :is(.bad, .warn)"), 0, "warnings for the usual 401s")

        for cause, tone in [("access", "warn"), ("no_credentials", "idle")]:
            screen.show(documents.all_refused(cause), r"100 % refused")
            equal(screen.tab.run(GREEN), [], cause)
            equal(screen.on(".verdict", "className"), f"verdict {tone}", cause)

        for cause, refused, tone in [("access", 449, "good"), ("access", 450, "warn"),
                                     ("no_credentials", 846, "good"), ("no_rule", 855, "idle")]:
            fleet = documents.all_refused(cause)
            fleet["refusals"][0]["requestsPerSecond"] = refused
            fleet["traffic"]["refusedShare"] = refused / 900
            screen.show(fleet)
            equal(screen.on(".verdict", "className"), f"verdict {tone}", f"{refused} for {cause}")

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
            screen.show(fleet, f"Requests in the last {span}")
            drawn = screen.on("path.status-2xx", "getBBox().width")
            check(drawn > 0.9 * screen.on(".chart", "clientWidth"), steps, "steps fill", drawn)
        check("url" in screen.tab.run("getComputedStyle(document.querySelector('.status-4xx')).fill"),
              "4xx has no pattern")

        screen.show(documents.incident())
        screen.on("[data-chart]", "focus()")
        screen.press("End")
        screen.tab.finds(r"4xx\s+\d+\s+failed\s+0 %\s+refused\s+100 %")
        screen.press("Home")
        screen.tab.finds(r"2xx\s+810\s+3xx\s+45\s+4xx\s+45\s")

        for link, reached in [("[data-do=cause]", "dataset.revision == 12"),
                              (".refusals [data-do=rule]", "id == 'rule-office'")]:
            screen.on(link, "focus()")
            screen.press("Enter", "\r")
            check(screen.tab.run(f"document.activeElement.{reached}"), link, "leads nowhere")
            equal(screen.tab.run("document.activeElement.ariaExpanded"), "true", link)
        screen.server.document["position"] = {"revision": 13}
        screen.tab.finds(r"revision 13")
        equal(screen.tab.run("document.activeElement.id"), "rule-office", "the focus after an update")


@claim("page", "it stays readable with large fleets and hostile names", modules=["websockets"])
def large_and_hostile(setting):
    with display(setting) as screen:
        screen.show(documents.large(), r"1 certificate needs attention, of 9,000", r"c4999\.example",
                    r"4,000 more are not listed")
        check(screen.count("main *") < 2000, screen.count("main *"), "elements")
        screen.on("[data-filter=certificates]", "focus()")
        screen.tab.call("Input.insertText", text="c3777.")
        screen.tab.finds(r"c3777\.example")
        equal(screen.count(".certificates tbody tr"), 1, "certificates that match")
        screen.on("[data-open=rules]", "click()")
        equal(screen.count(".rules tbody tr"), 200, "rules")

        for width, scheme in [(1280, "light"), (920, "dark"), (360, "light"), (360, "dark")]:
            screen.emulate(width, scheme)
            for document in [documents.healthy, documents.incident, documents.hostile]:
                text = screen.show(document())
                case = f"{document.__name__} at {width} px, {scheme}"
                equal(screen.tab.run(OVERFLOW), 0, f"overflow of {case}")
                equal(screen.tab.run(FAINT), [], f"faint texts of {case}")
            check("<img src=x" in text and "\u202e" not in text, text)
            equal(screen.count("img"), 0, "elements from names")
