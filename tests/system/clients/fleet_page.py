"""Claims about the page of the control ports: a browser finds its five answers in a real fleet.

Reads the text that people see, over the DevTools protocol, and waits for what is claimed. The fleet
is `tradewind demo` on free ports, with a rule whose only target refuses connections.
"""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request

from browser import NAMES
from claims import Skip, check, claim, run
from setting import free_ports

PATIENCE = 60


class Browser:
    """One tab of headless Chromium."""

    def __init__(self, folder, *flags):
        from websockets.sync.client import connect

        program = next((name for name in NAMES if shutil.which(name)), None)
        if program is None:
            raise Skip("chromium is not installed")
        self.process = subprocess.Popen(
            [program, "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
             "--no-first-run", "--disable-background-networking", "--disable-component-update",
             "--disable-sync", "--no-proxy-server", "--remote-debugging-port=0",
             f"--user-data-dir={folder}", *flags, "about:blank"],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            port = until(lambda: port_of(folder), "the port of Chromium")
            tabs = json.loads(get(f"http://127.0.0.1:{port}/json"))
            tab = next(tab for tab in tabs if tab["type"] == "page")
            self.connect, self.socket_url = connect, tab["webSocketDebuggerUrl"]
            self.socket = connect(self.socket_url, max_size=None)
        except BaseException:
            self.process.kill()
            raise
        self.calls = 0

    def call(self, method, **parameters):
        self.calls += 1
        self.socket.send(json.dumps({"id": self.calls, "method": method, "params": parameters}))
        while True:
            answer = json.loads(self.socket.recv(timeout=PATIENCE))
            if answer.get("id") == self.calls:
                check("error" not in answer, method, answer)
                return answer["result"]

    def open(self, url):
        self.call("Page.navigate", url=url)

    def run(self, expression):
        answer = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        return answer["result"].get("value")

    def text(self):
        return (self.run("document.body?.innerText ?? ''") or "").replace("\u00a0", " ")

    def finds(self, *patterns):
        """Waits until the page shows all of them."""
        seen = ""
        end = time.monotonic() + PATIENCE
        while time.monotonic() < end:
            seen = self.text()
            missing = [one for one in patterns if not re.search(one, seen)]
            if not missing:
                return seen
            time.sleep(0.1)
        check(False, "the page does not show", missing, "but", seen)

    def open_another(self, url):
        """In a new tab; gives what evaluates an expression there."""
        target = self.call("Target.createTarget", url=url)["targetId"]
        place = self.socket_url.replace(self.socket_url.rsplit("/", 1)[1], target)
        other = object.__new__(Browser)
        other.socket, other.calls = self.connect(place, max_size=None), 0
        return other

    def close(self):
        self.socket.close()
        self.process.terminate()
        self.process.wait()


def port_of(folder):
    file = pathlib.Path(folder) / "DevToolsActivePort"
    lines = file.read_text().splitlines() if file.exists() else []
    return lines[0] if lines else None


def get(url):
    with urllib.request.urlopen(url, timeout=10) as answer:
        return answer.read().decode()


def until(what, name):
    end = time.monotonic() + PATIENCE
    while time.monotonic() < end:
        found = what()
        if found:
            return found
        time.sleep(0.05)
    check(False, "there is no", name)


@contextlib.contextmanager
def browser():
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        tab = Browser(folder)
        try:
            yield tab
        finally:
            tab.close()


@contextlib.contextmanager
def program(binary, *arguments):
    """A program of the fleet, which prints its ports."""
    environment = {key: value for key, value in os.environ.items()
                   if not key.startswith("TRADEWIND_")}
    process = subprocess.Popen([binary, *map(str, arguments)], stdin=subprocess.DEVNULL,
                               stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                               env=environment)
    try:
        yield process
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(timeout=30)


def answers(url):
    try:
        return get(url)
    except OSError:
        return None


@claim("page", "the first page of an empty fleet shows how to begin", modules=["websockets"])
def empty(setting):
    grpc, http = free_ports(2)
    with program(setting.binary, "orchestrator", "--data", setting.folder / "empty",
                 "--grpc-listen", f"127.0.0.1:{grpc}",
                 "--http-listen", f"127.0.0.1:{http}"), browser() as tab:
        until(lambda: answers(f"http://127.0.0.1:{http}/livez"), "orchestrator")
        tab.open(f"http://127.0.0.1:{http}/")
        tab.finds(r"No nodes yet", r"tradewind node --id \w+", r"tradewind apply -f")


@claim("page", "ten tabs show the fleet at once", modules=["websockets"])
def ten_tabs(setting):
    grpc, http = free_ports(2)
    with program(setting.binary, "orchestrator", "--data", setting.folder / "tabs",
                 "--grpc-listen", f"127.0.0.1:{grpc}",
                 "--http-listen", f"127.0.0.1:{http}"), browser() as tab:
        url = f"http://127.0.0.1:{http}/"
        until(lambda: answers(f"{url}livez"), "orchestrator")
        tab.open(url)
        tab.finds(r"\bLive\b")
        for _ in range(9):
            tab.open_another(url).finds(r"\bLive\b", r"No nodes yet")


@claim("page", "it answers its five questions, also when something fails", modules=["websockets"])
def five_answers(setting):
    binary = setting.binary
    control, nobody = free_ports(2)
    control = f"127.0.0.1:{control}"
    with program(binary, "demo", "--free-ports", "--control", control), browser() as tab:
        demo = ["demo", "--control", control]
        status = f"http://{control}/status"
        places = json.loads(until(lambda: answers(status), "demo"))["addresses"]
        target = places["targets"][0]
        tab.open(f"http://{places['page']}/")
        tab.finds(r"requests/s, 0 % failed, (0 % refused, )?p99 [\d.]+ ms", r"Where traffic goes", r"Round trips",
                  r"9 nodes, all healthy", r"demo 1")

        rule = setting.folder / "dead.json"
        match = {"any": [{"path": {"prefix": "/dead"}}]}
        targets = [{"url": f"http://127.0.0.1:{nobody}"}]
        rule.write_text(json.dumps({"id": "dead", "data": {"match": match, "targets": targets}}))
        run(binary, "apply", "-f", rule, "--wait=all", "--orchestrator",
            f"http://{places['orchestrator']}", "-m", "a target that nobody serves")
        tab.finds(r"dead\s+1, new", r"a target that nobody serves", r"active on 9/9 nodes")

        # A rule that changes while its rollback is previewed, and after that, is read once each time.
        write = ["--wait=all", "--orchestrator", f"http://{places['orchestrator']}"]
        for body in ["1", "2", "3"]:
            match = {"any": [{"path": {"exact": "/page"}}]}
            data = {"match": match, "respond": {"body": body}}
            rule.write_text(json.dumps({"id": "seen", "data": data}))
            run(binary, "apply", "-f", rule, *write)
            tab.finds(rf"seen {body}")
            if body == "2":
                tab.run("document.querySelector('[data-open=\"rule seen\"]').click()")
                tab.finds(r"Roll back …")
                tab.run("document.querySelector('[data-do=rollback]').click()")
                tab.run("document.querySelector('dialog button[value=close]').click()")
        tab.finds(r"Version 3")
        time.sleep(1) # A loop would take hundreds of them.
        asked = "performance.getEntriesByType('resource').filter(e => /history/.test(e.name)).length"
        check(tab.run(asked) < 10, "the page goes on asking for versions")

        run(binary, *demo, "slow", target, "300ms")
        tab.finds(re.escape(target) + r"\D.*\s*slow")
        run(binary, *demo, "heal")

        with dead_requests(places["traffic"][0]):
            tab.finds(r"dead: .*fail", str(nobody))

        run(binary, *demo, "cut", "orchestrator")
        tab.finds(r"No connection since \d\d:\d\d")
        tab.open(f"http://{places['peers'][0]}/")
        tab.finds(r"works without an orchestrator", r"Where traffic goes")


@contextlib.contextmanager
def dead_requests(traffic):
    """Requests that no target answers, until the end."""
    import threading

    ended = threading.Event()

    def send():
        while not ended.wait(0.02):
            answers(f"http://{traffic}/dead")

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
