"""A stand-in for `systemctl` on the machines of `servers.py`, which have no running systemd.

Usage: systemctl enable --now UNIT | stop UNIT

It reads the unit from /etc/systemd/system, and applies its command, variables, credential, directories, user and
capabilities. Like systemd, it returns when the service has reported that it is ready. It does not restart, reload or
isolate a service; tests/docker/deb.sh runs the units under the real systemd.
"""

import os
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

# Holds the pid and the log of each service.
STATE = Path("/run/systemctl")
# Stands for the user that `DynamicUser=yes` allocates.
SERVICE_USER = 65534
TIMEOUT = 30


def service_section(unit):
    """The values of each key in `[Service]`."""
    text = Path(f"/etc/systemd/system/{unit}.service").read_text().replace("%S", "/var/lib").replace("%t", "/run")
    section = {}
    for key, value in assignments(text.split("[Service]")[1].split("[Install]")[0].splitlines()):
        section.setdefault(key, []).append(value)
    return section


def assignments(lines):
    return [line.split("=", 1) for line in lines if line.strip() and not line.startswith("#")]


def own_directory(path):
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    os.chown(path, SERVICE_USER, SERVICE_USER)


def variables(section):
    """As in systemd, a file takes precedence over `Environment=`, wherever it stands in the unit."""
    found = dict(assignments(section.get("Environment", [])))
    for name in section.get("EnvironmentFile", []):
        file = Path(name.removeprefix("-"))
        if file.exists() or not name.startswith("-"):
            found.update(assignments(file.read_text().splitlines()))
    return found


def load_credentials(unit, section):
    """Returns the directory in which the service finds them."""
    directory = Path(f"/run/credentials/{unit}.service")
    own_directory(directory)
    for name in section.get("LoadCredential", []):
        if Path("/etc/credstore", name).exists():
            shutil.copy(Path("/etc/credstore", name), directory)
            os.chown(directory / name, SERVICE_USER, SERVICE_USER)
    return directory


def as_service_user(section):
    names = " ".join(section.get("AmbientCapabilities", [])).split()
    capabilities = ",".join(["-all", *(f"+{name.removeprefix('CAP_').lower()}" for name in names)])
    user = [f"--reuid={SERVICE_USER}", f"--regid={SERVICE_USER}", "--clear-groups"]
    return [shutil.which("setpriv"), *user, f"--inh-caps={capabilities}", f"--ambient-caps={capabilities}"]


def start(unit):
    section = service_section(unit)
    assert section["Type"] == ["notify"] and section["DynamicUser"] == ["yes"], section
    STATE.mkdir(exist_ok=True)
    for key, parent in [("StateDirectory", "/var/lib"), ("RuntimeDirectory", "/run")]:
        for name in section.get(key, []):
            own_directory(Path(parent, name))
    environment = variables(section)
    environment["CREDENTIALS_DIRECTORY"] = str(load_credentials(unit, section))
    environment["NOTIFY_SOCKET"] = f"@systemctl-{os.getpid()}"
    command = as_service_user(section) + shlex.split(section["ExecStart"][0])
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices, (STATE / f"{unit}.log").open("a") as log:
        notices.bind(environment["NOTIFY_SOCKET"].replace("@", "\0"))
        process = subprocess.Popen(command, env=environment, cwd="/", stdout=log, stderr=log)
        (STATE / f"{unit}.pid").write_text(str(process.pid))
        wait_until_ready(unit, process, notices)


def wait_until_ready(unit, process, notices):
    deadline = time.monotonic() + TIMEOUT
    while process.poll() is None and time.monotonic() < deadline:
        has_notice = select.select([notices], [], [], 0.1)[0]
        if has_notice and b"READY=1" in notices.recv(4096).splitlines():
            return
    sys.exit(f"{unit} did not become ready")


def is_running(pid):
    """A process that has ended has no namespace, and one that has reused its pid is on another machine."""
    try:
        return os.readlink(f"/proc/{pid}/ns/net") == os.readlink("/proc/self/ns/net")
    except OSError:
        return False


def stop(unit):
    file = STATE / f"{unit}.pid"
    pid = int(file.read_text())
    file.unlink()
    if is_running(pid):
        os.kill(pid, signal.SIGTERM)
    deadline = time.monotonic() + TIMEOUT
    while is_running(pid):
        if time.monotonic() > deadline:
            os.kill(pid, signal.SIGKILL)
            sys.exit(f"{unit} did not stop")
        time.sleep(0.05)


if __name__ == "__main__":
    *action, name = sys.argv[1:]
    {"enable --now": start, "stop": stop}[" ".join(action)](name)
