"""Machines for tests that run documented commands word for word: network namespaces that a bridge connects.

Each has an address, a home, a file of names and processes of its own. Needs root and ip.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time

ROOT = os.path.abspath(os.path.join(os.path.dirname(__file__), "../../.."))
ID = f"twm{os.getpid()}"
PATIENCE = 30


def run(*command):
    subprocess.run(command, check=True, capture_output=True)


def say(machine, command):
    shown = re.sub(r"tw1-\S+", "TOKEN", command.strip())
    print(f"machines: {machine.address} $ {shown}", flush=True)


def until(claim, what, most=PATIENCE):
    end = time.monotonic() + most
    while not (found := claim()):
        if time.monotonic() > end:
            raise SystemExit(f"machines: not within {most} s: {what}")
        time.sleep(0.2)
    return found


def documented(mark, document="docs/start/fleet.md"):
    """The text of a block: a fence under `<!-- ci: MARK -->`."""
    with open(f"{ROOT}/{document}") as text:
        found = re.search(rf"<!-- ci: {re.escape(mark)} -->\n```\w+\n(.*?)```", text.read(), re.S)
    if not found:
        raise SystemExit(f"machines: no block of {document} is marked {mark!r}")
    return found[1]


class Machine:
    """A network namespace with a directory, a home and a file of names of its own."""

    def __init__(self, binary, number, address, names, elsewhere):
        self.binary, self.name, self.address, self.running = binary, f"{ID}-{number}", address, []
        self.home = tempfile.mkdtemp(prefix=f"{ID}-")
        os.makedirs(f"/etc/netns/{self.name}", exist_ok=True)
        with open(f"/etc/netns/{self.name}/hosts", "w") as hosts:
            hosts.write("127.0.0.1 localhost\n::1 localhost\n" + names)
        run("ip", "netns", "add", self.name)
        port = f"port{number}"
        switch = ["ip", "-n", f"{ID}-switch", "link"]
        run(*switch, "add", port, "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run(*switch, "set", port, "master", "bridge", "up")
        inside = ["ip", "-n", self.name]
        run(*inside, "link", "set", "lo", "up")
        at = [f"{address}/64", "dev", "eth0", "nodad"] if ":" in address else [f"{address}/24", "dev", "eth0"]
        run(*inside, "address", "add", *at)
        run(*inside, "link", "set", "eth0", "up")
        if elsewhere:
            run(*inside, "link", "add", "eth1", "type", "veth", "peer", "name", "other")
            run(*inside, "link", "set", "other", "up")
            run(*inside, "address", "add", f"10.203.{number}.1/24", "dev", "eth1")
            run(*inside, "link", "set", "eth1", "up")
            run(*inside, "route", "add", "default", "via", f"10.203.{number}.254")

    def _command(self, script):
        settings = {"HOME": self.home, "PATH": f"{self.home}/bin:{os.environ['PATH']}", "NO_COLOR": "1"}
        os.makedirs(f"{self.home}/bin", exist_ok=True)
        with contextlib.suppress(FileExistsError):
            os.symlink(self.binary, f"{self.home}/bin/tradewind")
        inside = ["ip", "netns", "exec", self.name, "bash", "-euo", "pipefail", "-c", script]
        return {"args": inside, "cwd": self.home, "env": settings, "stdin": subprocess.DEVNULL, "text": True}

    def tries(self, script):
        """The output of a command; none if it fails."""
        done = subprocess.run(**self._command(script), capture_output=True)
        self.said = done.stdout + done.stderr
        return None if done.returncode else done.stdout

    def does(self, script):
        say(self, script)
        output = self.tries(script)
        if output is None:
            raise SystemExit(f"machines: it failed: {self.said}")
        return output

    def starts(self, command):
        """A command in a terminal of its own."""
        say(self, command)
        log = f"{self.home}/log{len(self.running)}"
        with open(log, "w") as output:
            process = subprocess.Popen(**self._command(f"exec {command}"), stdout=output, stderr=output)
        self.running.append((process, log))
        return process

    def end(self, failed):
        for process, log in self.running:
            process.terminate()
            process.wait()
            if failed:
                with open(log) as text:
                    print(f"machines: {self.address}, {log}:\n" + "".join(text.readlines()[-8:]))
        subprocess.run(["ip", "netns", "del", self.name], check=False)
        shutil.rmtree(f"/etc/netns/{self.name}", ignore_errors=True)
        with contextlib.suppress(OSError):
            os.rmdir("/etc/netns")
        shutil.rmtree(self.home, ignore_errors=True)


@contextlib.contextmanager
def machines(binary, addresses, names, elsewhere=False, kind=Machine):
    """In a namespace of its own, the rules of a packet filter on this machine don't count."""
    run("ip", "netns", "add", f"{ID}-switch")
    made = []
    failed = True
    try:
        run("ip", "-n", f"{ID}-switch", "link", "add", "bridge", "type", "bridge")
        run("ip", "-n", f"{ID}-switch", "link", "set", "bridge", "up")
        for number, address in enumerate(addresses, 1):
            made.append(kind(binary, number, address, names[number - 1], elsewhere))
        yield made
        failed = False
    finally:
        for machine in made:
            machine.end(failed)
        subprocess.run(["ip", "netns", "del", f"{ID}-switch"], check=False)


def far_away(there, one_way):
    """Puts these machines behind a long link."""
    switch = ["ip", "-n", f"{ID}-switch", "link"]
    run(*switch, "add", "far", "type", "bridge")
    run(*switch, "set", "far", "up")
    for bridge, end in [("bridge", "near-end"), ("far", "far-end")]:
        run(*switch, "add", f"{bridge}-port", "type", "veth", "peer", "name", end)
        run(*switch, "set", f"{bridge}-port", "master", bridge, "up")
        run(*switch, "set", end, "up")
    for number in there:
        run(*switch, "set", f"port{number}", "master", "far")
    inside = ["ip", "netns", "exec", f"{ID}-switch"]
    return subprocess.Popen([*inside, sys.executable, f"{ROOT}/tests/system/netns/distance.py", "near-end", "far-end", str(one_way)])


class Clients:
    """Ask each node ten times a second, also while it is replaced."""

    def __init__(self, nodes):
        self.over, self.asked, self.failed = False, 0, []
        self.threads = [threading.Thread(target=self.ask, args=(node,)) for node in nodes]
        for thread in self.threads:
            thread.start()

    def ask(self, node):
        while not self.over:
            asked = subprocess.run(
                ["ip", "netns", "exec", node.name, "curl", "-sf", "-m", "5", "http://127.0.0.1:8080/steady"],
                capture_output=True,
                text=True,
            )
            self.asked += 1
            if asked.stdout != "steady":
                self.failed.append((node.address, asked.returncode, asked.stdout))
            time.sleep(0.1)

    def end(self):
        self.over = True
        for thread in self.threads:
            thread.join()
        if self.failed:
            raise SystemExit(f"machines: {len(self.failed)} of {self.asked} requests failed: {self.failed[:5]}")
        print(f"machines: all of {self.asked} requests were answered", flush=True)


def connected(machine, count, more=""):
    status = lambda: machine.tries(f"tradewind status -o json {more}") or ""
    until(lambda: status().count('"connected": true') == count, f"{count} nodes that follow")
