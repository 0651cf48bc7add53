#!/usr/bin/env python3
"""A link between two networks that takes its time: tests/system/netns/distance.py INTERFACE INTERFACE MILLISECONDS

Copies Ethernet frames from one interface to the other after the delay, in both directions. For kernels without
netem. Needs root, and machines that compute their own checksums (`ethtool -K eth0 tx off`).
"""

import collections
import select
import socket
import sys
import time

ALL_PROTOCOLS, FORCE_RECEIVE_BUFFER = 3, 33


def opened(interface):
    end = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL_PROTOCOLS))
    end.setsockopt(socket.SOL_SOCKET, FORCE_RECEIVE_BUFFER, 32 << 20)
    end.bind((interface, 0))
    end.setblocking(False)
    return end


def main(one, two, delay):
    ends, under_way = [opened(one), opened(two)], collections.deque()
    while True:
        wait = max(0, under_way[0][0] - time.monotonic()) if under_way else None
        for end in select.select(ends, [], [], wait)[0]:
            other, due = ends[end is ends[0]], time.monotonic() + delay
            for _ in range(64):
                try:
                    frame, address = end.recvfrom(1 << 16)
                except BlockingIOError:
                    break
                if address[2] != socket.PACKET_OUTGOING:
                    under_way.append((due, other, frame))
        while under_way and under_way[0][0] <= time.monotonic():
            _, end, frame = under_way.popleft()
            try:
                end.send(frame)
            except OSError:
                pass  # A full queue loses frames, as networks do.


main(sys.argv[1], sys.argv[2], float(sys.argv[3]) / 1e3)
