#!/usr/bin/env python3
"""Chromium stays signed in through oauth2-proxy while its session is refreshed three times.

    tests/system/oauth2_proxy.py target/release/tradewind

The rules and the flags of oauth2-proxy follow docs/guides/authentication.md. The identity provider is a mock
that accepts each refresh token once, as real ones with token rotation do. So a browser that misses
one renewed cookie has to sign in again, which fails the test.

Needs chromium, oauth2-proxy and openssl. Everything listens on loopback, and the browser resolves
no name but that of the application.
"""

import base64
import contextlib
import json
import os
import pathlib
import secrets
import signal
import subprocess
import sys
import tempfile
import time
import urllib.parse

from harness.checks import Failure
from harness.ports import free_ports, is_listening, loopback
from harness.targets import QuietHandler, TargetServer
from harness.waiting import wait_until

HOST = "app.test"
EMAIL = "anna@example.com"
REFRESHES = 3
TIMEOUT = 120
SIGNING_KEY = pathlib.Path(__file__).parent.parent / "data/jwt/issuer.pem"
# The page reloads itself. It has no icon, whose request could race with a refresh.
PAGE = '<!doctype html><meta http-equiv="refresh" content="1"><link rel="icon" href="data:,">in'


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*arguments, data=None):
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


def signed_token(claims):
    parts = [{"alg": "RS256", "kid": "a"}, claims]
    message = ".".join(base64url(json.dumps(part).encode()) for part in parts)
    signature = openssl("dgst", "-sha256", "-sign", SIGNING_KEY, data=message.encode())
    return f"{message}.{base64url(signature)}"


class Server:
    """An HTTP server on a free port. `respond` returns a status, headers and a body."""

    def __init__(self):
        respond = self.respond

        class Handler(QuietHandler):
            def do_GET(self):
                url = urllib.parse.urlsplit(self.path)
                form = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
                fields = dict(urllib.parse.parse_qsl(url.query or form))
                status, headers, body = respond(url.path, fields, self.headers)
                if isinstance(body, dict):
                    headers, body = {"content-type": "application/json"}, json.dumps(body)
                self.send_response(status)
                for name, value in {**headers, "content-length": len(body)}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body.encode())

            do_POST = do_GET

        self.server = TargetServer(Handler)
        self.url = self.server.url

    def close(self):
        self.server.close()


class Issuer(Server):
    """An OpenID Connect provider that signs everybody in as anna, unless `claims` says otherwise."""

    def __init__(self, token_bytes):
        self.token_bytes = token_bytes
        self.claims = {}
        self.sign_ins = self.refreshes = self.reused_tokens = 0
        self.refresh_token = self.nonce = None
        super().__init__()

    def respond(self, path, fields, _headers):
        if path == "/.well-known/openid-configuration":
            return 200, {}, {
                "issuer": self.url,
                "authorization_endpoint": f"{self.url}/authorize",
                "token_endpoint": f"{self.url}/token",
                "jwks_uri": f"{self.url}/keys",
                "id_token_signing_alg_values_supported": ["RS256"],
            }
        if path == "/keys":
            modulus = openssl("rsa", "-in", SIGNING_KEY, "-noout", "-modulus").decode().split("=")[1]
            key = {"kty": "RSA", "kid": "a", "e": "AQAB", "n": base64url(bytes.fromhex(modulus))}
            return 200, {}, {"keys": [key]}
        if path == "/authorize":
            self.sign_ins += 1
            self.nonce = fields.get("nonce")
            query = urllib.parse.urlencode({"code": "code", "state": fields["state"]})
            return 302, {"location": f"{fields['redirect_uri']}?{query}"}, ""
        if path != "/token":
            return 404, {}, ""
        if fields["grant_type"] == "refresh_token":
            if fields["refresh_token"] != self.refresh_token:
                self.reused_tokens += 1
                return 400, {}, {"error": "invalid_grant"}
            self.refreshes += 1
        self.refresh_token = secrets.token_hex(self.token_bytes)
        return 200, {}, {
            "token_type": "Bearer",
            "access_token": f"refresh-{self.refreshes}",
            "refresh_token": self.refresh_token,
            "id_token": self.id_token(),
            "expires_in": 600,
        }

    def id_token(self):
        claims = {
            "iss": self.url, "aud": "app", "sub": "anna", "email": EMAIL, "email_verified": True,
            "exp": int(time.time()) + 600, "nonce": self.nonce,
        }
        return signed_token(claims | self.claims)


class Application(Server):
    """Records the headers of each request, and sets a cookie of its own."""

    def __init__(self):
        self.requests = []
        super().__init__()

    def respond(self, _path, _fields, headers):
        self.requests.append(headers)
        own = {"content-type": "text/html", "set-cookie": "cart=7", "cache-control": "no-store"}
        return 200, own, PAGE


@contextlib.contextmanager
def running(folder, *command):
    """Runs a program with its children, and prints the end of its log if the test fails."""
    log = folder / f"{pathlib.Path(command[0]).name}.log"
    environment = {
        name: value for name, value in os.environ.items()
        if not name.startswith("TRADEWIND_") and not name.lower().endswith("_proxy")
    }
    # A browser that is killed leaves its temporary files behind.
    environment["TMPDIR"] = str(folder)
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment,
            start_new_session=True)
    try:
        yield
    except (AssertionError, Failure):
        print(f"--- {log.name}", *log.read_text().splitlines()[-15:], sep="\n")
        raise
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def node_command(binary, folder, ports, application, settings):
    tls_port, plain_port, peer_port, service_port = ports
    copied = ["x-auth-request-email", "x-auth-request-access-token"]
    forward_auth = {
        "rule": "login", "path": "/oauth2/auth", "signInUrl": "/oauth2/start?rd={uri}",
        "copyHeaders": copied, **settings}
    (folder / "rules.json").write_text(json.dumps([
        {"id": "login", "data": {
            "match": {"hosts": [HOST], "any": [{"path": {"prefix": "/oauth2"}}]},
            "targets": [{"url": f"http://127.0.0.1:{service_port}"}]}},
        {"id": "app", "data": {
            "match": {"hosts": [HOST]},
            "filters": [{"forwardAuth": forward_auth}],
            "targets": [{"url": application.url}]}},
    ]))
    (folder / "certificate.pem").write_bytes(openssl(
        "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
        "-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST}", "-keyout", "-"))
    return [
        binary, "node", "--id", "edge", "--data", folder / "data", "--rules", folder / "rules.json",
        "--listen", f"127.0.0.1:{plain_port}", "--listen-tls", f"127.0.0.1:{tls_port}",
        "--peer-listen", f"127.0.0.1:{peer_port}", "--certificate", folder / "certificate.pem",
        "--allow-target", "127.0.0.0/8",
    ]


def service_command(port, issuer):
    return [
        "oauth2-proxy", f"--http-address=127.0.0.1:{port}", "--reverse-proxy",
        "--set-xauthrequest", "--pass-access-token", "--cookie-refresh=3s",
        "--provider=oidc", f"--oidc-issuer-url={issuer.url}", "--skip-provider-button",
        "--client-id=app", "--client-secret=secret", "--email-domain=*",
        f"--cookie-secret={secrets.token_hex(16)}",
    ]


def browser_command(folder, port):
    return [
        "chromium", "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
        "--no-first-run", "--disable-background-networking", "--disable-component-update",
        "--disable-sync", "--no-proxy-server", "--ignore-certificate-errors",
        f"--host-resolver-rules=MAP {HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        f"--user-data-dir={folder / 'profile'}", f"https://{HOST}:{port}/orders",
    ]


def stays_signed_in(binary, settings, token_bytes):
    """Returns the cookies of the last request that the application has received."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        folder = pathlib.Path(folder)
        issuer = stack.enter_context(contextlib.closing(Issuer(token_bytes)))
        application = stack.enter_context(contextlib.closing(Application()))
        tls_port, _, _, service_port = ports = free_ports(4)
        stack.enter_context(running(folder, *service_command(service_port, issuer)))
        stack.enter_context(running(folder, *node_command(binary, folder, ports, application, settings)))
        wait_until("the servers listen", lambda: all(is_listening(loopback(it)) for it in (service_port, tls_port)), TIMEOUT)
        stack.enter_context(running(folder, *browser_command(folder, tls_port)))

        def has_used_last_cookie():
            assert issuer.reused_tokens == 0, "the browser has missed a renewed cookie"
            assert issuer.sign_ins <= 1, "the browser had to sign in again"
            tokens = [request["x-auth-request-access-token"] for request in application.requests]
            # The first of these requests has caused the refresh, and the second has its cookie.
            return sum(int(token.removeprefix("refresh-")) >= REFRESHES for token in tokens) >= 2

        wait_until(f"the session has been refreshed {REFRESHES} times", has_used_last_cookie, TIMEOUT)
        requests = list(application.requests)
        assert all(request["x-auth-request-email"] == EMAIL for request in requests)
        print(f"{len(requests)} pages, {issuer.refreshes} refreshes, {issuer.sign_ins} sign-in")
        return {pair.split("=")[0] for pair in requests[-1]["cookie"].split("; ")}


def main(binary):
    cookies = stays_signed_in(binary, {}, token_bytes=16)
    assert cookies == {"_oauth2_proxy", "cart"}, cookies
    # oauth2-proxy splits a session of more than 4 KiB into several cookies.
    cookies = stays_signed_in(binary, {"remember": "2s"}, token_bytes=2_000)
    assert {"_oauth2_proxy_0", "_oauth2_proxy_1", "cart"} <= cookies, cookies
    print("oauth2-proxy: the browser stayed signed in")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
