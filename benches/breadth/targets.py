"""The servers behind the proxies. All proxies of a workload share them."""

import dataclasses

import http2_load
import nginx_config
from breadth.setting import Setting
from breadth.workloads import Target, Workload
from harness.fleet import Fleet
from harness.ports import is_listening, loopback
from harness.processes import Argument, Process, wait_until_started

# The name that a replay instruction has for the secondary target.
REPLAY_REGION = "primary"


@dataclasses.dataclass(frozen=True)
class Targets:
    ports: list[int]
    # An HTTP/1.1 server that is the auth service at /auth, and the destination of replays.
    secondary: int


def start(setting: Setting, fleet: Fleet, workload: Workload) -> Targets:
    targets = Targets([next(fleet.ports) for _ in workload.targets], next(fleet.ports))
    port = targets.ports[0]

    if workload.client.is_stream:
        start_server(fleet, "target", [setting.example("streams"), "target", workload.client.value, str(port)], port)
    elif workload.target is Target.GRPC:
        start_server(fleet, "target", http2_load.grpc_target_command(fleet.home, port), port)
    else:
        command = nginx_command(setting, fleet, "target", http_servers(setting, workload.target, targets))
        start_server(fleet, "target", command, targets.secondary)
    return targets


def http_servers(setting: Setting, kind: Target, targets: Targets) -> str:
    cache_control = "public, max-age=3600" if kind is Target.CACHEABLE else "no-store"
    site = f"""
        root {setting.documents};
        location = /auth {{ return 204; }}
        location = / {{
            default_type text/plain; add_header Cache-Control "{cache_control}"; return 200 {"x" * 1024};
        }}"""

    instruction = f"region={REPLAY_REGION}"
    if kind is Target.REPLAY_TO_INSTANCE:
        instruction += f";instance={loopback(targets.secondary)}"
    replay = f'add_header Proxy-Replay "{instruction}"; add_header X-Accel-Redirect @{REPLAY_REGION}; return 200;'

    protocol = {Target.H2C: "http2", Target.HTTPS: "ssl"}.get(kind, "")
    listen = "\n".join(f"listen {loopback(port)} backlog=4096 {protocol};" for port in targets.ports)
    return f"""
        sendfile on; open_file_cache max=8;
        server {{ {listen} {replay if kind.asks_for_replay else site} }}
        server {{ listen {loopback(targets.secondary)} backlog=4096; {site} }}"""


def nginx_command(setting: Setting, fleet: Fleet, name: str, http: str) -> list[Argument]:
    """Writes the configuration of a single process, and returns its command. The peer nginx uses this too."""
    file = fleet.home / f"{name}.conf"
    file.write_text(f"""
        {nginx_config.USER} daemon off; master_process off; error_log stderr crit; pid {name}.pid;
        events {{ worker_connections 9000; }}
        http {{
            {nginx_config.TEMPORARY_PATHS}
            access_log off; keepalive_requests 100000000; http2_max_concurrent_streams 256;
            ssl_certificate {setting.chain}; ssl_certificate_key {setting.key};
            ssl_protocols TLSv1.3;
            {http}
        }}""")
    return ["nginx", "-e", "stderr", "-p", fleet.home, "-c", file]


def start_server(fleet: Fleet, name: str, command: list[Argument] | list[str], port: int) -> Process:
    process = fleet.spawn(name, command)
    wait_until_started(process, lambda: is_listening(loopback(port)))
    return process
