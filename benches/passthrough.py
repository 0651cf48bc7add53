#!/usr/bin/env python3
"""The CPU time that a node needs to pass 1 GiB of TLS through, as a ratio to nginx with ssl_preread.

    benches/passthrough.py target/release/tradewind

Needs Debian's nginx with its stream module (libnginx-mod-stream). Each proxy has one thread. They take turns,
and the median of the ratios is printed. After its hello, a client sends plain bytes, which no proxy can tell.
"""

import concurrent.futures
import contextlib
import json
import pathlib
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile

sys.path.insert(1, str(pathlib.Path(__file__).resolve().parents[1] / "tests/system"))

from cpu_time import cpu_seconds
from harness.ports import free_port
from harness.waiting import wait_until

# The build of conda-forge lacks ssl_preread, so this is always Debian's.
NGINX = "/usr/sbin/nginx"
NGINX_STREAM_MODULE = pathlib.Path("/usr/lib/nginx/modules/ngx_stream_module.so")
HOST = "db.example"
ROUNDS = 7
BLOCK, BLOCKS = bytes(1 << 20), 1024


def node(port: int, target: int) -> list[str]:
    data = {"match": {"hosts": [HOST]}, "filters": [{"passthrough": {}}], "targets": [{"url": f"https://127.0.0.1:{target}"}]}
    pathlib.Path("rules.json").write_text(json.dumps({"id": "db", "data": data}))
    key = ["-newkey", "ed25519", "-nodes", "-keyout", "node.key", "-out", "node.pem"]
    names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
    subprocess.run(["openssl", "req", "-x509", *key, *names], check=True, capture_output=True)
    return [
        "node", "--id", "one", "--data", "data", "--rules", "rules.json", "--traffic-threads", "1",
        "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--listen-tls", f"127.0.0.1:{port}",
        "--certificate", "node.pem", "--access-log", "off",
    ]  # fmt: skip


def nginx(port: int, target: int) -> list[str]:
    pathlib.Path("nginx.conf").write_text(f"""load_module {NGINX_STREAM_MODULE};
daemon off; master_process off; pid nginx.pid; events {{}}
stream {{
    map $ssl_preread_server_name $target {{ {HOST} 127.0.0.1:{target}; }}
    server {{ listen 127.0.0.1:{port}; ssl_preread on; proxy_pass $target; proxy_buffer_size 64k; }}
}}""")
    return ["-e", "stderr", "-p", ".", "-c", "nginx.conf"]


def connect(port: int) -> socket.socket:
    def attempt() -> socket.socket | None:
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port))
        return None

    return wait_until("the proxy listens", attempt, timeout=30, interval=0.1)


def transfer(pid: int, port: int, target: socket.socket, is_upload: bool) -> float:
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname=HOST).do_handshake()
    with connect(port) as client, concurrent.futures.ThreadPoolExecutor(1) as pool:
        length = client.send(hello.read())
        with target.accept()[0] as server:
            server.recv(length, socket.MSG_WAITALL)
            # A node carries no further bytes until the target has answered the hello.
            client.recv(server.send(b"\x16"))
            sender, receiver = (client, server) if is_upload else (server, client)
            before, space = cpu_seconds(pid), bytearray(BLOCK)
            pool.map(sender.sendall, [BLOCK] * BLOCKS)
            for _ in range(BLOCKS):
                assert receiver.recv_into(space, 0, socket.MSG_WAITALL) == len(BLOCK)
            return cpu_seconds(pid) - before


def main() -> None:
    binary = str(pathlib.Path(sys.argv[1]).resolve())
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder), contextlib.ExitStack() as stack:
        target = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        proxies = []
        for program, prepare in ((binary, node), (NGINX, nginx)):
            port = free_port()
            process = stack.enter_context(subprocess.Popen([program, *prepare(port, target.getsockname()[1])]))
            stack.callback(process.kill)
            proxies.append((process.pid, port))
        for direction in ("download", "upload"):
            rounds = [[transfer(*proxy, target, direction == "upload") for proxy in proxies] for _ in range(ROUNDS)]
            ratio = statistics.median(own / peer for own, peer in rounds)
            print(f"{direction}: {statistics.median(own for own, _ in rounds):.2f} s of CPU time, {ratio:.2f} of nginx's")


if __name__ == "__main__":
    main()
