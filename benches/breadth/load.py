"""The load generators. Each loads a proxy for one turn, and fails unless all requests succeed."""

import asyncio
import dataclasses
import math
import re
import selectors
import statistics
import subprocess
from pathlib import Path

import http2_load
import open_loop
from breadth.setting import Proxy, Setting
from breadth.workloads import CELL, FILE_BYTES, Client, Target, Workload
from cpu_time import cpu_seconds
from harness.checks import Failure, require
from harness.ports import loopback
from harness.processes import Argument

TIMEOUT_SECONDS = 120
RANDOM_REQUESTS_PER_SECOND = 2000
# A turn of the usual length would mostly measure how downloads start.
DOWNLOAD_TURN_FACTOR = 5
# More ES256 signatures than one core can verify.
UNIQUE_TOKENS_PER_SECOND = 50_000
# wrk checks every 100 ms whether it should stop, so the signal has to arrive shortly before that.
WRK_STOP_MARGIN_SECONDS = 0.02
UNIQUE_TOKENS_SCRIPT = Path(__file__).with_name("unique_tokens.lua")

MICROSECONDS = {"us": 1, "ms": 1e3, "s": 1e6}
BYTES = {"B": 1, "KB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30}


@dataclasses.dataclass(frozen=True)
class Turn:
    # Requests, messages or events. An incomplete download counts in proportion to its bytes.
    count: float
    cpu_seconds: float
    # The median, or the mean for HTTP/2 and HTTP/3. It is 0 for events.
    latency_us: float


class Load:
    """The load of one workload. `folder` is where its target was started."""

    def __init__(self, setting: Setting, workload: Workload, folder: Path) -> None:
        self.setting = setting
        self.workload = workload
        self.folder = folder
        self.seconds = setting.options.seconds * (DOWNLOAD_TURN_FACTOR if workload.is_download else 1)
        self.concurrency = 1 if setting.options.alone else workload.concurrency
        # For HTTP/2 and HTTP/3.
        self.connections = min(self.concurrency, http2_load.CLIENTS)
        self.streams = self.concurrency // self.connections

        self.header_flags = [f"-H{header}" for header in workload.headers]
        if workload.jwt and not workload.has_unique_tokens:
            self.header_flags.append(f"-HAuthorization: Bearer {setting.issuer.new_token(workload.jwt, CELL)}")
        self.tokens_file = folder / "tokens"
        self.arrivals: list[open_loop.Arrival] = []

    def prepare_round(self, number: int) -> None:
        """All proxies of a round get the same tokens and arrivals."""
        if self.workload.jwt and self.workload.has_unique_tokens:
            count = math.ceil(UNIQUE_TOKENS_PER_SECOND * self.seconds) + self.concurrency
            tokens = (self.setting.issuer.new_token(self.workload.jwt, CELL) for _ in range(count))
            self.tokens_file.write_text("\n".join(tokens))
        if self.workload.client is Client.RANDOM:
            self.arrivals = open_loop.poisson_arrivals(RANDOM_REQUESTS_PER_SECOND, self.seconds, 1, seed=number)

    def take_turn(self, proxy: Proxy) -> Turn:
        if self.workload.client.is_stream:
            return self.send_on_streams(proxy)

        send = {
            Client.HTTP: self.send_http1,
            Client.HTTPS: self.send_http1,
            Client.H2C: self.send_http2,
            Client.H2: self.send_http2,
            Client.H3: self.send_http3,
            Client.RANDOM: self.send_at_random,
        }[self.workload.client]
        before = cpu_seconds_of(proxy)
        count, latency_us = send(proxy.port)
        return Turn(count, cpu_seconds_of(proxy) - before, latency_us)

    def send_on_streams(self, proxy: Proxy) -> Turn:
        """Excludes the time for opening and closing the connections."""
        command = [self.setting.example("streams"), "load", self.workload.client.value, str(proxy.port)]
        command += [str(self.concurrency), str(self.seconds)]
        command = ["timeout", str(self.seconds + TIMEOUT_SECONDS), *command]

        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
            assert client.stdout
            require(client.stdout.readline() == "ready\n", "streams failed to open its connections")
            before = cpu_seconds_of(proxy)
            result = client.stdout.readline()
            used = cpu_seconds_of(proxy) - before

        require(client.returncode == 0, f"streams exited with {client.returncode}")
        count, latency_us = map(float, result.split())
        return Turn(count, used, latency_us)

    def send_http1(self, port: int) -> tuple[float, float]:
        # wrk's own duration is in whole seconds, but it also prints its results when it is interrupted.
        command: list[Argument] = ["timeout", "--preserve-status", "-sINT", str(self.seconds - WRK_STOP_MARGIN_SECONDS)]
        command += ["wrk", "-t1", f"-c{self.concurrency}", "-d1h", "--timeout=30s", "--latency", *self.header_flags]
        if self.workload.has_unique_tokens:
            command += ["--script", UNIQUE_TOKENS_SCRIPT, self.url(port), "--", self.tokens_file]
        else:
            command.append(self.url(port))

        output = self.run(command)
        require("Non-2xx" not in output and "Socket errors" not in output, f"requests failed:\n{output}")

        count = float(find(r"(\d+) requests in", output))
        if self.workload.is_download:
            count = quantity(find(r"(\S+) read\n", output), BYTES) / FILE_BYTES[self.workload.path]
        return count, quantity(find(r" 50%\s+(\S+)", output), MICROSECONDS)

    def send_http2(self, port: int) -> tuple[float, float]:
        command = ["h2load", f"-D{round(self.seconds * 1000)}ms", f"-c{self.connections}", f"-m{self.streams}"]
        if self.workload.target is Target.GRPC:
            command.append(f"--data={self.folder}{self.workload.path}")

        output = self.run([*command, *self.header_flags, self.url(port)])
        require(" 0 failed" in output and " 0 3xx, 0 4xx, 0 5xx" in output, f"requests failed:\n{output}")

        count = float(find(r"(\d+) succeeded", output))
        if self.workload.is_download:
            count = int(find(r"\((\d+)\) data", output)) / FILE_BYTES[self.workload.path]
        return count, quantity(find(r"time for request:\s+\S+\s+\S+\s+(\S+)", output), MICROSECONDS)

    def send_http3(self, port: int) -> tuple[float, float]:
        # This client sends a fixed number of requests. These rates make a turn about as long as the others.
        if self.workload.path in FILE_BYTES:
            rate = 1000
        else:
            rate = 3000 if self.concurrency == 1 else 10_000
        count = math.ceil(rate * self.seconds)

        command: list[Argument] = [self.setting.example("http3_load"), loopback(port), self.setting.chain]
        output = self.run([*command, str(count), str(self.connections), str(self.streams), self.workload.path])
        seconds = float(find(r"succeeded in (\S+) s", output))
        return count, 1e6 * seconds * self.concurrency / count

    def send_at_random(self, port: int) -> tuple[float, float]:
        # With epoll, Python rounds every wait up to a millisecond, which would send the requests in batches.
        with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selectors.SelectSelector())) as runner:
            responses = runner.run(open_loop.send(self.arrivals, [port]))

        failed = sum(response.body is None for response in responses)
        require(failed == 0, f"{failed} of {len(responses)} requests failed")
        latency = statistics.median(response.latency - response.started_after for response in responses)
        return len(responses), 1e6 * latency

    def url(self, port: int) -> str:
        scheme = "https" if self.workload.client.uses_tls else "http"
        return f"{scheme}://{loopback(port)}{self.workload.path}"

    def run(self, command: list[Argument]) -> str:
        timeout = self.seconds + TIMEOUT_SECONDS
        result = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False)
        require(result.returncode == 0, f"the client exited with {result.returncode}:\n{result.stdout}{result.stderr}")
        return result.stdout


def cpu_seconds_of(proxy: Proxy) -> float:
    return sum(cpu_seconds(process.pid) for process in proxy.processes)


def find(pattern: str, output: str) -> str:
    if found := re.search(pattern, output):
        return found[1]
    raise Failure(f"{pattern!r} not found in the client's output:\n{output}")


def quantity(text: str, units: dict[str, float] | dict[str, int]) -> float:
    """Converts a number with a unit, such as `1.5ms`."""
    number = find(r"^([\d.]+)", text)
    return float(number) * units[text.removeprefix(number)]
