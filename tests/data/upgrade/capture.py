#!/usr/bin/env python3
"""Records the messages of a release on loopback, and writes them next to this script for tests/it/upgrade.

    target/venv/bin/python tests/data/upgrade/capture.py BINARY

The release's node follows its orchestrator through a pass-through, and has this script as its only neighbour. The
node gets the rule below, refuses a client, applies a purge, is drained and shuts down. Each line of `node.txt` and
`orchestrator.txt` is a name and one unchanged message in base64. Needs grpcio.
"""

import base64
import concurrent.futures
import contextlib
import http.client
import http.server
import json
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import grpc

FOLDER = Path(__file__).resolve().parent
sys.path.insert(1, str(FOLDER.parents[1] / "system"))

from harness.ports import free_address
from harness.waiting import wait_until

RULE = {
    "id": "shop",
    "data": {"filters": [{"rateLimit": {"rate": "1/min", "key": {"header": "x-api-key"}}}], "respond": {"body": "shop"}},
}
# The names of messages, by their field numbers in FollowRequest and FollowResponse.
FROM_NODE = {1: "hello", 2: "report", 5: "traffic", 6: "goodbye"}
FROM_ORCHESTRATOR = {1: "welcome", 2: "part", 3: "beacon", 7: "drain_order", 12: "purges", 13: "summary_budget"}


class PassThrough(grpc.GenericRpcHandler):
    def __init__(self, channel):
        self.channel, self.from_node, self.from_orchestrator = channel, [], []

    def service(self, details):
        def recorded(messages, record):
            with contextlib.suppress(grpc.RpcError):
                for message in messages:
                    record.append(message)
                    yield message

        def follow(requests, _):
            responses = self.channel.stream_stream(details.method)(recorded(requests, self.from_node))
            return recorded(responses, self.from_orchestrator)

        return grpc.stream_stream_rpc_method_handler(follow) if details.method.endswith("/Follow") else None


class Neighbour(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.digests.append(self.rfile.read(int(self.headers["content-length"])))
        self.send_response(200)
        self.send_header("content-length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, *_):
        pass


def request(address, path, headers, body=None):
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(address, timeout=10)) as connection:
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()
    return None, b""


def named(messages, names, name):
    return [message for message in messages if message and names.get(message[0] >> 3) == name]


def write_messages(file, messages):
    lines = [f"{name} {base64.b64encode(message).decode()}\n" for name, message in messages.items()]
    (FOLDER / file).write_text("".join(lines))


def capture(binary, home, stack):
    control, page, through, traffic, peer = (free_address() for _ in range(5))

    def start(*arguments):
        process = stack.enter_context(subprocess.Popen([binary, *arguments], cwd=home, env={"HOME": home}))
        stack.callback(process.kill)
        return process

    def succeeds(*arguments, stdin=""):
        command = [binary, *arguments, "--orchestrator", f"http://{control}"]
        return subprocess.run(command, input=stdin, text=True, cwd=home, env={"HOME": home}, check=False).returncode == 0

    start("orchestrator", "--grpc-listen", control, "--http-listen", page)
    wait_until("the rule is stored", lambda: succeeds("apply", "-", stdin=json.dumps(RULE)))
    recorder = PassThrough(grpc.insecure_channel(control, [("grpc.enable_http_proxy", 0)]))
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(), [recorder])
    server.add_insecure_port(through)
    server.start()
    stack.callback(server.stop, 0)
    neighbour = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Neighbour)
    neighbour.digests = []
    threading.Thread(target=neighbour.serve_forever, daemon=True).start()
    node = start(
        "node", "--id", "old", "--region", "fra", "--listen", traffic, "--peer-listen", peer, "--access-log", "off",
        "--orchestrator", f"http://{through}", "--neighbours", f"http://127.0.0.1:{neighbour.server_port}",
    )  # fmt: skip

    def refusals():
        return [it for it in named(recorder.from_node, FROM_NODE, "traffic") if b"1/min" in it]

    wait_until("a refusal", lambda: request(traffic, "/", {"x-api-key": "secret"})[0] == 429)
    wait_until("a summary with the refusal", refusals)
    assert succeeds("purge", "--all", "--host", "shop.test", "--wait")
    neighbour.digests.clear()
    digest = wait_until("a digest", lambda: neighbour.digests)[0]
    (FOLDER / "digest.json").write_bytes(digest + b"\n")
    report = named(recorder.from_node, FROM_NODE, "report")[-1]
    assert succeeds("drain", "old")
    node.terminate()
    node.wait()

    hello, goodbye = (named(recorder.from_node, FROM_NODE, name)[0] for name in ("hello", "goodbye"))
    write_messages("node.txt", {"hello": hello, "report": report, "traffic": refusals()[0], "goodbye": goodbye})
    # The longest message of each kind has the most fields.
    longest = {it: max(named(recorder.from_orchestrator, FROM_ORCHESTRATOR, it), key=len) for it in FROM_ORCHESTRATOR.values()}
    write_messages("orchestrator.txt", longest)


def main():
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        capture(Path(sys.argv[1]).resolve(), home, stack)


if __name__ == "__main__":
    main()
