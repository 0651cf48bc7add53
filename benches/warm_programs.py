"""The targets and proxies of warm.py. The targets keep their keep-alive defaults, and the peers are tuned for reuse.

Every proxy verifies the target's certificate, uses TLS 1.3, and retries a request whose idle connection was closed.
"""

import contextlib
import dataclasses
import json
import os
import pathlib
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Sequence

import envoy_config
import nginx_config
from distance_proxies import PORTS
from line import FAR, SERVER
from open_loop import HOST

# The commands that print each program's version. Pingora's is in peers/pingora/Cargo.toml.
VERSIONS = [["node", "-v"], ["nginx", "-v"], ["haproxy", "-v"], ["envoy", "--version"]]
START_TIMEOUT_SECONDS = 60
# The default of nginx's `keepalive_requests`.
NGINX_KEEPALIVE_REQUESTS = 1000
# The targets accept every proxy's first key share, because a HelloRetryRequest would add a round trip.
CURVES = "X25519:P-256:P-384"

NODE_TARGET = """
const [host, certificate, key, ecdhCurve, servers] = process.argv.slice(1);
const fs = require("fs");
const keys = { cert: fs.readFileSync(certificate), key: fs.readFileSync(key), ecdhCurve };
const respond = (request, response) => response.end(`${request.socket.remotePort} HTTP/${request.httpVersion}`);
for (const [port, tls] of JSON.parse(servers)) {
  const server = tls ? require("https").createServer(keys, respond) : require("http").createServer(respond);
  server.listen(port, host);
}
"""


@dataclasses.dataclass(frozen=True)
class Route:
    """One proxy's port, and the port of a target that no other proxy uses."""

    port: int
    target_port: int
    threads: int
    tls: bool
    busy: bool


class Programs:
    """Starts programs that end with the stack. A target responds with its client's port and the HTTP version."""

    def __init__(self, binary: str, folder: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self.binary = binary
        self.root = folder
        self.stack = stack
        self.ca, self.certificate, self.key = create_certificates(folder)

    def proxies(self) -> dict[str, Callable[[Route], None]]:
        """The proxies that are installed."""
        proxies = {
            "Tradewind": (self.binary, self.tradewind),
            "nginx": ("nginx", self.nginx),
            "HAProxy": ("haproxy", self.haproxy),
            "Envoy": ("envoy", self.envoy),
            "Pingora": ("pingora-bench", self.pingora),
        }
        return {name: start for name, (program, start) in proxies.items() if shutil.which(program)}

    def node_target(self, routes: Sequence[Route]) -> None:
        servers = json.dumps([(route.target_port, route.tls) for route in routes])
        command = ["node", "-e", NODE_TARGET, SERVER, self.certificate, self.key, CURVES, servers]
        self.start(command, routes[-1].target_port)

    def nginx_target(self, routes: Sequence[Route]) -> None:
        servers = []
        for route in routes:
            tls = " ssl; http2 on" if route.tls else ""
            response = 'return 200 "$remote_port $server_protocol";'
            servers.append(f"server {{ listen {SERVER}:{route.target_port}{tls}; {response} }}")
        http = f"""
  ssl_certificate {self.certificate}; ssl_certificate_key {self.key}; ssl_ecdh_curve {CURVES};
  {" ".join(servers)}
"""
        self.start_nginx(1, http, routes[-1].target_port)

    def tradewind(self, route: Route) -> None:
        folder = self.folder(route.port)
        target = {"url": f"http://{FAR}:{route.target_port}"}
        if route.tls:
            target = {"url": f"https://{FAR}:{route.target_port}", "serverName": "localhost"}
        (folder / "rules.json").write_text(json.dumps({"id": "all", "data": {"targets": [target]}}))

        command = [self.binary, "node", "--id", "alone", "--data", f"{folder}/data", "--rules", f"{folder}/rules.json"]
        command += ["--listen", f"{HOST}:{route.port}", "--peer-listen", f"{HOST}:{next(PORTS)}"]
        command += ["--traffic-threads", str(route.threads), "--target-ca", self.ca, "--access-log", "off"]
        self.start(command, route.port)

    def nginx(self, route: Route) -> None:
        """Uses HTTP/1.1, because nginx does not multiplex requests to a target. It cannot preconnect.

        Each worker has its own pool. `accept_mutex` gives a quiet listener's clients to one worker, and `reuseport`,
        which overrides it, keeps all pools of a busy listener warm.
        """
        http = f"""
  upstream target {{
    server {FAR}:{route.target_port} max_fails=0;
    keepalive 256; keepalive_timeout 1h; keepalive_requests 1000000;
  }}
  server {{
    listen {HOST}:{route.port} {"reuseport" if route.busy else ""};
    proxy_http_version 1.1; proxy_set_header Connection "";
    proxy_ssl_verify on; proxy_ssl_trusted_certificate {self.ca}; proxy_ssl_protocols TLSv1.3;
    proxy_ssl_server_name on; proxy_ssl_name localhost;
    location / {{ proxy_pass {"https" if route.tls else "http"}://target; }}
  }}
"""
        self.start_nginx(route.threads, http, route.port)

    def haproxy(self, route: Route) -> None:
        """Its threads take over each other's idle connections. It cannot preconnect."""
        file = self.folder(route.port) / "haproxy.cfg"
        tls = f"ssl ca-file {self.ca} sni str(localhost) alpn h2,http/1.1 ssl-min-ver TLSv1.3" if route.tls else ""
        file.write_text(f"""
global
  nbthread {route.threads}
  maxconn 1000
  tune.idle-pool.shared on
listen all
  mode http
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  http-reuse always
  retry-on all-retryable-errors
  bind {HOST}:{route.port}
  server target {FAR}:{route.target_port} pool-purge-delay 1h {tls}
""")
        self.start(["haproxy", "-f", str(file)], route.port)

    def envoy(self, route: Route) -> None:
        """Preconnects with the highest ratios that Envoy accepts."""
        cluster = envoy_config.cluster("target", route.target_port, host=FAR)
        cluster["preconnect_policy"] = {"per_upstream_preconnect_ratio": 3, "predictive_preconnect_ratio": 3}
        if route.tls:
            context = {
                "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
                "validation_context": {"trusted_ca": {"filename": self.ca}},
            }
            kind = "transport_sockets.tls.v3.UpstreamTlsContext"
            tls = envoy_config.extension(kind, sni="localhost", common_tls_context=context)
            cluster["transport_socket"] = {"name": "envoy.transport_sockets.tls", "typed_config": tls}
            kind = "upstreams.http.v3.HttpProtocolOptions"
            # Envoy can replace an HTTP/2 connection in advance if it knows the target's limit.
            limit = {"max_requests_per_connection": NGINX_KEEPALIVE_REQUESTS}
            negotiation = envoy_config.extension(kind, auto_config={}, common_http_protocol_options=limit)
            cluster["typed_extension_protocol_options"] = {f"envoy.extensions.{kind}": negotiation}

        retries = {"retry_on": "reset,connect-failure,refused-stream", "num_retries": 3}
        manager = envoy_config.connection_manager("HTTP1", {"/": "target"}, retry_policy=retries)
        listener: envoy_config.Settings = {
            "address": envoy_config.address(route.port),
            "filter_chains": [{"filters": [manager]}],
            # Each worker has its own pool. Exact balancing gives a quiet listener's clients to the same worker.
            "connection_balance_config": {"exact_balance": {}},
        }
        self.start(envoy_config.command(self.folder(route.port), listener, [cluster], route.threads), route.port)

    def pingora(self, route: Route) -> None:
        """Its threads share one pool, which has no idle timeout. It cannot preconnect."""
        command = ["pingora-bench", f"{HOST}:{route.port}", f"{HOST}:{next(PORTS)}", self.certificate, self.key]
        command += [f"{FAR}:{route.target_port}", str(route.threads)]
        self.start([*command, self.ca] if route.tls else command, route.port)

    def start_nginx(self, workers: int, http: str, port: int) -> None:
        folder = self.folder(port)
        (folder / "nginx.conf").write_text(f"""
{nginx_config.USER} worker_processes {workers}; worker_rlimit_nofile 8192; daemon off; pid pid; error_log stderr;
events {{ worker_connections 4096; accept_mutex on; }}
http {{ access_log off; {nginx_config.TEMPORARY_PATHS} {http} }}
""")
        self.start(["nginx", "-e", "stderr", "-p", str(folder), "-c", "nginx.conf"], port)

    def folder(self, port: int) -> pathlib.Path:
        folder = self.root / str(port)
        folder.mkdir(exist_ok=True)
        return folder

    def start(self, command: list[str], port: int) -> None:
        """Returns once the program listens on the port. Its process group includes any workers."""
        log = self.folder(port) / "log"
        with log.open("w") as output:
            process = subprocess.Popen(command, stdout=output, stderr=output, process_group=0)
        self.stack.callback(kill_group, process)

        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        while not subprocess.check_output(["ss", "-Hltn", f"sport = {port}"]):
            if process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"{command[0]} did not start:\n{log.read_text()}")
            time.sleep(0.03)


def kill_group(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def create_certificates(folder: pathlib.Path) -> tuple[str, str, str]:
    """Returns the paths of a CA, of its certificate for localhost, and of that certificate's key."""
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    ca = ["-subj", "/CN=Benchmark CA", "-keyout", "ca.key", "-out", "ca.pem"]
    site = ["-subj", "/CN=localhost", "-keyout", "site.key", "-out", "site.pem", "-CA", "ca.pem", "-CAkey", "ca.key"]
    site += ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
    for flags in (ca, site):
        subprocess.run([*command, *flags], cwd=folder, check=True, capture_output=True)
    return f"{folder}/ca.pem", f"{folder}/site.pem", f"{folder}/site.key"
