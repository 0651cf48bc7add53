"""The users of the drills. They send at a constant rate, so a request that hangs delays no other."""

import asyncio
import contextlib
import dataclasses
import itertools
import random
import time

import grpc

from harness.waiting import poll_async
from netns.drills.plan import ENTRIES, HOST, NODES, USERS
from netns.drills.replica import (
    frame,
    read_frame,
    read_http,
    skip_tls_record,
    tls_greetings,
)

PROMPT_TIME = 2.5
WARM_UP_TIMEOUT = 30
# A large message needs packets of the full size.
SMALL, LARGE = 130, 4000
HTTP_PORT, TLS_PORT, TCP_PORT = 8080, 8443, 8022
UPGRADE = {
    "connection": "upgrade",
    "upgrade": "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ==",
}
# The number of the messages that belong to no request.
PING = -1


class StatusError(Exception):
    """The node has answered with an error."""


@dataclasses.dataclass
class Request:
    number: int
    entry: str
    user: str
    # Calls and messages count as POST, because they must not be repeated either.
    method: str
    begun: float
    path: str = "/"
    ended: float = 0
    replica: str = ""
    error: str = ""

    @property
    def is_served(self):
        return bool(self.replica) and self.ended - self.begun <= PROMPT_TIME


@dataclasses.dataclass
class Tunnel:
    """A connection that is open throughout a drill."""

    entry: str
    replica: str
    longest_silence: float = 0
    is_closed: bool = False


class Clients:
    def __init__(self, plan):
        self.plan = plan
        self.protocol = plan.protocol
        # The path and the seconds of work of the users whose requests are not the usual quick ones.
        self.slow_users = {}
        self.rng = random.Random(plan.seed)
        self.requests = []
        self.tunnels = []
        self.cookies = {}
        self.stopping = asyncio.Event()
        if self.protocol == "grpc":
            options = [("grpc.default_authority", HOST), ("grpc.enable_http_proxy", 0)]
            self.channels = {it: grpc.aio.insecure_channel(f"{NODES[it]}:{HTTP_PORT}", options) for it in ENTRIES}

    async def run(self):
        """The number of users is odd, so each of them alternates between the nodes."""
        turns = zip(itertools.cycle(ENTRIES), itertools.cycle(USERS))
        paths = itertools.cycle(self.plan.paths)
        due = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            while not self.stopping.is_set():
                entry, user = next(turns)
                tasks.create_task(self.send(entry, user, *self.slow_users.get(user, [next(paths)])))
                due = max(due + 1 / self.plan.rate, time.monotonic())
                await asyncio.sleep(due - time.monotonic())

    async def warm_up(self):
        count = 2 * self.plan.rate

        def is_warm():
            recent = [it for it in self.requests if it.ended][-count:]
            return sum(it.is_served and not self.plan.target_of(it.replica).is_standby for it in recent) == count

        if not await poll_async(is_warm, WARM_UP_TIMEOUT):
            raise SystemExit(f"drills: the primaries do not serve even at the start: {self.requests[-count:]}")

    async def open_tunnels(self):
        """Returns the tasks that hold the tunnels, once all are open."""
        pauses = [1, 1, 1, 1, None, None]
        kinds = itertools.product(ENTRIES, pauses) if self.plan.has_tunnels else []
        tasks = [
            asyncio.create_task(self.hold_tunnel(entry, user, pause))
            for (entry, pause), user in zip(kinds, USERS, strict=False)
        ]
        if not await poll_async(lambda: len(self.tunnels) == len(tasks), WARM_UP_TIMEOUT):
            raise SystemExit(f"drills: the tunnels do not open even at the start: {tasks}")
        return tasks

    async def send(self, entry, user, path="/", work=0):
        method = self.rng.choice(["GET", "GET", "PUT", "POST", "POST"]) if self.protocol == "http" else "POST"
        request = Request(len(self.requests), entry, user, method, time.monotonic(), path)
        self.requests.append(request)
        exchange = {"http": self.fetch, "grpc": self.call}.get(self.protocol, self.visit)
        try:
            async with asyncio.timeout(self.plan.patience):
                request.replica = (await exchange(request, self.message(request.number, work))).decode().strip()
        except TimeoutError:
            request.error = "timeout"
        except (OSError, EOFError):
            request.error = "closed"
        except StatusError as error:
            request.error = str(error)
        request.ended = time.monotonic()

    def message(self, number, work=0):
        size, reply_size = self.rng.choices([SMALL, SMALL, LARGE], k=2)
        return f"{number} {reply_size} {work}".encode().ljust(size)

    def headers(self, user):
        return {"x-user": user} | ({"cookie": self.cookies[user]} if user in self.cookies else {})

    def keep_cookie(self, user, headers):
        if cookie := headers.get("set-cookie"):
            self.cookies[user] = cookie.split(";")[0]

    async def call(self, request, message):
        order = self.channels[request.entry].unary_unary("/shop/Order")
        call = order(message, metadata=tuple(self.headers(request.user).items()))
        try:
            reply = await call
        except grpc.RpcError as error:
            raise StatusError(error.code().name) from error
        self.keep_cookie(request.user, await call.initial_metadata())
        return reply

    async def fetch(self, request, message):
        line = f"{request.method} {request.path}"
        async with self.connect(request.entry, request.user) as stream:
            if request.method == "GET":
                return await self.http(stream, request.user, line, {"x-message": message.decode().strip()})
            return await self.http(stream, request.user, line, {"content-length": len(message)}, message)

    async def visit(self, request, message):
        async with self.connect(request.entry, request.user) as stream:
            return await converse(stream, message)

    async def http(self, stream, user, method_and_path, headers, body=b""):
        reader, writer = stream
        lines = "".join(f"{name}: {value}\r\n" for name, value in (self.headers(user) | headers).items())
        writer.write(f"{method_and_path} HTTP/1.1\r\nhost: {HOST}\r\n{lines}\r\n".encode() + body)
        (_, status, *_), response_headers, reply = await read_http(reader)
        self.keep_cookie(user, response_headers)
        if status not in ("101", "200"):
            raise StatusError(status)
        return reply

    @contextlib.asynccontextmanager
    async def connect(self, entry, user):
        port = {"passthrough": TLS_PORT, "tcp": TCP_PORT}.get(self.protocol, HTTP_PORT)
        reader, writer = await asyncio.open_connection(NODES[entry], port, local_addr=(user, 0))
        try:
            if self.protocol == "websocket":
                await self.http((reader, writer), user, "GET /", UPGRADE)
            if self.protocol == "passthrough":
                writer.write(tls_greetings()[0])
                await skip_tls_record(reader)
            yield reader, writer
        finally:
            writer.transport.abort()

    async def hold_tunnel(self, entry, user, pause):
        """Sends a message after each pause, and at the end. Without a pause, the tunnel is quiet until the end."""
        async with self.connect(entry, user) as stream:
            tunnel = Tunnel(entry, (await converse(stream, self.message(PING))).decode().strip())
            self.tunnels.append(tunnel)
            while not (tunnel.is_closed or self.stopping.is_set()):
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self.stopping.wait(), pause)
                sent = time.monotonic()
                try:
                    await converse(stream, self.message(PING))
                except (OSError, EOFError):
                    tunnel.is_closed = True
                finally:
                    tunnel.longest_silence = max(tunnel.longest_silence, time.monotonic() - sent)


async def converse(stream, message):
    reader, writer = stream
    writer.write(frame(message, is_masked=True))
    return await read_frame(reader)
