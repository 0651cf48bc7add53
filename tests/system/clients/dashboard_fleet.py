"""Claims about the dashboard of a real fleet: it shows an incident, and its commands end it.

The reader's current cluster is another one, so a command only works if it names its server.
"""

import contextlib
import http.server
import json
import os
import pathlib
import signal
import socketserver
import subprocess
import tempfile
import threading

from claims import check, claim, equal
from dashboard_commands import offered
from fleet_page import answers, browser, until
from setting import NAME, free_ports, wait_for

ANNA = "anna:$2b$10$EgU3FUpp3GbtTQvz2jZ7.ON.PgFPrU7lA3LQjqE5MqVWFQ.JIID0W"


class Fleet:
    """An orchestrator, the nodes that a test starts, a reader's shell, and the reader's browser."""

    def __init__(self, setting, stack, requires):
        self.stack, self.requires = stack, requires
        self.folder = pathlib.Path(tempfile.mkdtemp(dir=setting.folder))
        (self.folder / "tradewind").symlink_to(pathlib.Path(setting.binary).resolve())
        self.environment = {"HOME": str(self.folder), "PATH": f"{self.folder}:{os.environ['PATH']}"}
        grpc, page, nobody = free_ports(3)
        self.server = f"--orchestrator http://127.0.0.1:{grpc}"
        flags = {"nothing": "", "token": "--token-file token", "certificate": "--advertise 127.0.0.1"}
        if requires == "token":
            self.run("tradewind token --out token")
        self.start(f"tradewind orchestrator --data store --grpc-listen 127.0.0.1:{grpc} "
                   f"--http-listen 127.0.0.1:{page} {flags[requires]}")
        until(lambda: answers(f"http://127.0.0.1:{page}/livez"), "orchestrator")
        if requires == "certificate":
            self.run("cp store/operator.token token && tradewind login --name this < token")
        self.run(f"tradewind fleet add other --orchestrator http://127.0.0.1:{nobody}")
        self.run("tradewind fleet use other")
        self.tab = stack.enter_context(browser())
        self.tab.call("Security.setIgnoreCertificateErrors", ignore=True)
        self.open(page)

    def open(self, port, page=""):
        self.tab.open(f"http://127.0.0.1:{port}/#{page}")
        if self.requires != "nothing":
            field = "document.querySelector('input[type=password]')"
            until(lambda: self.tab.run(f"document.readyState == 'complete' && Boolean({field})"), "form for the token")
            token = json.dumps((self.folder / "token").read_text().strip())
            self.tab.run(f"{field}.value = {token}; document.forms[0].submit()")
        self.tab.finds(r"\bLive\b")

    def run(self, command):
        done = subprocess.run(["sh", "-ec", command], cwd=self.folder, env=self.environment, text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=60, check=False)
        equal(done.returncode, 0, f"{command}: {done.stderr}: the exit code")
        return done.stdout

    def start(self, command, **variables):
        """Runs until the test ends, in a process group of its own."""
        process = subprocess.Popen(["sh", "-c", command], cwd=self.folder, start_new_session=True,
                                   env={**self.environment, **variables}, stdin=subprocess.DEVNULL,
                                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.stack.callback(kill, process)
        return process

    def start_node(self, command):
        """Gives the process, its traffic port and its peer port."""
        traffic, peer = free_ports(2)
        process = self.start(command, TRADEWIND_LISTEN=f"127.0.0.1:{traffic}",
                             TRADEWIND_PEER_LISTEN=f"127.0.0.1:{peer}")
        wait_for(traffic)
        return process, traffic, peer

    def add_node(self, name, region):
        flags = f"--id {name} --region {region} --data {name}"
        return self.start_node(f"tradewind node {flags} {self.server}")

    def apply(self, name, data, message="a test"):
        (self.folder / "rule.json").write_text(json.dumps({"id": name, "data": data}))
        self.run(f"tradewind apply -f rule.json --wait=all -m '{message}' {self.server}")

    def copy(self, part):
        """Waits for the dashboard to offer a command that contains this text."""
        return until(lambda: next((one for one in offered(self.tab) or [] if part in one), None),
                     f"command with {part}")

    def send_requests(self, url):
        ended = threading.Event()

        def send():
            while not ended.wait(0.02):
                answers(url)

        thread = threading.Thread(target=send)
        thread.start()
        self.stack.callback(thread.join)
        self.stack.callback(ended.set)


def kill(process):
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def running(setting, requires="nothing"):
    with contextlib.ExitStack() as stack:
        yield Fleet(setting, stack, requires)


def responding(body):
    return {"match": {"any": [{"path": {"prefix": "/"}}]}, "respond": {"body": body}}


@claim("page", "its first steps work with each kind of credentials", modules=["websockets"])
def first_steps(setting):
    for requires in ["nothing", "token", "certificate"]:
        with running(setting, requires) as fleet:
            _, traffic, _ = fleet.start_node(fleet.copy("tradewind node"))
            fleet.tab.finds(r"No rules yet")
            fleet.run(fleet.copy("tradewind apply"))
            equal(answers(f"http://127.0.0.1:{traffic}/hello"), "hello from the proxy\n", requires)


@claim("page", "its commands change this cluster, not the current one", modules=["websockets"])
def commands(setting):
    with running(setting) as fleet:
        _, traffic, peer = fleet.add_node("fra1", "fra")
        lost, _, _ = fleet.start_node(f"tradewind node --id=-x --region fra --data x {fleet.server}")
        fleet.tab.finds(r"the stream: 2")
        for body in ["one", "two"]:
            fleet.apply("shop", responding(body))
        fleet.tab.finds(r"Changed shop")
        fleet.tab.click(".news > a[href^='#changes/']")
        fleet.tab.click("[data-action=rollback]")
        fleet.run(fleet.copy("rule rollback"))
        until(lambda: answers(f"http://127.0.0.1:{traffic}/") == "one", "rollback")

        fleet.tab.visit("nodes/-x")
        fleet.tab.click("[data-action=drain]")
        fleet.run(fleet.copy("tradewind drain"))
        fleet.tab.click("dialog [data-do=close]")
        fleet.run(fleet.copy("tradewind undrain"))
        kill(lost)
        fleet.run(fleet.copy("tradewind forget"))
        fleet.tab.finds(r"no node with this name")

        fleet.open(peer)
        fleet.tab.finds(r"node fra1")
        fleet.tab.visit("rules/shop")
        check("a test" in fleet.run(fleet.copy("rule history")), "the history is of another cluster")
        fleet.tab.visit("changes")
        fleet.tab.click(".changes tr:last-child a")
        fleet.run(fleet.copy("rule delete"))
        fleet.tab.visit("", r"No rules yet")


@claim("page", "it shows a site that refuses everybody, and the way back", modules=["websockets"])
def refusing_site(setting):
    with running(setting) as fleet:
        _, traffic, _ = fleet.add_node("fra1", "fra")
        fleet.apply("shop", responding("shop"))
        fleet.apply("staff", {"site": {}, "filters": [
            {"basicAuth": {"users": [ANNA]}, "when": [{"path": {"prefix": "/admin"}}]},
            {"rateLimit": {"rate": "1000/s"}}]})
        fleet.send_requests(f"http://127.0.0.1:{traffic}/")
        fleet.tab.finds(r"0 % failed, 0 % refused")
        fleet.tab.visit("rules", r"site staff: Basic authentication", r"1000/s", r"site for 1 rule\s+\d")
        fleet.tab.visit("traffic", r"Requests in the last ", r"2xx")

        office = {"access": {"allow": [{"clientAddress": ["192.0.2.0/24"]}]}}
        fleet.apply("office", {"site": {}, "filters": [office]}, "only for the office")
        fleet.tab.finds(r"denied access\s+.*by the site office")
        fleet.tab.visit("", r"100 % refused", r"revision \d+ at .*only for the office")
        check("office" in fleet.tab.run("document.querySelector('.verdict.bad').innerText"), "headline")
        fleet.tab.click("[data-action=rollback]")
        fleet.tab.finds(r"This deletes the rule")
        fleet.tab.click("dialog .main")
        until(lambda: fleet.tab.run("Boolean(document.querySelector('.verdict.good'))"), "recovery")


@claim("page", "it undoes a commit of two rules, and shows a rollout", modules=["websockets"])
def commit_and_rollout(setting):
    with running(setting) as fleet:
        for name in ["fra1", "fra2"]:
            fleet.add_node(name, "fra")
        fleet.tab.finds(r"the stream: 2")

        def apply(body, flags=""):
            rules = [{"id": name, "data": {"match": {"hosts": [name]}, "respond": {"body": body}}}
                     for name in ["shop", "wiki"]]
            (fleet.folder / "rules.json").write_text(json.dumps(rules))
            fleet.start(f"tradewind apply -f rules.json {flags} {fleet.server}")

        for body, shown in [("good", "Created"), ("bad", "Changed")]:
            apply(body)
            fleet.tab.finds(f"{shown} shop, wiki")
        for selector in [".news > a[href^='#changes/']", "[data-action=undo]", "dialog .main"]:
            fleet.tab.click(selector)
        fleet.tab.finds(r"is undone")
        fleet.tab.visit("rules/wiki", r"version 3", r"\+ +body: good")

        fleet.tab.click("[data-action=rollback]")
        fleet.tab.finds(r"become version 4")
        apply("better", "--rollout")
        fleet.tab.finds(r"has changed since you opened")
        check(fleet.tab.has("dialog .main:disabled"), "a rollback can overwrite what nobody has seen")
        fleet.tab.click("dialog [data-do=close]")
        text = fleet.tab.finds(r"What the rollout changes", r"\+ +body: better", r"now on 1 of 2 nodes")
        check("same contents" not in text, text)


@claim("page", "a node that needs no orchestrator is in no outage", modules=["websockets"])
def standalone(setting):
    with running(setting) as fleet:
        (fleet.folder / "own.json").write_text(json.dumps({"id": "own", "data": responding("own")}))
        _, traffic, peer = fleet.start_node("tradewind node --id alone --data alone --rules own.json")
        fleet.send_requests(f"http://127.0.0.1:{traffic}/")
        fleet.open(peer)
        text = fleet.tab.finds(r"The fleet is healthy") + fleet.tab.visit("rules/own", r"body: own")
        check("orchestrator" not in text, text)
        (fleet.folder / "own.json").write_text("{")
        fleet.tab.visit("", r"failed to load the rules file")


@claim("page", "it shows a drained region, and undrains it", modules=["websockets"])
def drained_region(setting):
    with running(setting) as fleet:
        fleet.add_node("fra1", "fra")
        _, traffic, _ = fleet.add_node("sin1", "sin")
        fleet.tab.finds(r"the stream: 2")
        fleet.apply("ready", {"match": {"any": [{"path": {"exact": "/ready"}}]}, "ready": {}})
        fleet.run(f"tradewind drain --region sin -m 'power work' --author ben {fleet.server}")
        fleet.tab.visit("problems", r"sin\s+drained\s+power work\s+since .*by ben")
        until(lambda: not answers(f"http://127.0.0.1:{traffic}/ready"), "503")
        fleet.tab.click("[data-action=undrainRegion]")
        fleet.run(fleet.copy("undrain --region"))
        until(lambda: answers(f"http://127.0.0.1:{traffic}/ready"), "200")
        until(lambda: "region is drained" not in fleet.tab.text(), "end of the drain")


@claim("page", "a link leads through the login, here to a node group", modules=["websockets"])
def group(setting):
    with running(setting, "certificate") as fleet:
        fleet.run(f"tradewind join-token --group edge --region fra --valid 90d {fleet.server} > join")
        nodes = [fleet.start_node(f"tradewind node --join join --data n{n}") for n in range(3)]
        fleet.open(nodes[1][2], "nodes")
        fleet.tab.finds(r"edge fra\s+3 nodes")
        kill(nodes[0][0])
        fleet.tab.finds(r"edge fra\s+2 nodes, 1 lost")
        fleet.tab.click(".groups a")
        fleet.tab.finds(r"edge-\w{10}\s+fra\s+lost", r"edge-\w{10}\s+fra\s+live")


@claim("page", "it shows a node's certificate and its relay port", modules=["websockets"])
def certificate_and_relay(setting):
    with running(setting, "certificate") as fleet:
        tls, relay = free_ports(2)
        fleet.start_node(f"{fleet.copy('tradewind node')} --relay-listen 127.0.0.1:{relay} "
                         f"--listen-tls 127.0.0.1:{tls} --certificate {setting.certificate}")
        fleet.apply("shop", {"match": {"hosts": [NAME]}, "respond": {"body": "shop"}})
        fleet.tab.visit("certificates", r"from a file at fra1\s+\w+\s+.*, in 4\d h")
        fleet.tab.visit("rules", r"TLS until|certificate expires in")
        fleet.tab.visit("relays", rf"fra1 fra\s+live\s+127\.0\.0\.1:{relay}")


@claim("page", "it shows the targets of a pool with the rule that added them", modules=["websockets"])
def pools(setting):
    with running(setting) as fleet:
        fleet.add_node("fra1", "fra")
        fleet.apply("shop", {"home": "fra", "targets": [{"pool": "prod/shop"}]})
        fleet.tab.visit("rules/shop", r"no targets in pool prod/shop", r"pool prod/shop: 0 targets", r"preferred in fra")
        port, = free_ports(1)
        targets = [{"url": f"http://127.0.0.1:{port}"}]
        fleet.apply("fra-shop", {"pool": {"name": "prod/shop"}, "targets": targets})
        fleet.tab.visit("rules", r"pool prod/shop: 1 target", r"adds 1 target to pool prod/shop")
        fleet.tab.click("[href='#rules/shop']")
        fleet.tab.finds(rf"fra-shop adds to pool prod/shop: \S*{port}")
        fleet.tab.visit("explain")
        fleet.tab.run("""const form = document.getElementById("explain-form");
            form.elements.url.value = "http://shop.test/"; form.requestSubmit()""")
        fleet.tab.finds(rf"Rule fra-shop adds to pool prod/shop: \S*{port}")


class EmptyDocker(http.server.BaseHTTPRequestHandler):
    """A Docker daemon without containers, whose stream of events stays silent."""

    def do_GET(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")
        if self.path.startswith("/events"):
            self.rfile.read()
        else:
            self.wfile.write(b'{"ID": "1", "Name": "build-host"}' if self.path == "/info" else b"[]")


@claim("page", "it shows a sync that has died, and dismisses it", modules=["websockets"])
def sync_source(setting):
    with running(setting) as fleet:
        fleet.add_node("fra1", "fra")
        daemon = socketserver.ThreadingUnixStreamServer(str(fleet.folder / "mock.sock"), EmptyDocker)
        fleet.stack.enter_context(daemon)
        threading.Thread(target=daemon.serve_forever).start()
        fleet.stack.callback(daemon.shutdown)
        sync = fleet.start(f"tradewind sync docker --socket {daemon.server_address} "
                           f"--heartbeat-timeout 5s {fleet.server}")
        # Only a sync that has run for its timeout writes this marker, and is missed afterwards.
        fleet.tab.visit("rules", r"docker-sync\.heartbeat")
        fleet.tab.visit("sources", r"build-host Docker\s+live")
        kill(sync)
        fleet.tab.finds(r"1 sync source needs attention", r"silent\s+\d+ s ago")
        fleet.tab.visit("problems")
        fleet.run(fleet.copy("rule delete"))
        fleet.tab.visit("sources", r"0 sync sources")
