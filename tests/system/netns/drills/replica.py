"""The application of the drills. Each replica is a process, which notes every request in a journal and then answers.

A message is the number of its request, the size of the wanted reply, and the seconds of extra work. A reply is the
replica's address. Both are padded with spaces. WebSockets and passed connections carry them in WebSocket frames.
"""

import asyncio
import base64
import concurrent.futures
import contextlib
import functools
import hashlib
import os
import socket
import ssl
import struct
import time
from pathlib import Path

import grpc

from netns.drills.plan import HOST, PORT

DIRECTORY = Path("/run/drill")
SERVICE_TIME = 0.02
SMALL_BACKLOG = 5
# In place of the seconds of work, this asks for a server error.
BROKEN = -1
# While this file exists, all replicas wait as for a lock in their database. Only their health checks pass.
LOCK = DIRECTORY / "lock"
LOCK_POLL_INTERVAL = 0.25
# RFC 6455, sections 1.3 and 5.2.
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
FINAL_BINARY, MASKED, LENGTH_FOLLOWS = 0x82, 0x80, 126
TLS_HEAD_SIZE = 5
# The two values of `grpc.health.v1.HealthCheckResponse`.
SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"


@functools.cache
def tls_greetings():
    """A ClientHello, and the first record of the answer to it.

    Every passed connection replays them and then continues in plain text, which a node cannot tell from ciphertext.
    Real handshakes would take more processor time than all the rest of a drill.
    """
    client, server = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(DIRECTORY / "tls.pem", DIRECTORY / "tls.key")

    def first_record(context, received, **side):
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        incoming.write(received)
        with contextlib.suppress(ssl.SSLWantReadError):
            context.wrap_bio(incoming, outgoing, **side).do_handshake()
        head = outgoing.read(TLS_HEAD_SIZE)
        return head + outgoing.read(int.from_bytes(head[-2:]))

    client_hello = first_record(client, b"", server_hostname=HOST)
    return client_hello, first_record(server, client_hello, server_side=True)


async def skip_tls_record(reader):
    head = await reader.readexactly(TLS_HEAD_SIZE)
    await reader.readexactly(int.from_bytes(head[-2:]))


def frame(payload, is_masked=False):
    """A frame for 126 to 65,535 bytes. Its mask is zero."""
    head = struct.pack("!BBH", FINAL_BINARY, LENGTH_FOLLOWS | (MASKED if is_masked else 0), len(payload))
    return head + bytes(4 if is_masked else 0) + payload


async def read_frame(reader):
    kind, flags = await reader.readexactly(2)
    if kind != FINAL_BINARY:
        raise EOFError("the peer closes the WebSocket")
    (length,) = struct.unpack("!H", await reader.readexactly(2))
    await reader.readexactly(4 if flags & MASKED else 0)
    return await reader.readexactly(length)


async def read_http(reader):
    """The words of the first line, the headers and the body of a request or response."""
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
    headers = {name.lower(): value.strip() for name, value in (line.split(":", 1) for line in lines)}
    return first.split(), headers, await reader.readexactly(int(headers.get("content-length", 0)))


def work_of(message):
    return float(message.split()[2]) if message else 0


class Replica:
    def __init__(self, address, is_small=False):
        self.address = address
        # A small server has a short backlog, and works on one request at a time.
        self.is_small = is_small
        # The replica answers 503 while this file exists.
        self.failure_mark = DIRECTORY / f"{address}.fails"
        # While this file exists, the application is stuck or slow. Its web server still answers health checks and tests.
        self.slow_mark = DIRECTORY / f"{address}.slow"

    def run_one_at_a_time(self, slow_time, ready):
        """Accepts the next connection only after it has answered and closed the last one."""
        self.journal = os.open(DIRECTORY / "journal", os.O_WRONLY | os.O_APPEND)

        async def serve(connection):
            reader, writer = await asyncio.open_connection(sock=connection)
            with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
                _, headers, body = await asyncio.wait_for(read_http(reader), 1)
                reply = b""
                if message := body or headers.get("x-message", "").encode():
                    reply = self.receive(message)
                    await asyncio.sleep(slow_time if self.slow_mark.exists() else SERVICE_TIME)
                writer.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: %d\r\n\r\n%s" % (len(reply), reply))

        with socket.create_server((self.address, PORT), backlog=SMALL_BACKLOG) as listener, asyncio.Runner() as runner:
            ready.set()
            while True:
                runner.run(serve(listener.accept()[0]))

    def run(self, protocol, ready):
        self.journal = os.open(DIRECTORY / "journal", os.O_WRONLY | os.O_APPEND)
        if protocol == "grpc":
            self.serve_grpc(ready)
        else:
            asyncio.run(self.serve_streams(protocol, ready))

    def receive(self, message):
        number, size, _ = message.decode().split()
        os.write(self.journal, f"{number} {self.address} {time.monotonic()}\n".encode())
        return self.address.encode().ljust(int(size))

    def serve_grpc(self, ready):
        def order(message, context):
            reply = self.receive(message)
            if self.failure_mark.exists():
                context.abort(grpc.StatusCode.UNAVAILABLE, "out of service")
            if work_of(message) == BROKEN:
                context.abort(grpc.StatusCode.INTERNAL, "damaged account")
            while LOCK.exists():
                time.sleep(LOCK_POLL_INTERVAL)
            time.sleep(SERVICE_TIME + work_of(message))
            return reply

        def check(*_):
            return NOT_SERVING if self.failure_mark.exists() else SERVING

        server = grpc.server(concurrent.futures.ThreadPoolExecutor(512))
        for service, method, handler in [("shop", "Order", order), ("grpc.health.v1.Health", "Check", check)]:
            methods = {method: grpc.unary_unary_rpc_method_handler(handler)}
            server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, methods)])
        server.add_insecure_port(f"{self.address}:{PORT}")
        server.start()
        ready.set()
        server.wait_for_termination()

    async def serve_streams(self, protocol, ready):
        async def serve(reader, writer):
            with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
                if protocol == "passthrough":
                    await skip_tls_record(reader)
                    writer.write(tls_greetings()[1])
                elif protocol != "tcp":
                    await self.serve_until_upgrade(reader, writer)
                while True:
                    writer.write(frame(self.receive(await read_frame(reader))))

        server = await asyncio.start_server(serve, self.address, PORT, backlog=SMALL_BACKLOG if self.is_small else 1024)
        ready.set()
        await server.serve_forever()

    async def serve_until_upgrade(self, reader, writer):
        while True:
            (_, path, _), headers, body = await read_http(reader)
            message = body or headers.get("x-message", "").encode()
            reply = self.receive(message) if message else b""
            while (path != "/healthz" and LOCK.exists()) or (message and self.slow_mark.exists()):
                await asyncio.sleep(LOCK_POLL_INTERVAL)

            if self.failure_mark.exists():
                writer.write(b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n")
            elif work_of(message) == BROKEN:
                writer.write(b"HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\n\r\n")
            elif key := headers.get("sec-websocket-key"):
                accept = base64.b64encode(hashlib.sha1((key + WEBSOCKET_GUID).encode()).digest())
                writer.write(
                    b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
                    b"sec-websocket-accept: %s\r\n\r\n" % accept
                )
                return
            else:
                await self.work(SERVICE_TIME + work_of(message))
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(reply), reply))

    async def work(self, seconds):
        if self.is_small:
            time.sleep(seconds)  # noqa: ASYNC251 - such a server accepts no connection meanwhile.
        else:
            await asyncio.sleep(seconds)
