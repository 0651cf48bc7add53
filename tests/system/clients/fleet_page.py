"""A browser for the dashboard, and claims about the dashboard of an empty fleet.

Reads the text that people see, over the DevTools protocol, and waits for what is claimed.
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
from claims import Skip, check, claim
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
             "--disable-sync", "--no-proxy-server", "--remote-debugging-port=0", "--window-size=1280,900",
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
                # A page that is being replaced has no value yet.
                if "navigated" in answer.get("error", {}).get("message", ""):
                    return {"result": {}}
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

    def visit(self, page, *patterns):
        """Goes to a page of the open dashboard, and waits until it shows the patterns."""
        self.run(f"location.hash = {json.dumps(page)}; dispatchEvent(new Event('hashchange'))")
        return self.finds(*patterns)

    def has(self, selector):
        return self.run(f"Boolean(document.querySelector({json.dumps(selector)}))")

    def click(self, selector):
        """With the mouse, once the element is there and nothing covers it."""
        place = until(lambda: self.run(f"""(() => {{
          const element = document.querySelector({json.dumps(selector)});
          element?.scrollIntoView({{ block: "nearest" }});
          const box = element?.getClientRects()[0];
          const [x, y] = [box?.x + box?.width / 2, box?.y + box?.height / 2];
          return box && !element.disabled && element.contains(document.elementFromPoint(x, y)) && {{ x, y }};
        }})()"""), selector)
        for kind in ["mousePressed", "mouseReleased"]:
            self.call("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **place)

    def type(self, selector, text):
        self.click(selector)
        self.call("Input.insertText", text=text)

    def emulate(self, width, scheme="light", scale=1):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=900,
                  deviceScaleFactor=scale, mobile=False)
        self.call("Emulation.setEmulatedMedia",
                  features=[{"name": "prefers-color-scheme", "value": scheme}])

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
