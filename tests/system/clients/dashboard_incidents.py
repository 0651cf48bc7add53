"""Claims about the dashboard during six incidents at once, each of another kind."""

import contextlib
import http.client
import http.server
import socket
import threading
import time

from claims import check, claim, equal
from dashboard_display import OVERFLOW, OVERLAPS
from dashboard_fleet import kill, running
from fleet_page import until
from setting import free_ports

#: The seconds of healthy traffic, from which the fleet learns what is usual.
BEFORE = 30
HOSTILE_PATH = "/&lt;img/src=x&gt;'\"onerror=alert(1)"
#: The requests a second that each node gets.
LOAD = {("crm", HOSTILE_PATH): 25, ("api", "/cart"): 10, ("api", "/checkout"): 1, ("blog", "/"): 2,
        ("wiki", "/"): 3, ("files", "/"): 4}


class Application(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        host = self.headers["x-forwarded-host"]
        status = 404 if host == "files" else 200
        if self.path == "/checkout" or (host == "crm" and "iad1" in self.headers["via"]):
            status = 500
        if self.server.is_broken and host == "blog":
            self.close_connection = True
            return
        self.wfile.write(b"HTTP/1.1 %d \r\ncontent-length: 2\r\n\r\nok" % (status if self.server.is_broken else 200))


def start_application(fleet):
    server = fleet.stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Application))
    server.is_broken, server.handle_error = False, lambda *_: None
    threading.Thread(target=server.serve_forever).start()
    fleet.stack.callback(server.shutdown)
    return server


def visit(port, host, path, rate, ended):
    """From many addresses, because the faults of a single client are only a warning."""
    client_number = 0
    while not ended.wait(1 / rate):
        client_number += 1
        source = (f"127.{client_number % 200}.0.9", 0)
        with (
            contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, 5, source)) as connection,
            contextlib.suppress(OSError, http.client.HTTPException),
        ):
            connection.request("GET", path, headers={"host": host})
            connection.getresponse().read()


def cause_incidents(fleet):
    """Gives the applications by the ids of their rules."""
    nodes = [fleet.add_node(name, name[:3]) for name in ["fra1", "iad1", "sin1"]]
    spare, _, _ = fleet.add_node("sin2", "sin")
    applications = {host: start_application(fleet) for host in dict.fromkeys(host for host, _ in LOAD)}
    rules = {}
    for at, (host, server) in enumerate(applications.items()):
        target = {"url": f"http://127.0.0.1:{server.server_port}", "region": ["fra", "iad", "sin"][at % 3]}
        rules[host] = {"match": {"hosts": [host]}, "targets": [target]}
        fleet.apply(host, rules[host])
    ended = threading.Event()
    fleet.stack.callback(ended.set)
    for _, port, _ in nodes:
        for (host, path), rate in LOAD.items():
            threading.Thread(target=visit, args=(port, host, path, rate, ended)).start()
    time.sleep(BEFORE)
    fleet.tab.finds(r"The fleet is healthy")
    for server in applications.values():
        server.is_broken = True
    office = {"access": {"allow": [{"clientAddress": ["192.0.2.0/24"]}]}}
    fleet.apply("wiki", {**rules["wiki"], "filters": [office]}, "only for the office")
    kill(spare)
    return applications


@claim("page", "it names the worst of six incidents, and the place of each", modules=["websockets"])
def incidents(setting):
    with running(setting) as fleet:
        tab = fleet.tab
        tab.emulate(1440)
        applications = cause_incidents(fleet)
        tab.finds(r"crm fails for all clients of iad1", r"api\s+fails for GET /checkout",
                  r"blog\s+fails for all clients", r"wiki\s+refuses all clients", r"files\s+rejects all clients",
                  r"sin2\s+has disconnected",
                  r"crm\s+\d+\s+6\d %.*\s+files\s+\S+\s+0 %.*\s+wiki\s+\S+\s+0 %.*\s+blog\s+\S+\s+0 %.*\s+api\s")
        actions = "[...document.querySelectorAll('.banner [data-action]')].map((it) => it.dataset.action)"
        equal(tab.run(actions), ["drain", "silence"], "the actions of the banner")
        for rule, place in [("api", r"failed\s+500\s+GET /checkout"), ("blog", r"sin\s+closes connections"),
                            ("wiki", r"refused\s+403.*access"), ("files", r"rejected\s+404"),
                            ("crm", r"iad1 iad\s.*\s0 %\s+100 %.*\s+fra1 fra\s.*\s100 %\s+0 %")]:
            tab.visit("")
            tab.click(f".problems [href='#rules/{rule}']")
            tab.finds(place)
        tab.click("[data-parameter=tap][data-value=iad1]")
        check(HOSTILE_PATH in tab.finds(r"500\s+GET crm/") and not tab.has("img"), "the path is no text")
        for width in [390, 1440]:
            tab.emulate(width)
            for page in ["", "rules/crm", "problems"]:
                tab.visit(page)
                equal([tab.run(OVERFLOW), tab.run(OVERLAPS)], [0, []], f"#{page} at {width} px")
        silence_and_end(fleet, applications["blog"])


def silence_and_end(fleet, blog):
    tab = fleet.tab
    tab.click("[data-key='problem rule_fails:crm'] .opener")
    tab.click("[data-action=silence]")
    tab.type("dialog [name=reason]", "<img src=x> is on it")
    tab.click("dialog .main")
    tab.finds(r"silenced\s+crm", r"silenced until .*<img src=x> is on it")
    check("rule_fails:crm" in fleet.run(f"tradewind silence list {fleet.server}"), "the silence is not recorded")
    tab.visit("", r"files rejects all clients")
    blog.is_broken = False
    until(lambda: not tab.has("[data-key='problem rule_fails:blog']"), "end of the problem")
    tab.visit("problems", r"(?s)Ended problems.*error\s+blog fails for.*commit\s+Created blog")


@claim("page", "a TCP rule shows its open connections", modules=["websockets"])
def connections(setting):
    with running(setting) as fleet:
        port, = free_ports(1)
        fleet.start_node(f"tradewind node --id fra1 --data fra1 --port db=127.0.0.1:{port} {fleet.server}")
        fleet.tab.emulate(1440)
        fleet.tab.finds(r"the stream: 1")
        target = {"url": f"tcp://127.0.0.1:{start_application(fleet).server_port}"}
        fleet.apply("db", {"match": {"ports": ["db"]}, "filters": [{"tcp": {}}], "targets": [target]})
        for _ in range(3):
            fleet.stack.enter_context(socket.create_connection(("127.0.0.1", port)))
        fleet.tab.visit("rules", r"TCP\s*3 open connections")
        text = fleet.tab.visit("rules/db", r"TCP rule db", r"Open connections\s+3")
        check("req/s" not in text and "Requests/s" not in text and "4xx" not in text, text)


@claim("page", "a reader sees a problem, but no action", modules=["websockets"])
def reader(setting):
    with running(setting, "certificate") as fleet:
        tab = fleet.tab
        token = fleet.run("tradewind fleet use this >&2 && tradewind join-token --id fra1 --region fra").strip()
        node, _, _ = fleet.start_node(f"tradewind node --data fra1 --join {token}")
        tab.finds(r"the stream: 1")
        kill(node)
        until(lambda: tab.has("[data-action=silence]"), "button for the operator")
        fleet.run("tradewind token ben --role reader --out reader && mv reader token")
        tab.call("Network.clearBrowserCookies")
        port = tab.run("location.port")
        tab.open("about:blank")
        fleet.open(port)
        for page in ["", "problems", "nodes/fra1"]:
            tab.visit(page, r"it disconnected")
            check(not tab.has("[data-action]"), f"#{page} offers an action")
