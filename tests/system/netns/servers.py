"""Machines on which a test can install programs and run services, without touching the machine of the test.

Each has its own /etc, /run, /usr/local/bin and /var/lib, and `systemctl.py` as its `systemctl`. Needs setpriv.
"""

import shlex
import shutil
import sys
from pathlib import Path

from netns.network import Machine

OWN_DIRECTORIES = ["etc", "run", "usr/local/bin", "var/lib"]
# What programs need in /etc to start.
SHARED_FILES = ["ld.so.cache", "passwd", "group"]


class Server(Machine):
    """Its commands behave as if they were typed into one shell: a variable stays exported."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.root, self.exports = Path(self.home, "root"), []
        for directory in [*OWN_DIRECTORIES, "etc/systemd/system", "etc/ssl/certs"]:
            (self.root / directory).mkdir(parents=True)
        for name in SHARED_FILES:
            shutil.copy(Path("/etc", name), self.root / "etc")
        shutil.copy(f"/etc/netns/{self.name}/hosts", self.root / "etc")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        systemctl = Path(self.home, "bin/systemctl")
        systemctl.parent.mkdir()
        stand_in = shlex.join([sys.executable, str(Path(__file__).resolve().with_name("systemctl.py"))])
        systemctl.write_text(f'#!/bin/sh\nexec {stand_in} "$@"\n')
        systemctl.chmod(0o755)

    def _command(self, script):
        # `ip netns exec` gives each command its own mounts, and the shell ends at the first one that fails.
        mounts = [f"mount --no-mtab --bind {self.root / name} /{name}" for name in OWN_DIRECTORIES]
        return super()._command("\n".join([*mounts, *self.exports, script]))

    def does(self, script):
        output = super().does(script)
        self.exports += [line for line in script.splitlines() if line.startswith("export ")]
        return output

    def trusts(self, *files):
        """Makes these certificates the machine's trust store."""
        bundle = "".join(Path(file).read_text() for file in files)
        (self.root / "etc/ssl/certs/ca-certificates.crt").write_text(bundle)

    def end(self, failed):
        services = self.root / "run/systemctl"
        for file in sorted(services.glob("*.pid")):
            self.tries(f"systemctl stop {file.stem}")
        if failed:
            for log in services.glob("*.log"):
                print(f"machines: {self.address}, {log.name}:", *log.read_text().splitlines()[-20:], sep="\n")
        super().end(failed)
