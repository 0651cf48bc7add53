"""The proxies of distance.py. Each has one worker, and listens at SERVER on the port that its method returns."""

import contextlib
import itertools
import json
import pathlib
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence

import certificates
import envoy_config
import nginx_config
from line import FAR, SERVER

Address = tuple[str, int]
# Starts a proxy for a target. The flag says whether its clients speak HTTP/2.
Starter = Callable[[Address, bool], int]

# The network namespace has no other programs.
PORTS = itertools.count(10_000)


class Proxies:
    """Starts programs that end with the stack."""

    def __init__(self, binary: str, stack: contextlib.ExitStack) -> None:
        self.binary = binary
        self.stack = stack

    def peers(self) -> dict[str, Starter]:
        peers: dict[str, Starter] = {"nginx": self.nginx, "HAProxy": self.haproxy, "Envoy": self.envoy}
        return {name: start for name, start in peers.items() if shutil.which(name.lower())}

    def tradewind(self, target: Address, _http2: bool = False, flags: Sequence[str] = ()) -> int:
        return self.node("--id", "alone", "--rules", self.rules(target), *flags)

    def relayed(self, target: Address) -> int:
        """A node whose requests reach the target through a relay at the other end of the line."""
        folder = self.folder()
        grpc = next(PORTS)
        address = f"127.0.0.1:{grpc}"
        flags = ["--grpc-listen", address, "--advertise", address, "--http-listen", f"127.0.0.1:{next(PORTS)}"]
        self.start([self.binary, "orchestrator", "--data", str(folder), *flags], grpc)
        while not (folder / "operator.token").exists():
            time.sleep(0.1)

        def run(*words: str) -> str:
            access = ["--orchestrator", f"http://{address}", "--token-file", f"{folder}/operator.token"]
            return subprocess.check_output([self.binary, *words, *access], text=True).strip()

        relay = next(PORTS)
        flags = ["--relay-listen", f"{SERVER}:{relay}", "--relay-advertise", f"{FAR}:{relay}"]
        self.node("--join", run("join-token", "--id", "far", "--region", "far"), *flags)
        port = self.node("--join", run("join-token", "--id", "near", "--region", "near"))
        run("apply", "--now", "--wait=all", "-f", self.rules(target, region="far", via="region"))
        return port

    def tradewind_http3(self, target: Address, *flags: str) -> int:
        port = next(PORTS)
        tls = ["--listen-tls", f"{SERVER}:{port}", "--http3", "--certificate", str(self.certificate())]
        self.tradewind(target, flags=[*tls, *flags])
        return port

    def nginx(self, target: Address, http2: bool) -> int:
        folder = self.folder()
        port = next(PORTS)
        (folder / "nginx.conf").write_text(f"""
{nginx_config.USER} master_process off; daemon off; pid pid; error_log stderr; events {{ }}
http {{
  access_log off; client_max_body_size 0; {nginx_config.TEMPORARY_PATHS}
  proxy_request_buffering off; proxy_buffering off; proxy_buffers 4 128k; proxy_buffer_size 128k;
  # The default window of 64 KiB limits an HTTP/2 upload to 1 MiB/s.
  http2_body_preread_size 4m; client_body_buffer_size 16m;
  upstream target {{ server {target[0]}:{target[1]}; keepalive 64; }}
  server {{
    listen {SERVER}:{port} {"http2" if http2 else ""};
    location / {{ proxy_pass http://target; proxy_http_version 1.1; proxy_set_header Connection ""; }}
  }}
}}
""")
        return self.start(["nginx", "-e", "stderr", "-p", str(folder), "-c", "nginx.conf"], port)

    def haproxy(self, target: Address, _http2: bool) -> int:
        file = self.folder() / "haproxy.cfg"
        port = next(PORTS)
        file.write_text(f"""
global
  nbthread 1
  maxconn 400
  tune.h2.initial-window-size 16777216
listen all
  mode http
  http-reuse always
  bind {SERVER}:{port}
  server target {target[0]}:{target[1]} pool-purge-delay 60s
""")
        return self.start(["haproxy", "-f", str(file)], port)

    def envoy(self, target: Address, _http2: bool) -> int:
        port = next(PORTS)
        chain = {"filters": [envoy_config.connection_manager("AUTO", {"/": "target"})]}
        listener = {"address": envoy_config.address(port, host=SERVER), "filter_chains": [chain]}
        return self.start_envoy(dict(listener), port, target)

    def envoy_http3(self, target: Address) -> int:
        port = next(PORTS)
        chain = self.certificate()
        listener = envoy_config.http3_listener(port, {"/": "target"}, chain, chain.with_suffix(".key"))
        listener["address"] = envoy_config.address(port, "UDP", SERVER)
        return self.start_envoy(listener, port, target)

    def start_envoy(self, listener: envoy_config.Settings, port: int, target: Address) -> int:
        cluster = envoy_config.cluster("target", target[1], host=target[0])
        return self.start(envoy_config.command(self.folder(), listener, [cluster]), port)

    def node(self, *flags: str) -> int:
        port = next(PORTS)
        command = [self.binary, "node", "--data", str(self.folder()), "--listen", f"{SERVER}:{port}"]
        command += ["--peer-listen", f"127.0.0.1:{next(PORTS)}", "--allow-target", SERVER]
        return self.start([*command, "--traffic-threads", "1", "--access-log", "off", *flags], port)

    def rules(self, target: Address, **fields: str) -> str:
        file = self.folder() / "rules.json"
        targets = [{"url": f"http://{target[0]}:{target[1]}", **fields}]
        file.write_text(json.dumps({"id": "all", "data": {"targets": targets}}))
        return str(file)

    def certificate(self) -> pathlib.Path:
        chain = self.folder() / "site.pem"
        certificates.write_self_signed(chain, chain.with_suffix(".key"))
        return chain

    def folder(self) -> pathlib.Path:
        return pathlib.Path(self.stack.enter_context(tempfile.TemporaryDirectory()))

    def start(self, command: list[str], port: int) -> int:
        """Returns the port once the program listens there."""
        log = self.folder() / "log"
        with log.open("w") as output:
            process = self.stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
        self.stack.callback(process.kill)

        while not subprocess.check_output(["ss", "-Hltun", f"sport = {port}"]):
            if process.poll() is not None:
                raise SystemExit(f"{command[0]} did not start:\n{log.read_text()}")
            time.sleep(0.1)
        return port
