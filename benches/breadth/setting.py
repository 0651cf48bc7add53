"""What all workloads of a run share: the options, the files, and the assignment of programs to cores."""

import contextlib
import dataclasses
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import certificates
from breadth.jwts import Issuer
from breadth.workloads import FILE_BYTES
from harness.checks import Failure
from harness.processes import Process

# This script runs there, so the clients and targets inherit it.
LOAD_CORE = 1
# Clients, targets and peers use this key exchange and cipher, whatever the machine's OpenSSL prefers.
OPENSSL_SETTINGS = """\
openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
Groups = X25519:P-256
Ciphersuites = TLS_AES_128_GCM_SHA256
"""


@dataclasses.dataclass(frozen=True)
class Build:
    """A Tradewind binary to measure."""

    name: str
    binary: Path
    environment: dict[str, str]


@dataclasses.dataclass(frozen=True)
class Options:
    """The help text in run.py describes the fields."""

    builds: list[Build]
    peers: list[str]
    only: str
    alone: bool
    rounds: int
    warm_up: int
    seconds: float
    threads: int
    cores: set[int]
    log: str
    clients: Path
    out: Path | None


@dataclasses.dataclass(frozen=True)
class Proxy:
    port: int
    # The processes whose CPU time is measured.
    processes: list[Process]


class Setting:
    def __init__(self, options: Options, folder: Path) -> None:
        self.options = options
        self.issuer = Issuer(folder)

        self.chain = folder / "chain.pem"
        self.key = folder / "key.pem"
        self.chain_and_key = folder / "site.pem"
        certificates.write_self_signed(self.chain, self.key)
        self.chain_and_key.write_text(self.chain.read_text() + self.key.read_text())

        self.openssl_settings = folder / "openssl.cnf"
        self.openssl_settings.write_text(OPENSSL_SETTINGS)

        self.documents = folder / "www"
        self.documents.mkdir()
        for path, size in FILE_BYTES.items():
            (self.documents / path.removeprefix("/")).write_bytes(b"x" * size)

    def example(self, name: str) -> str:
        """The path of a program in clients/."""
        if found := shutil.which(self.options.clients / name) or shutil.which(name):
            return found
        raise Failure(f"{name} not found in {self.options.clients} or PATH; run `cargo build --release --examples`")


@contextlib.contextmanager
def pinned(cores: set[int]) -> Iterator[None]:
    """Processes that are started inside the block stay on these cores."""
    previous = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, previous)


@contextlib.contextmanager
def environment(variables: dict[str, str]) -> Iterator[None]:
    """Processes that are started inside the block get these variables."""
    previous = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(previous)
