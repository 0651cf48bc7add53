"""The streaming workloads of instructions.py: small gRPC messages or events that arrive together. They need h2load."""

import contextlib
import socketserver
import struct
import subprocess
import threading
from collections.abc import Iterator

PIECES = 800
MESSAGE = b"\0\0\0\0\x5f" + b"x" * 95
EVENT = b"data: " + b"x" * 92 + b"\n\n"
# From RFC 9113 and RFC 7541.
PREFACE_BYTES, HEAD_BYTES = 24, 9
DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, ACK, END_HEADERS = 1, 1, 4
STATUS_200 = b"\x88"


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class Messages(socketserver.StreamRequestHandler):
    """Responds over HTTP/2 with a frame for each message. They fit into the first window of a stream."""

    def handle(self) -> None:
        self.rfile.read(PREFACE_BYTES)
        self.wfile.write(frame(SETTINGS, 0, 0) + frame(SETTINGS, ACK, 0))
        while head := self.rfile.read(HEAD_BYTES):
            length_and_kind, _, stream = struct.unpack(">IBI", head)
            self.rfile.read(length_and_kind >> 8)
            if length_and_kind & 0xFF == HEADERS:
                body = frame(DATA, 0, stream, MESSAGE) * PIECES + frame(DATA, END_STREAM, stream)
                self.wfile.write(frame(HEADERS, END_HEADERS, stream, STATUS_200) + body)


class Events(socketserver.StreamRequestHandler):
    """Responds over HTTP/1.1 with a chunk for each event."""

    def handle(self) -> None:
        head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
        for line in self.rfile:
            if line == b"\r\n":
                self.wfile.write(head + b"%x\r\n%s\r\n" % (len(EVENT), EVENT) * PIECES + b"0\r\n\r\n")


KINDS = {"messages": ("h2c", Messages), "events": ("http", Events)}


@contextlib.contextmanager
def target(kind: str) -> Iterator[str]:
    """Runs a target, and yields its URL."""
    scheme, handler = KINDS[kind]
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"{scheme}://127.0.0.1:{server.server_address[1]}"
        server.shutdown()


def receive(port: int, pieces: int) -> None:
    """Receives so many messages or events over HTTP/2. Fails unless all arrive."""
    output = subprocess.check_output(["h2load", f"-n{pieces // PIECES}", f"http://127.0.0.1:{port}/"], text=True)
    assert f"({pieces * len(MESSAGE)}) data" in output, output
