"""Free TCP ports on loopback. An address is a string of the form "HOST:PORT"."""

import contextlib
import socket
from collections.abc import Iterator

LOOPBACK = "127.0.0.1"
FIRST_EPHEMERAL_PORT = 32768


def free_ports(count: int, host: str = LOOPBACK) -> list[int]:
    """Returns distinct ports that the kernel has chosen."""
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server((host, 0))) for _ in range(count)]
        return [probe.getsockname()[1] for probe in probes]


def free_port() -> int:
    return free_ports(1)[0]


def free_address() -> str:
    return loopback(free_port())


def free_ports_from(first: int) -> Iterator[int]:
    """Yields ports below the ephemeral range, which no outgoing connection can take while a server restarts."""
    for port in range(first, FIRST_EPHEMERAL_PORT):
        with socket.socket() as probe:
            try:
                probe.bind((LOOPBACK, port))
            except OSError:
                continue
        yield port


def loopback(port: int) -> str:
    return f"{LOOPBACK}:{port}"


def split(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)


def is_listening(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(split(address)) == 0
