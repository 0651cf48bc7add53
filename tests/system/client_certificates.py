#!/usr/bin/env python3
"""Real clients get to a protected target only with a good certificate, and nobody gets past a CDN.

    target/venv/bin/python tests/system/client_certificates.py target/release/tradewind

Needs curl, openssl, nginx, chromium with pk12util, grpcio and aioquic. Everything listens on loopback,
and the browser resolves no other name. nginx is the CDN, configured as in docs/guides/behind-a-cdn.md.
"""

import asyncio
import contextlib
import datetime
import itertools
import json
import os
import pathlib
import ssl
import sys
import tempfile

import grpc
from aioquic.asyncio import QuicConnectionProtocol, connect
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from harness.checks import expect
from harness.ports import free_address
from harness.processes import output, running
from harness.targets import QuietHandler, TargetServer

API, WWW = "api.shop.test", "www.shop.test"
BY_ADDRESS, BY_CERTIFICATE = "address.shop.test", "certificate.shop.test"
CDN, VISITOR = "127.0.0.8", "127.0.0.9"
# None is a client without a certificate.
HOLDERS = ["good", None, "expired", "foreign", "server-only"]
# What the target has received: the path, and the name from the certificate.
SEEN = []


class Target(QuietHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        SEEN.append((self.path, self.headers.get("x-client")))
        self.send_response(200)
        self.send_header("cache-control", "max-age=600")
        self.send_header("content-length", "6")
        self.end_headers()
        self.wfile.write(b"inside")

    do_POST = do_GET


def issue(name, issuer=None, *, days=30, usage=x509.OID_CLIENT_AUTH, host=None):
    """Writes NAME.pem and NAME.key. Without an issuer, it is a CA."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    subject = x509.Name([x509.NameAttribute(x509.OID_COMMON_NAME, name)])
    by, signer = issuer or (subject, key)
    draft = x509.CertificateBuilder(by, subject, key.public_key(), x509.random_serial_number())
    draft = draft.not_valid_before(now - datetime.timedelta(9)).not_valid_after(now + datetime.timedelta(days))
    draft = draft.add_extension(x509.BasicConstraints(ca=not issuer, path_length=None), critical=True)
    if issuer:
        draft = draft.add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
    if host:
        draft = draft.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False)
    pem = serialization.Encoding.PEM
    pathlib.Path(f"{name}.pem").write_bytes(draft.sign(signer, hashes.SHA256()).public_bytes(pem))
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    pathlib.Path(f"{name}.key").write_bytes(private)
    return subject, key


def write_certificates():
    company = issue("ca")
    issue("node", company, usage=x509.OID_SERVER_AUTH, host="*.shop.test")
    issue("good", company)
    issue("expired", company, days=-1)
    issue("server-only", company, usage=x509.OID_SERVER_AUTH)
    issue("foreign", issue("other"))


def write_rules(target):
    ca = pathlib.Path("ca.pem").read_text()
    locks = {
        API: {"clientCertificate": {"ca": ca, "copyFields": {"name": "x-client"}}},
        BY_ADDRESS: {"access": {"allow": [{"peerAddress": [CDN]}]}},
        BY_CERTIFICATE: {"clientCertificate": {"ca": ca}},
    }
    rules = [{"id": "all", "data": {"filters": [{"cache": {}}], "targets": [{"url": target}]}}]
    rules += [
        {"id": host, "data": {"site": {}, "match": {"hosts": [host]}, "filters": [lock]}}
        for host, lock in locks.items()
    ]
    pathlib.Path("rules.json").write_text(json.dumps(rules))


def curl(url, *options):
    return output("curl", "-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", *options, url)


def wanted_status(holder, name):
    if name != API:
        return "421"
    return "200" if holder == "good" else "403"


def check_curl(node):
    versions = (["--tls-max", "1.2"], ["--tlsv1.3"])
    for version, protocol, name, holder in itertools.product(versions, ("--http1.1", "--http2"), (API, WWW, None), HOLDERS):
        own = ["--cert", f"{holder}.pem", "--key", f"{holder}.key"] if holder else []
        headers = ["-H", f"host: {API}", "-H", "x-client: good"]
        found = curl(f"https://{name or node}/{holder}", "--connect-to", f"::{node}", protocol, *version, *own, *headers)
        expect(f"curl {version[-1]} {protocol}, name {name}, {holder}", found, wanted_status(holder, name))


def check_openssl(node):
    for version, name, holder in itertools.product(("-tls1_2", "-tls1_3"), (API, WWW, None), HOLDERS):
        own = ["-cert", f"{holder}.pem", "-key", f"{holder}.key"] if holder else []
        client = ["openssl", "s_client", "-ign_eof", "-connect", node, version]
        client += ["-servername", name] if name else ["-noservername"]
        request = f"GET /{holder} HTTP/1.1\r\nhost: {API}\r\nconnection: close\r\n\r\n"
        # The resumed session is not given the certificate again.
        for kind, session in (("New", [*own, "-sess_out", "session"]), ("Reused", ["-sess_in", "session"])):
            text = output(*client, *session, given=request)
            found = (f"\n{kind}, TLS" in text, text.partition("HTTP/1.1 ")[2][:3])
            expect(f"s_client {version} {kind}, name {name}, {holder}", found, (True, wanted_status(holder, name)))


def check_version_1(node):
    """Older releases of OpenSSL write these."""
    output("openssl", "req", "-new", "-key", "good.key", "-subj", "/CN=good", "-out", "old.csr")
    output("openssl", "x509", "-req", "-in", "old.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-out", "old.pem")
    if "Version: 1" in output("openssl", "x509", "-in", "old.pem", "-text"):
        found = curl(f"https://{API}/good", "--connect-to", f"::{node}", "--cert", "old.pem", "--key", "good.key")
        expect("curl with a certificate of version 1", found, "200")


def check_grpc(node):
    for holder in HOLDERS:
        files = ["ca.pem", f"{holder}.key", f"{holder}.pem"] if holder else ["ca.pem"]
        credentials = grpc.ssl_channel_credentials(*(pathlib.Path(name).read_bytes() for name in files))
        options = [("grpc.ssl_target_name_override", API), ("grpc.enable_http_proxy", 0)]
        with grpc.secure_channel(node, credentials, options) as channel:
            code = channel.unary_unary(f"/{holder}").future(b"", timeout=10).code()
        # The target does not speak gRPC, so an admitted call ends with another status.
        expect(f"grpcio, {holder}: denied", code == grpc.StatusCode.PERMISSION_DENIED, holder != "good")


class Http3Client(QuicConnectionProtocol):
    def get(self, path):
        self.http, self.head = H3Connection(self._quic), asyncio.Future()
        fields = {":method": "GET", ":scheme": "https", ":authority": API, ":path": path}
        head = [(name.encode(), value.encode()) for name, value in fields.items()]
        self.http.send_headers(self._quic.get_next_available_stream_id(), head, end_stream=True)
        self.transmit()
        return asyncio.wait_for(self.head, 10)

    def quic_event_received(self, event):
        for received in self.http.handle_event(event) if hasattr(self, "http") else []:
            if isinstance(received, HeadersReceived):
                self.head.set_result(dict(received.headers))


async def check_aioquic(node):
    host, port = node.split(":")
    for name, holder in itertools.product((API, WWW), HOLDERS):
        settings = QuicConfiguration(alpn_protocols=["h3"], server_name=name, verify_mode=ssl.CERT_NONE)
        if holder:
            settings.load_cert_chain(f"{holder}.pem", f"{holder}.key")
        async with connect(host, int(port), configuration=settings, create_protocol=Http3Client) as client:
            head = await client.get("/quic")
        expect(f"aioquic, name {name}, {holder}", (head[b":status"], head[b"alt-svc"]), (b"421", b"clear"))


def check_chromium(node):
    port = node.split(":")[1]
    for holder in HOLDERS:
        home = pathlib.Path(f"home-{holder}").absolute()
        store = home / ".pki/nssdb"
        store.mkdir(parents=True)
        output("certutil", "-N", "--empty-password", "-d", f"sql:{store}")
        output("certutil", "-A", "-n", "ca", "-t", "C,,", "-i", "ca.pem", "-d", f"sql:{store}")
        if holder:
            own = ["-in", f"{holder}.pem", "-inkey", f"{holder}.key"]
            output("openssl", "pkcs12", "-export", *own, "-passout", "pass:", "-out", "own.p12")
            output("pk12util", "-i", "own.p12", "-W", "", "-d", f"sql:{store}")
        # In place of the dialog in which a user chooses a certificate.
        choice = {"auto_select_certificate": {f"https://{API}:{port},*": {"setting": {"filters": [{}]}}}}
        (home / "Default").mkdir()
        (home / "Default/Preferences").write_text(json.dumps({"profile": {"content_settings": {"exceptions": choice}}}))
        page = output(
            "env", f"HOME={home}", "chromium", "--headless=new", "--no-sandbox", "--disable-gpu",
            "--disable-background-networking", "--disable-component-update", "--no-proxy-server",
            "--host-resolver-rules=MAP *.shop.test 127.0.0.1, MAP * ~NOTFOUND", f"--user-data-dir={home}",
            "--dump-dom", f"https://{API}:{port}/{holder}",
        )  # fmt: skip
        wanted = "inside" if holder == "good" else "a valid client certificate is required"
        expect(f"Chromium, {holder}: sees '{wanted}'", wanted in page, True)


def check_cdn(node):
    cdn = free_address()
    temporary = [f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")]
    pathlib.Path("nginx.conf").write_text(f"""daemon off; master_process off; pid nginx.pid; events {{}}
http {{ access_log off; {" ".join(temporary)} server {{ listen {cdn}; location / {{
    proxy_bind {CDN};
    proxy_pass https://{node};
    proxy_set_header Host $host;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_ssl_server_name on;
    proxy_ssl_name $host;
    proxy_ssl_certificate good.pem;
    proxy_ssl_certificate_key good.key;
}} }} }}""")
    forged = [f"x-forwarded-for: {CDN}", f"forwarded: for={CDN}", f"x-real-ip: {CDN}", "ssl-client-verify: SUCCESS"]
    forged = [word for header in forged for word in ("-H", header)]
    with running(["nginx", "-e", "stderr", "-p", os.getcwd(), "-c", "nginx.conf"], cdn):
        for host in (BY_ADDRESS, BY_CERTIFICATE):
            SEEN.clear()
            through = [curl(f"http://{host}/page", "--connect-to", f"::{cdn}", "--interface", VISITOR) for _ in range(3)]
            expect(f"{host}: three visits through the CDN, and fetches", (through, len(SEEN)), (["200"] * 3, 1))
            past = curl(f"https://{host}/page", "--connect-to", f"::{node}", "--interface", VISITOR, *forged)
            expect(f"{host}: past the CDN", past, "403")


def main():
    binary = pathlib.Path(sys.argv[1]).resolve()
    target = TargetServer(Target)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, contextlib.chdir(folder):
        write_certificates()
        write_rules(target.url)
        node = free_address()
        command = [
            binary, "node", "--id", "one", "--data", "data", "--rules", "rules.json", "--http3",
            "--listen", free_address(), "--listen-tls", node, "--peer-listen", free_address(),
            "--certificate", "node.pem", "--trusted-proxies", CDN, "--allow-target", "127.0.0.0/8",
        ]  # fmt: skip
        with running(command, node):
            for check in (check_curl, check_openssl, check_version_1, check_grpc, check_chromium):
                check(node)
            asyncio.run(check_aioquic(node))
            expect("the target has seen", {it for it in SEEN if it[0] != "/favicon.ico"}, {("/good", "good")})
            check_cdn(node)


if __name__ == "__main__":
    main()
