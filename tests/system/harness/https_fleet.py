"""A fleet on loopback that serves one host over HTTPS and writes access logs."""

import http.client
import json
import socket
import ssl
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

from harness.fleet import Fleet, Node
from harness.ports import LOOPBACK
from harness.processes import Argument

HOST = "shop.test"


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: str


class HttpsFleet(Fleet):
    def __init__(self, binary: Argument, name: str, first_port: int | None = None) -> None:
        super().__init__(binary, name, first_port)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def upload_certificate(self) -> None:
        certificate, key = self.home / "certificate.pem", self.home / "key.pem"
        subprocess.run([
            "openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", "-days", "365", "-subj", f"/CN={HOST}",
            "-addext", f"subjectAltName=DNS:{HOST}", "-addext", "basicConstraints=CA:FALSE",
            "-out", certificate, "-keyout", key,
        ], check=True, capture_output=True)  # fmt: skip
        self.run("certificate", "put", certificate, "--key", key)
        self.tls.load_verify_locations(certificate)

    def write_join_token(self, name: str, *flags: str) -> Path:
        file = self.home / f"{name}.token"
        file.write_text(self.run("join-token", *flags))
        return file

    def start_https_node(self, name: str, token: Path, *flags: str, relay: bool = False) -> Node:
        common: list[Argument] = ["--join", token, "--traffic-threads", "1", "--access-log", self.home / f"{name}.access"]
        return self.start_node(name, *common, *flags, tls=True, relay=relay)

    def rule_file(self, name: str, data: dict[str, object]) -> Path:
        """Writes a rule for the path /NAME."""
        file = self.home / f"{name}.json"
        match = {"hosts": [HOST], "any": [{"path": {"prefix": f"/{name}"}}]}
        file.write_text(json.dumps({"id": name, "data": {"match": match, **data}}))
        return file

    def get(self, name: str, path: str) -> Response:
        port = self.nodes[name].tls_port
        assert port, f"{name} has no TLS port"

        connection = socket.create_connection((LOOPBACK, port), 20)
        with self.tls.wrap_socket(connection, server_hostname=HOST) as stream:
            stream.sendall(f"GET {path} HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n\r\n".encode())
            with http.client.HTTPResponse(stream) as response:
                response.begin()
                return Response(response.status, response.headers, response.read().decode())

    def logged_requests(self, name: str, path: str) -> list[Any]:
        complete_lines = (self.home / f"{name}.access").read_text().split("\n")[:-1]
        return [json.loads(line) for line in complete_lines if f'"{path}"' in line]
