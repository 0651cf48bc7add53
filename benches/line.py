"""A long line for the benchmarks: a TUN device that delays, drops and limits the packets of TCP and QUIC.

A server listens at SERVER, and a client reaches it over the line at FAR.
"""

import collections
import contextlib
import ctypes
import dataclasses
import fcntl
import multiprocessing
import os
import pathlib
import random
import select
import struct
import subprocess
import time
from collections.abc import Callable, Iterator

# Flipping one bit turns CLIENT into FAR_CLIENT and FAR into SERVER, and back. The checksums stay valid.
CLIENT, SERVER, FAR_CLIENT, FAR = (f"10.7.0.{number}" for number in range(4, 8))
FLIPPED_BIT = 2
# Offsets in a packet, which begins with a virtio header.
IP_HEADER = 10
SOURCE_END, DESTINATION_END = IP_HEADER + 15, IP_HEADER + 19
# From linux/if_tun.h.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 1, 2

ROUND_TRIP = 0.1
JITTER_PERIOD = 0.02

# Receives each IP packet that enters the line. It runs in the line's own process.
Capture = Callable[[bytearray], None]


@dataclasses.dataclass(frozen=True)
class Line:
    """The round trip, and the properties of each direction. Times are seconds."""

    round_trip: float = ROUND_TRIP
    loss: float = 0
    mbit: float | None = None
    queue: float = 0.05
    jitter: float = 0
    congestion: str = "cubic"


@contextlib.contextmanager
def opened(line: Line, capture: Capture | None = None) -> Iterator[ctypes.c_long]:
    """Runs the line in this network namespace. Yields the count of packets that its queues have dropped."""
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH", b"line", IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    # On a perfect line, TCP's segments pass in bundles. Python would limit the rate otherwise.
    fcntl.ioctl(tun, TUNSETOFFLOAD, TUN_F_CSUM if line.loss or line.mbit else TUN_F_CSUM | TUN_F_TSO4)

    commands = ["link set lo up", "link set line txqueuelen 10000 up"]
    for own, other in ((CLIENT, FAR), (SERVER, FAR_CLIENT)):
        commands += [f"addr add {own}/32 dev line", f"route add {other} dev line src {own} congctl {line.congestion}"]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
    settings = {"tcp_wmem": "4096 16384 4194304", "tcp_slow_start_after_idle": "0", "tcp_no_metrics_save": "1"}
    for name, value in settings.items():
        pathlib.Path("/proc/sys/net/ipv4", name).write_text(value)

    dropped = multiprocessing.RawValue(ctypes.c_long)
    context = multiprocessing.get_context("fork")
    process = context.Process(target=carry, args=(tun, line, dropped, capture), daemon=True)
    process.start()
    os.close(tun)
    try:
        yield dropped
    finally:
        process.kill()
        process.join()


class Direction:
    """The packets that are under way to one end, in their order."""

    def __init__(self, line: Line) -> None:
        self.line = line
        self.packets: collections.deque[tuple[float, bytearray]] = collections.deque()
        self.busy_until = 0.0
        self.jitter = 0.0
        self.jitter_until = 0.0

    def send(self, packet: bytearray, now: float) -> bool:
        """Returns false if the queue is full."""
        if self.busy_until > now + self.line.queue:
            return False
        self.busy_until = max(self.busy_until, now)
        if self.line.mbit:
            self.busy_until += 8e-6 * len(packet) / self.line.mbit

        if now > self.jitter_until:
            self.jitter = random.uniform(0, self.line.jitter)
            self.jitter_until = now + JITTER_PERIOD
        self.packets.append((self.busy_until + self.line.round_trip / 2 + self.jitter, packet))
        return True


def carry(tun: int, line: Line, dropped: ctypes.c_long, capture: Capture | None) -> None:
    directions = [Direction(line), Direction(line)]
    while True:
        due = min((it.packets[0][0] for it in directions if it.packets), default=time.monotonic() + 1)
        if select.select([tun], [], [], max(0, due - time.monotonic()))[0]:
            packet = bytearray(os.read(tun, 70_000))
            if packet[IP_HEADER] >> 4 == 4 and random.random() >= line.loss:
                if capture:
                    capture(packet[IP_HEADER:])
                packet[SOURCE_END] ^= FLIPPED_BIT
                packet[DESTINATION_END] ^= FLIPPED_BIT
                if not directions[packet[DESTINATION_END] % 2].send(packet, time.monotonic()):
                    dropped.value += 1

        for direction in directions:
            while direction.packets and direction.packets[0][0] <= time.monotonic():
                os.write(tun, direction.packets.popleft()[1])
