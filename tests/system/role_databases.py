"""The databases of roles.py: Redis with Sentinel, and PostgreSQL behind a check script.

Both have the same methods. Their servers are addresses, and the first one begins as the primary.
"""

import contextlib
import pathlib
import re
import shutil
import signal
import socket
import subprocess

import psycopg

from harness.checks import expect
from harness.ports import is_listening, split
from harness.processes import wait_until_started
from harness.targets import QuietHandler, TargetServer
from harness.waiting import wait_until

SENTINELS = [f"127.0.2.{number}:26379" for number in (1, 2, 3)]
SENTINEL = """bind {host}
bind-source-addr {host}
port {port}
dir {home}
sentinel monitor main {primary} 2
sentinel down-after-milliseconds main 3000
sentinel failover-timeout main 10000
"""
# PostgreSQL does not run as root.
AS_USER = ["unshare", "--map-user=65534"]
CHECK_SCRIPT_PORT = 8008


class RedisError(OSError):
    pass


class RedisConnection(contextlib.AbstractContextManager):
    """One connection to a server, a Sentinel or a node."""

    def __init__(self, address, timeout=5):
        self.socket = socket.create_connection(split(address), timeout)
        self.replies = self.socket.makefile("rb")

    def __exit__(self, *_):
        self.replies.close()
        self.socket.close()

    def call(self, command):
        self.socket.sendall(f"{command}\r\n".encode())
        return self.read()

    def server(self):
        return re.search(r"laddr=(\S+)", self.call("CLIENT INFO"))[1]

    def write(self, value):
        self.call(f"SADD writes {value}")

    def read(self):
        line = self.replies.readline().decode()
        # A node that does not have the rule yet responds with an HTTP error.
        if not line.endswith("\r\n") or line[0] not in "+:$*":
            raise RedisError(line.strip() or "the connection was closed")

        kind, value = line[0], line[1:-2]
        if kind == "*":
            return [self.read() for _ in range(int(value))]
        if kind == "$":
            return None if value == "-1" else self.replies.read(int(value) + 2)[:-2].decode()
        return value


def ask(address, command):
    """Returns the reply, or an empty string if there is none."""
    with contextlib.suppress(OSError), RedisConnection(address) as connection:
        return connection.call(command)
    return ""


class Redis:
    # Each server has its own IP address, so that a packet filter can separate them.
    servers = tuple(f"127.0.1.{number}:6379" for number in (1, 2, 3))
    connect = RedisConnection
    promotes_first = True

    def __init__(self, fleet):
        self.fleet = fleet
        self.processes = {}
        self.check = {"tcp": True, "send": "INFO replication\r\n", "expect": "role:master"}

    def start(self):
        first, *replicas = self.servers
        self.start_server(first)
        for server in replicas:
            self.start_server(server, "--replicaof", *first.split(":"))
        wait_until("the replicas are in sync", lambda: ask(first, "INFO replication").count("state=online") == 2)

        for sentinel in SENTINELS:
            host, port = split(sentinel)
            file = self.fleet.home / f"sentinel-{host}.conf"
            file.write_text(
                SENTINEL.format(host=host, port=port, home=self.fleet.home, primary=first.replace(":", " "))
            )
            self.fleet.spawn(f"sentinel-{host}", ["redis-sentinel", file])
        self.wait_for_sentinels(lambda _: True)

    def stop(self):
        pass

    def start_server(self, server, *flags):
        host, port = split(server)
        folder = self.fleet.home / host
        folder.mkdir(exist_ok=True)
        command = [
            "redis-server", "--bind", host, "--bind-source-addr", host, "--port", str(port), "--dir", folder,
            "--save", "", "--repl-diskless-sync-delay", "0", "--protected-mode", "no", *flags,
        ]  # fmt: skip
        self.processes[server] = self.fleet.spawn(f"redis-{host}", command)
        wait_until_started(self.processes[server], lambda: is_listening(server))

    def claimants(self):
        return [server for server in self.servers if "role:master" in ask(server, "INFO replication")]

    def stored(self, server):
        return set(ask(server, "SMEMBERS writes"))

    def crash(self, server):
        self.fleet.stop(self.processes[server], kill=True)

    def replace(self, old):
        """Returns the replica that Sentinel promotes."""
        return wait_until("Sentinel promotes a replica", lambda: set(self.claimants()) - {old}, 60, 0.05).pop()

    def promote(self, new):
        for server in self.servers:
            ask(server, f"CONFIG SET replica-priority {1 if server == new else 100}")
        self.wait_for_sentinels(lambda replica: (replica["slave-priority"] == "1") == (replica["name"] == new))

        expect("reply to SENTINEL FAILOVER", ask(SENTINELS[0], "SENTINEL FAILOVER main"), "OK")
        wait_until("Sentinel promotes the replica", lambda: new in self.claimants(), 60, 0.05)

    def demote(self, old, new):
        """Sentinel does this by itself, some seconds after the promotion."""
        wait_until(f"Sentinel demotes {old}", lambda: self.claimants() == [new], 60)

    def wait_for_sentinels(self, is_up_to_date):
        def is_ready(sentinel):
            replicas = [dict(zip(it[::2], it[1::2], strict=True)) for it in ask(sentinel, "SENTINEL REPLICAS main")]
            linked = [it for it in replicas if it["flags"] == "slave" and it["master-link-status"] == "ok"]
            others = ask(sentinel, "SENTINEL SENTINELS main")
            return sum(map(is_up_to_date, linked)) == len(self.servers) - 1 and len(others) == len(SENTINELS) - 1

        wait_until("the Sentinels know all servers", lambda: all(map(is_ready, SENTINELS)), 60)


class PostgresConnection(contextlib.AbstractContextManager):
    """One connection to a server or a node. Its errors are `OSError`s, like those of Redis."""

    def __init__(self, address, timeout=5):
        host, port = split(address)
        try:
            self.connection = psycopg.connect(
                host=host, port=port, user="shop", dbname="postgres", autocommit=True, connect_timeout=timeout
            )
        except psycopg.Error as error:
            raise OSError(type(error).__name__) from error

    def __exit__(self, *_):
        self.connection.close()

    def call(self, statement, *values):
        try:
            cursor = self.connection.execute(statement, values or None)
            return [row[0] for row in cursor] if cursor.description else None
        except psycopg.Error as error:
            raise OSError(type(error).__name__) from error

    def server(self):
        return self.call("SELECT host(inet_server_addr()) || ':' || inet_server_port()")[0]

    def write(self, value):
        self.call("INSERT INTO writes VALUES (%s)", value)


def query(server, statement):
    with PostgresConnection(server) as connection:
        return connection.call(statement)


class Postgres:
    servers = tuple(f"127.0.1.{number}:5432" for number in (1, 2))
    connect = PostgresConnection

    def __init__(self, fleet, replica_status):
        """The check script responds with `replica_status` at a replica, and with 503 while the database is down."""
        self.fleet = fleet
        self.processes = {}
        self.scripts = []
        self.replica_status = replica_status
        self.promotes_first = replica_status < 500
        self.check = {"path": "/", "port": CHECK_SCRIPT_PORT}

        # Debian does not put PostgreSQL's programs on the PATH.
        postgres = shutil.which("postgres") or max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres"))
        self.programs = pathlib.Path(postgres).resolve().parent

    def start(self):
        first, second = self.servers
        self.run_tool("initdb", "--no-sync", "-U", "shop", "-A", "trust", "-D", self.folder(first))
        self.start_server(first)
        query(first, "CREATE TABLE writes (value text)")
        self.start_replica(second, first)

        database = self

        class CheckScript(QuietHandler):
            def do_GET(self):
                self.send_response(database.status(f"{self.server.server_address[0]}:5432"))
                self.end_headers()

        self.scripts = [TargetServer(CheckScript, split(server)[0], CHECK_SCRIPT_PORT) for server in self.servers]

    def stop(self):
        """A killed PostgreSQL would leave its shared memory behind."""
        for server in list(self.processes):
            self.stop_server(server, signal.SIGQUIT)
        for script in self.scripts:
            script.close()

    def status(self, server):
        with contextlib.suppress(OSError):
            return self.replica_status if query(server, "SELECT pg_is_in_recovery()")[0] else 200
        return 503

    def folder(self, server):
        return self.fleet.home / split(server)[0]

    def run_tool(self, name, *arguments):
        subprocess.run([*AS_USER, self.programs / name, *arguments], stdout=subprocess.DEVNULL, check=True)

    def start_server(self, server):
        def accepts_queries():
            with contextlib.suppress(OSError):
                return query(server, "SELECT 1")

        host = split(server)[0]
        command = [*AS_USER, self.programs / "postgres", "-FD", self.folder(server), "-k", "", "-h", host]
        self.processes[server] = self.fleet.spawn(f"postgres-{host}", command)
        wait_until_started(self.processes[server], accepts_queries)

    def stop_server(self, server, how=signal.SIGINT):
        if process := self.processes.pop(server, None):
            process.send_signal(how)
            process.wait(60)

    def start_replica(self, server, primary):
        shutil.rmtree(self.folder(server), ignore_errors=True)
        self.run_tool(
            "pg_basebackup", "-h", split(primary)[0], "-U", "shop", "-D", self.folder(server), "-RN", "-c", "fast"
        )
        self.start_server(server)

    def claimants(self):
        return [server for server in self.servers if self.status(server) == 200]

    def stored(self, server):
        return set(query(server, "SELECT value FROM writes"))

    def crash(self, server):
        self.stop_server(server, signal.SIGQUIT)

    def replace(self, old):
        [new] = set(self.servers) - {old}
        self.promote(new)
        return new

    def promote(self, new):
        expect(f"promotion of {new}", query(new, "SELECT pg_promote()"), [True])

    def demote(self, old, new):
        self.stop_server(old)
        self.start_replica(old, new)
