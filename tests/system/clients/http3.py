"""Claims about clients of HTTP/3: aioquic, ngtcp2's client and Chromium, over networks that lose datagrams and
change the client's address, and while another process takes over.

Each claim has a node of its own with `--http3`, as browsers would else change protocols in other claims.
"""

import asyncio
import base64
import contextlib
import hashlib
import json
import random
import ssl
import subprocess
import time

import browser
import origins
from claims import check, claim, equal, run
from setting import NAME, free_ports, wait_for

AIOQUIC = ["aioquic"]


class Node:
    """A node with HTTP/3, which others can take over."""

    def __init__(self, setting, name):
        self.setting, self.name = setting, name
        self.port, self.plain, self.peer = free_ports(3)
        self.log = setting.folder / f"{name}-access.log"
        self.start()

    def start(self):
        """The first process, or one that takes over from it."""
        folder = self.setting.folder
        self.setting.node(
            self.name, folder / "rules.json", self.peer, "--listen", f"127.0.0.1:{self.plain}",
            "--listen-tls", f"127.0.0.1:{self.port}", "--http3",
            "--certificate", self.setting.certificate, "--access-log", self.log,
            "--hot-restart", folder / f"{self.name}.sock")
        wait_for(self.port)
        return self.setting.processes[-1]

    def protocols(self, path):
        """The protocols of the requests for a path."""
        until = time.monotonic() + 10
        while True:
            lines = [json.loads(line) for line in self.log.read_text().splitlines()]
            found = {line["protocol"] for line in lines if line["path"] == path}
            if found or time.monotonic() > until:
                return found
            time.sleep(0.05)


class Network:
    """Loses one datagram in `loses`, and gives the client another address when it is told to."""

    def __init__(self, port, loses):
        self.port, self.loses, self.client = port, loses, None
        self.random, self.near, self.far = random.Random(7), None, None

    async def start(self):
        self.near = await self.socket(self.up)
        await self.move()
        return self.near.get_extra_info("sockname")[1]

    async def move(self):
        before, self.far = self.far, await self.socket(self.down)
        if before:
            before.close()

    def stop(self):
        self.near.close()
        self.far.close()

    async def socket(self, received):
        class Received(asyncio.DatagramProtocol):
            def datagram_received(self, data, address):
                received(data, address)

        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(
            Received, local_addr=("127.0.0.1", 0))
        return transport

    def keeps(self):
        return not self.loses or self.random.randrange(self.loses) != 0

    def up(self, data, address):
        self.client = address
        if self.keeps():
            self.far.sendto(data, ("127.0.0.1", self.port))

    def down(self, data, _):
        if self.keeps():
            self.near.sendto(data, self.client)


class Refused(Exception):
    """The request was not processed: it can be sent again over another connection."""


@contextlib.asynccontextmanager
async def connection(setting, port):
    """A function that sends a request over one connection and returns status and body."""
    from aioquic.asyncio.client import connect
    from aioquic.asyncio.protocol import QuicConnectionProtocol
    from aioquic.h3.connection import H3_ALPN, H3Connection
    from aioquic.h3.events import DataReceived, HeadersReceived
    from aioquic.h3.exceptions import InvalidConnectionStateError
    from aioquic.quic.configuration import QuicConfiguration
    from aioquic.quic.events import ConnectionTerminated, StreamReset

    class Client(QuicConnectionProtocol):
        def __init__(self, *of, **more):
            super().__init__(*of, **more)
            self.http, self.asked = H3Connection(self._quic), {}

        async def ask(self, path, body=b"", method="GET"):
            stream = self._quic.get_next_available_stream_id()
            done = asyncio.get_running_loop().create_future()
            self.asked[stream] = (done, {}, bytearray())
            head = {":method": method, ":scheme": "https", ":authority": f"{NAME}:{port}",
                    ":path": path}
            if body:
                head["content-length"] = str(len(body))
            fields = [(name.encode(), value.encode()) for name, value in head.items()]
            try:
                self.http.send_headers(stream, fields, end_stream=not body)
            except InvalidConnectionStateError as closing:
                del self.asked[stream]
                raise Refused from closing
            if body:
                self.http.send_data(stream, body, end_stream=True)
            self.transmit()
            return await asyncio.wait_for(done, 60)

        def quic_event_received(self, event):
            if isinstance(event, StreamReset) and event.stream_id in self.asked:
                refused = event.error_code == 0x10B
                self.fail(event.stream_id, Refused() if refused else ConnectionError(event))
            if isinstance(event, ConnectionTerminated):
                for stream in list(self.asked):
                    self.fail(stream, ConnectionError(event))
            for part in self.http.handle_event(event):
                done, head, content = self.asked.get(part.stream_id, (None, {}, bytearray()))
                if isinstance(part, HeadersReceived):
                    head.update(part.headers)
                elif isinstance(part, DataReceived):
                    content += part.data
                if done and part.stream_ended and not done.done():
                    del self.asked[part.stream_id]
                    done.set_result((int(head[b":status"]), bytes(content)))

        def fail(self, stream, why):
            done, *_ = self.asked.pop(stream)
            if not done.done():
                done.set_exception(why)

    configuration = QuicConfiguration(is_client=True, alpn_protocols=H3_ALPN, server_name=NAME)
    configuration.load_verify_locations(cafile=str(setting.chain))
    async with connect("127.0.0.1", port, configuration=configuration,
                       create_protocol=Client) as client:
        yield client.ask


@claim("aioquic", "bodies both ways in HTTP/3", modules=AIOQUIC)
def bodies(setting):
    node = Node(setting, "quic")

    async def ask():
        async with connection(setting, node.port) as get:
            for path, length in [("bytes", 1024), ("bytes", 3_000_000), ("chunked", 1_000_000)]:
                status, content = await get(f"/http/{path}/{length}")
                check((status, content) == (200, origins.body(length)), path, status, len(content))
            upload = origins.body(2_000_000)
            status, said = await get("/http/echo/a?b=c", upload, "POST")
            equal(json.loads(said)["sha256"], hashlib.sha256(upload).hexdigest(), "upload")
            many = await asyncio.gather(*(get(f"/http/bytes/{at}") for at in range(1, 101)))
            equal([len(content) for _, content in many], list(range(1, 101)), "at once")

    asyncio.run(ask())
    equal(node.protocols("/http/echo/a"), {"HTTP/3"}, "the access log")


@claim("aioquic", "a connection outlives new addresses and lost datagrams", modules=AIOQUIC)
def moves(setting):
    node = Node(setting, "moving")

    async def ask():
        network = Network(node.port, loses=100)
        async with connection(setting, await network.start()) as get:
            downloading = asyncio.create_task(get("/http/bytes/2000000"))
            for at in range(1, 13):
                await network.move()
                status, content = await get(f"/http/bytes/{at}")
                equal((status, len(content)), (200, at), "after a move")
            status, content = await downloading
            check((status, content) == (200, origins.body(2_000_000)), status, len(content))
        network.stop()

    asyncio.run(ask())


@claim("aioquic", "requests go on while other processes take over", modules=AIOQUIC)
def upgrades(setting):
    node = Node(setting, "upgraded")

    async def requests(ended):
        answered = connections = 0
        while not ended.is_set():
            connections += 1
            async with connection(setting, node.port) as get:
                with contextlib.suppress(Refused):
                    while not ended.is_set():
                        # It lasts 300 ms, so some are under way at any time.
                        status, content = await get("/http/slow/6")
                        equal((status, content.count(b"\n")), (200, 6), "a response")
                        answered += 1
        return answered, connections

    async def ask():
        ended = asyncio.Event()
        clients = [asyncio.create_task(requests(ended)) for _ in range(8)]
        old = setting.processes[-1]
        for _ in range(2):
            await asyncio.sleep(1)
            new = await asyncio.to_thread(node.start)
            equal(await asyncio.to_thread(old.wait, 30), 0, "the old process")
            old = new
        await asyncio.sleep(1)
        ended.set()
        for answered, connections in await asyncio.gather(*clients):
            check(answered > 8 and connections == 3, answered, "over", connections)

    asyncio.run(ask())


@claim("ngtcp2", "a response over a connection that moves", ["gtlsclient"])
def ngtcp2(setting):
    node = Node(setting, "ngtcp2")
    url = f"https://{NAME}:{node.port}/http/slow/10"
    for more in ([], ["--change-local-addr=100ms"]):
        said = run("gtlsclient", "--exit-on-all-streams-close", *more, "127.0.0.1", node.port, url)
        check("[:status: 200]" in said, more, said[-2000:])
    equal(node.protocols("/http/slow/10"), {"HTTP/3"}, "the access log")


@claim("chromium", "a page streams, uploads, takes events and a socket over HTTP/3")
def page(setting):
    node = Node(setting, "browser")
    der = ssl.PEM_cert_to_DER_cert(setting.chain.read_text())
    key = run_bytes("openssl", "x509", "-inform", "der", "-pubkey", "-noout", input=der)
    key = run_bytes("openssl", "pkey", "-pubin", "-outform", "der", input=key)
    digest = base64.b64encode(hashlib.sha256(key).digest()).decode()
    found = browser.open_page(
        setting, node.port, f"--origin-to-force-quic-on={NAME}:{node.port}",
        f"--ignore-certificate-errors-spki-list={digest}")
    equal(found["stream"], {"pieces": True, "apart": True}, "a stream by fetch")
    equal(found["upload"], {"same": True, "proto": "https"}, "an upload")
    equal(found["events"], [f"tick {at}" for at in range(5)], "an event source")
    equal(found["socket"]["seen"], ["hello", "70000 bytes"], "a WebSocket")
    equal(found["parallel"], True, "sixty requests at once")
    equal(found["protocols"], ["h3"], "protocols")
    equal(node.protocols("/http/page"), {"HTTP/3"}, "the access log")


def run_bytes(*command, input):
    return subprocess.run(command, input=input, check=True, capture_output=True).stdout
