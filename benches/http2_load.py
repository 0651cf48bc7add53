"""The HTTP/2 workloads of instructions.py, which breadth/ shares. They need h2load, nginx and nghttpd.

Under callgrind the proxy is much slower than its clients and targets, so it nearly always finds a full batch.
"""

import contextlib
import pathlib
import subprocess
from collections.abc import Iterator

import nginx_config

CLIENTS, STREAMS = 8, 8
BROWSER = [
    'sec-ch-ua: "Chromium";v="140", "Not=A?Brand";v="24"',
    "sec-ch-ua-mobile: ?0",
    'sec-ch-ua-platform: "Linux"',
    "user-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0",
    "accept: */*",
    "sec-fetch-site: same-origin",
    "sec-fetch-mode: cors",
    "sec-fetch-dest: empty",
    "referer: https://localhost/items",
    "accept-encoding: gzip, deflate, br, zstd",
    "accept-language: en-US,en;q=0.9",
    "cookie: session=0123456789abcdef",
    "cookie: theme=dark",
    "priority: u=1, i",
]
CALL = ["content-type: application/grpc", "te: trailers"]


def grpc_target_command(folder: pathlib.Path, port: int) -> list[str]:
    """Writes the message Shop.Call, and returns the command of a target that responds with it at /Shop.Call."""
    (folder / "Shop.Call").write_bytes(b"\0\0\0\0\x40" + b"x" * 64)
    (folder / "types").write_text("application/grpc Call\n")
    command = ["nghttpd", "--no-tls", "--address=127.0.0.1", f"--htdocs={folder}", f"--mime-types-file={folder}/types"]
    return [*command, "--no-content-length", "--trailer=grpc-status: 0", str(port)]


@contextlib.contextmanager
def target(is_grpc: bool, folder: pathlib.Path, port: int) -> Iterator[str]:
    """Runs a target, and yields its URL. It answers with a message of 64 bytes, or with 1 KiB over HTTP/1.1."""
    if is_grpc:
        command = grpc_target_command(folder, port)
    else:
        (folder / "target.conf").write_text(
            f"{nginx_config.USER} daemon off; master_process off; pid target.pid; error_log stderr; events {{}} "
            f"http {{ {nginx_config.TEMPORARY_PATHS} access_log off; keepalive_requests 1000000; "
            f"server {{ listen 127.0.0.1:{port}; add_header Cache-Control no-store; return 200 {'x' * 1024}; }} }}"
        )
        command = ["nginx", "-e", "stderr", "-p", ".", "-c", "target.conf"]
    with subprocess.Popen(command, cwd=folder) as process:
        try:
            yield f"{'h2c' if is_grpc else 'http'}://127.0.0.1:{port}"
        finally:
            process.kill()


def send(is_grpc: bool, folder: pathlib.Path, port: int, count: int) -> None:
    """Sends calls in clear text, or a browser's requests over TLS. Fails unless all succeed."""
    command = ["h2load", f"-n{count}", f"-c{CLIENTS}", f"-m{STREAMS}", f"--connect-to=127.0.0.1:{port}"]
    command += [f"--header={header}" for header in (CALL if is_grpc else BROWSER)]
    if is_grpc:
        command += ["--data=Shop.Call", "http://localhost/Shop.Call"]
    else:
        command.append("https://localhost/items/7?page=2")
    output = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout
    assert f" {count} succeeded" in output, output
