#!/usr/bin/env python3
"""CPU, size and latency of compressed pages, beside nginx and Caddy in the same run.

    benches/compression.py target/release/tradewind [FILE]   needs nginx, wrk, and Caddy if it is installed

A page of JavaScript of 100 KiB, or FILE, from one nginx through each proxy with one thread, compressed anew
for each request. For gzip, each peer uses its lowest level whose output is at most 2 % larger than ours.
The proxies take turns; each figure is the median of the rounds, and so is each ratio.
"""

import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time

import nginx_config

ROUNDS, SECONDS = 5, 3
LEVELS = range(1, 10)
SIZE_TOLERANCE = 1.02


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def page():
    """Text that compresses like a script: names that come back, and numbers that do not."""
    words = [f"{verb}{noun}" for verb in ("get", "set", "on", "is") for noun in (
        "Item", "Cart", "Price", "User", "State", "Event", "Value", "Index", "Total", "Label")]
    lines, state = [], 7
    while sum(map(len, lines)) < 100 << 10:
        state = state * 1103515245 + 12345 & 0x7FFFFFFF
        one, other = words[state >> 8 & 31], words[state >> 16 & 31]
        lines.append(f"function {one}{state % 97}(a) {{ return {other}(a, {state % 9973}); }}\n")
    return "".join(lines)


def started(command, port, **more):
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **more)
    for _ in range(200):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return process
        time.sleep(0.05)
    sys.exit(f"{command[0]} does not listen")


def nginx(folder, name, port, server, upstream=""):
    path = f"{folder}/{name}.conf"
    with open(path, "w") as file:
        file.write(f"""{nginx_config.USER} daemon off; worker_processes 1; pid {folder}/{name}.pid; error_log /dev/null;
            events {{ }}
            http {{ access_log off; types {{ application/javascript js; }}
                    keepalive_requests 1000000; {upstream}
                    {nginx_config.TEMPORARY_PATHS}
                    server {{ listen 127.0.0.1:{port}; {server} }} }}""")
    return started(["nginx", "-e", "stderr", "-c", path, "-p", folder], port)


def cpu(process):
    """Seconds of the process and its children."""
    pids = [process.pid, *map(int, subprocess.run(
        ["pgrep", "-P", str(process.pid)], capture_output=True, text=True).stdout.split())]
    ticks = 0
    for pid in pids:
        with open(f"/proc/{pid}/stat") as file:
            fields = file.read().rsplit(")", 1)[1].split()
            ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def ask(url, coding):
    command = ["curl", "-s", "-o", "/dev/null", "-H", f"accept-encoding: {coding}",
               "-w", "%{size_download} %{time_total}", url]
    size, seconds = subprocess.run(command, capture_output=True, text=True).stdout.split()
    return int(size), float(seconds)


def measure(process, url, coding):
    before = cpu(process)
    said = subprocess.run(
        ["wrk", "-t1", "-c8", f"-d{SECONDS}s", "-H", f"Accept-Encoding: {coding}", url],
        capture_output=True, text=True).stdout
    requests = next(int(line.split()[0]) for line in said.splitlines() if "requests in" in line)
    latency = statistics.median(ask(url, coding)[1] for _ in range(20))
    return (cpu(process) - before) / requests * 1e6, ask(url, coding)[0], latency * 1e3


def lowest_level(port: int, size: int) -> int:
    """The first level of gzip at which a peer's output is about as small as `size`."""
    for level in LEVELS:
        if ask(f"http://127.0.0.1:{port}/{level}/page.js", "gzip")[0] <= size * SIZE_TOLERANCE:
            return level
    return LEVELS[-1]


def compare(coding: str, proxies: dict[str, tuple[subprocess.Popen[bytes], int]]) -> None:
    """Prints a row for each proxy that has this coding."""
    process, port = proxies["tradewind"]
    contenders = {"tradewind": (process, f"http://127.0.0.1:{port}/page.js")}
    own_size = ask(contenders["tradewind"][1], coding)[0]
    for name, (process, port) in proxies.items():
        if coding == "gzip" and name != "tradewind":
            level = lowest_level(port, own_size)
            contenders[f"{name}, level {level}"] = process, f"http://127.0.0.1:{port}/{level}/page.js"
        elif (name, coding) == ("Caddy", "zstd"):
            contenders[name] = process, f"http://127.0.0.1:{port}/1/page.js"
    rounds = [{name: measure(process, url, coding) for name, (process, url) in contenders.items()}
              for _ in range(ROUNDS)]
    for name in contenders:
        micros, size, millis = map(statistics.median, zip(*(each[name] for each in rounds)))
        ratio = statistics.median(each["tradewind"][0] / each[name][0] for each in rounds)
        print(f"| {coding} | {name} | {micros:,.0f} us | {size / 1024:.1f} KiB | {millis:.2f} ms "
              f"| {ratio:.2f} | {own_size / size:.2f} |", flush=True)


def main(binary, source=None):
    os.environ["PATH"] += ":/usr/sbin"
    processes = []
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        try:
            with open(f"{folder}/page.js", "w") as file:
                file.write(page())
            if source:
                shutil.copyfile(source, f"{folder}/page.js")
            origin = free_port()
            processes.append(nginx(folder, "origin", origin, f"root {folder};"))
            proxies = {}
            port = free_port()
            upstream = f"upstream origin {{ server 127.0.0.1:{origin}; keepalive 32; }}"
            server = ("gzip on; gzip_types application/javascript; gzip_proxied any; gzip_vary on;"
                      "proxy_http_version 1.1; proxy_set_header Connection ''; proxy_buffers 8 32k;"
                      "proxy_buffer_size 8k; proxy_max_temp_file_size 0;")
            for level in LEVELS:
                server += f"location /{level}/ {{ gzip_comp_level {level}; proxy_pass http://origin/; }}"
            proxies["nginx"] = nginx(folder, "proxy", port, server, upstream), port
            if shutil.which("caddy"):
                port, path = free_port(), f"{folder}/Caddyfile"
                with open(path, "w") as file:
                    file.write(f"{{\n admin off\n auto_https off\n}}\n:{port} {{\n bind 127.0.0.1\n")
                    for level in LEVELS:
                        file.write(f" handle_path /{level}/* {{\n encode {{\n zstd\n gzip {level}\n }}\n"
                                   f" reverse_proxy 127.0.0.1:{origin}\n }}\n")
                    file.write("}\n")
                command = ["caddy", "run", "--config", path, "--adapter", "caddyfile"]
                environment = {**os.environ, "GOMAXPROCS": "1", "HOME": folder}
                proxies["Caddy"] = started(command, port, env=environment), port
            port, rules = free_port(), f"{folder}/rules.yaml"
            with open(rules, "w") as file:
                file.write(f"id: page\ndata:\n  filters: [{{ compression: {{}} }}]\n"
                           f"  targets: [{{ url: 'http://127.0.0.1:{origin}' }}]\n")
            command = [binary, "node", "--id", "a", "--data", f"{folder}/data", "--rules", rules,
                       "--listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{free_port()}",
                       "--traffic-threads", "1", "--access-log", "off"]
            proxies["tradewind"] = started(command, port), port
            processes += [process for process, _ in proxies.values()]
            time.sleep(1)
            print("| coding | proxy | CPU per page | size | time of one page "
                  "| our CPU / its CPU | our size / its size |\n|---|---|---|---|---|---|---|")
            for coding in ("gzip", "br", "zstd"):
                compare(coding, proxies)
        finally:
            for process in processes:
                process.terminate()
            for process in processes:
                process.wait()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(*sys.argv[1:])
