"""Claims about the dashboard of `tradewind demo`: a reader follows the tour with the mouse."""

import contextlib
import json
import re
import subprocess

from claims import check, claim, equal, run
from fleet_page import answers, browser, get, program, until
from setting import free_ports

PLACES = "[...document.querySelectorAll('.canvas a')].map((it) => it.getAttribute('transform'))"


class Demo:
    """A running demo, and a browser that shows its dashboard."""

    def __init__(self, binary, control, tab):
        self.binary, self.control, self.tab = binary, control, tab
        self.addresses = json.loads(until(lambda: answers(f"http://{control}/status"), "demo"))["addresses"]
        self.url = f"http://{self.addresses['page']}/"
        tab.emulate(1440)
        tab.open(self.url)
        tab.finds(r"fed by the stream: 9", r"requests/s, 0 % failed")

    def disturb(self, *arguments):
        run(self.binary, "demo", "--control", self.control, *arguments)

    def apply(self, name, data, message, *flags):
        server = f"http://{self.addresses['orchestrator']}"
        subprocess.run([self.binary, "apply", "-", "--orchestrator", server, "--author", "anna",
                        "-m", message, *flags], input=json.dumps({"id": name, "data": data}),
                       text=True, check=True, timeout=60, stdout=subprocess.DEVNULL)

    def greet(self, body):
        data = {"match": {"any": [{"path": {"prefix": "/hello"}}]}, "respond": {"body": body}}
        self.apply("hello", data, f"greet with {body}", "--wait=all")

    def slow_down_fra(self):
        for target in self.addresses["targets"][:2]:
            self.disturb("slow", target, "600ms")

    def commit_a_wrong_port(self):
        port, = free_ports(1)
        targets = [{"url": f"http://127.0.0.1:{port}", "region": "fra"}]
        self.apply("demo", {"targets": targets}, "move to the new port")

    def request(self, path, node=0):
        return answers(f"http://{self.addresses['traffic'][node]}{path}")


@contextlib.contextmanager
def running_demo(binary):
    control = f"127.0.0.1:{free_ports(1)[0]}"
    with program(binary, "demo", "--free-ports", "--control", control), browser() as tab:
        yield Demo(binary, control, tab)


@claim("page", "it follows the tour", modules=["websockets"])
def tour(setting):
    with running_demo(setting.binary) as demo:
        for step in [lagging_node, slow_region, bad_commit, links, actions, without_orchestrator]:
            demo.tab.click("nav a")
            step(demo, demo.tab)


def lagging_node(demo, tab):
    until(lambda: len(json.loads(get(f"{demo.url}v1/fleet"))["distances"]) >= 5, "round trip")
    tab.visit("nodes/sin3", r"sin[12] sin\s+live", r"ms\s+measured")
    tab.visit("")
    demo.greet("hello")
    tab.finds(r"Created hello", r"has reached 9 of 9 nodes")
    places = tab.run(PLACES)
    demo.disturb("silence", "sin3")
    demo.greet("good day")
    tab.finds(r"Changed hello", r"has reached 9 of 9 nodes", r"fed by a neighbour: 1")
    check(tab.has("[href='#nodes/sin3'] .arrives .ripple.warn"), "it did not arrive from a neighbour")
    equal(tab.run(PLACES), places, "the places of regions and nodes")
    tab.click(".canvas [href='#nodes/sin3']")
    tab.finds(r"Node sin3", r"rules from\s+its neighbours", r"sin[12] sin\s+live", r"ms\s+measured")
    demo.disturb("heal")
    tab.finds(r"rules from\s+the orchestrator")


def slow_region(demo, tab):
    arrow = ".traffic[data-key='fra to iad']"
    until(lambda: not tab.has(arrow), "time in which the traffic stays in fra")
    demo.slow_down_fra()
    until(lambda: tab.has(arrow), "arrow from fra to iad")
    tab.visit("rules/demo", re.escape(demo.addresses["targets"][0]) + r" fra\s+slow: \d+ ms, usually")
    demo.disturb("heal")


def bad_commit(demo, tab):
    demo.commit_a_wrong_port()
    tab.finds(r"demo: .*fail.*\s+Cause\s+since revision", r"by anna: .move to the new port")
    check(tab.run("document.title").startswith("⚠ demo fails for "), "the title shows no incident")
    check(tab.has("#icon[href$='incident.svg']"), "the icon shows no incident")
    # The first click shows the commit, the second one the preview, and the third one confirms.
    tab.click(".banner a[href^='#changes/']")
    tab.finds(r"Changed demo from version 1 to 2", r"\+ [ -]+url: http")
    tab.click("[data-action=rollback]")
    confirm(tab, r"demo has the contents of version 1 again")
    until(lambda: demo.request("/"), "response")
    until(lambda: tab.has("#icon[href$='icon.svg']"), "end of the incident")
    asked = "performance.getEntriesByType('resource').filter(e => /history/.test(e.name)).length"
    check(tab.run(asked) < 10, "the page goes on asking for versions")


def confirm(tab, result):
    tab.click("dialog .main")
    tab.finds(result)
    tab.click("dialog [data-do=close]")


def links(demo, tab):
    rows = "[...document.querySelectorAll('.rules tbody th')].map((it) => it.textContent)"
    found = ["cart", "cart-primary", "demo", "news", "orders"]
    tab.click("nav [href='#rules']")
    tab.type("[name=search]", "forward")
    until(lambda: sorted(tab.run(rows)) == found, "result of the search")
    tab.click("[data-sort=name]")
    tab.click("[data-sort=-name]")
    until(lambda: tab.run(rows) == found[::-1], "sorted list")
    tab.click("[href='#rules/news']")
    text = tab.finds(r"Rule news", r"Sites\s+demo-site", r"prefix: /news", r"Version 1")
    check("password" not in text, "the password for /admin is shown for /news")
    tab.run("history.back()")
    until(lambda: tab.run(rows) == found[::-1], "list after going back")
    equal(tab.run("document.querySelector('[name=search]').value"), "forward", "the search")
    tab.open(f"http://{demo.addresses['peers'][4]}/#rules/demo")
    tab.finds(r"Rule demo", r"password for /admin", r"id: demo", r"node iad2")
    tab.open(demo.url)
    tab.finds(r"Latest changes")


def actions(demo, tab):
    edition = demo.request("/news")
    equal(demo.request("/news"), edition, "the cached response")
    tab.click("nav [href='#problems']")
    tab.click("[data-action=purge]")
    tab.type("dialog [name=url]", "http://127.0.0.1/news")
    confirm(tab, r"9 nodes have applied the purge")
    check(demo.request("/news") not in [edition, None], "the response is still cached")

    tab.click("[data-action=beginMaintenance]")
    tab.type("dialog [name=host]", "127.0.0.1")
    tab.finds(r"No rule names exactly this host")
    confirm(tab, r"127.0.0.1 is in maintenance")
    until(lambda: not demo.request("/hello"), "503")
    tab.click("nav [href='#problems']")
    tab.click("[data-action=endMaintenance]")
    confirm(tab, r"is served again")
    until(lambda: demo.request("/hello"), "200")

    tab.visit("nodes?search=[sin]", r"sin3")
    tab.click("[data-action=drainRegion]")
    tab.type("dialog [name=message]", "power work")
    confirm(tab, r"The region sin is drained")
    tab.finds(r"sin\s+drained\s+power work")
    until(lambda: not demo.request("/.well-known/ready", node=8), "503")
    tab.click("[data-action=undrainRegion]")
    confirm(tab, r"The region sin is in service")
    until(lambda: demo.request("/.well-known/ready", node=8), "200")


def without_orchestrator(demo, tab):
    demo.disturb("cut", "orchestrator")
    tab.finds(r"No connection since \d\d:\d\d")
    tab.open(f"http://{demo.addresses['peers'][0]}/")
    tab.finds(r"This node has no orchestrator", r"What this node and its neighbours know")
    tab.click(".canvas [href='#nodes/fra1']")
    tab.finds(r"Node fra1", r"fra2 fra\s+live", r"ms\s+measured")
    tab.visit("rules/news", r"prefix: /news", r"The orchestrator has the versions")
