"""The application behind the fleet of `whole_fleet/run.py`: target.py DIRECTORY

It protects nothing itself, believes `Remote-User`, and accepts every spelling of a path that some real server
accepts. The first line of a body is JSON that names the page, its generation and its user. A page's generation
is in the file of its name in DIRECTORY. Every request is appended to the file `requests` there.
"""

import base64
import hashlib
import http.server
import json
import posixpath
import re
import sys
import threading
import time
import urllib.parse
from pathlib import Path

PORTS = (8080, 8081)
# The paths under which the rules serve the pages.
SECTIONS = ("", "/stock", "/media")
PASSWORDS = {"anna": "correct-horse", "boris": "battery-staple"}
SESSIONS = {"anna": "6f1d0c2a", "boris": "b83e97d4"}
SLOW_SECONDS = 2
TEXT = b"The quick brown fox jumps over the lazy dog.\n" * 60
DOWNLOAD = hashlib.shake_128(b"download").digest(1 << 20)
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"

SHARED = {"cache-control": "public, max-age=86400"}
UNCACHED = {"cache-control": "no-store"}
PAGES = {
    "healthz": UNCACHED,
    "home": UNCACHED,
    "slow": UNCACHED,
    "product": {"cache-control": "max-age=86400"},
    "img/logo": SHARED,
    "prices": {"cdn-cache-control": "max-age=86400", "cache-control": "no-cache", "cache-tag": "prices"},
    "download": SHARED,
    "limited": SHARED,
    # It is the same for all users, and only the proxy keeps strangers from its stored copy.
    "members": {**SHARED, "cache-tag": "members"},
    # These differ by user. Only the header that authentication adds keeps their stored copies apart.
    "account": SHARED,
    "orders": SHARED,
    "cart": {**SHARED, "vary": "cookie"},
}
PROTECTED = ("members", "account", "orders")


def page_of(target):
    path = urllib.parse.unquote(target.partition("?")[0]).replace("\\", "/").lower()
    path = posixpath.normpath("/" + re.sub(r";[^/]*", "", path).lstrip("/"))
    return re.sub(r"^/(stock/|media/)?", "", path)


class Target(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self):
        page = page_of(self.path)
        with open(self.server.directory / "requests", "a") as requests:
            requests.write(self.path + "\n")
        if page == "socket":
            self.echo()
        elif page == "session":
            user = self.session_user()
            self.respond(200 if user else 401, {"remote-user": user} if user else {}, b"")
        elif page in PAGES:
            self.send_page(page)
        else:
            self.respond(404, {}, b"")

    def session_user(self):
        cookie = self.headers.get("cookie")
        return next((user for user, session in SESSIONS.items() if cookie == f"session={session}"), None)

    def send_page(self, page):
        file = self.server.directory / page.replace("/", "-")
        user = self.headers.get("remote-user") if page in ("account", "orders") else None
        facts = {
            "page": page,
            "generation": int(file.read_text()) if file.exists() else 0,
            "user": self.session_user() if page == "cart" else user,
            "port": self.server.server_port,
        }
        if page == "slow":
            time.sleep(SLOW_SECONDS)
        kind, content = ("application/octet-stream", DOWNLOAD) if page == "download" else ("text/plain", TEXT)
        self.respond(200, {**PAGES[page], "content-type": kind}, json.dumps(facts).encode() + b"\n" + content)

    def respond(self, status, headers, body):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        if status != 101:
            self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
        self.wfile.flush()

    def echo(self):
        """Returns each short WebSocket frame, without its mask."""
        digest = hashlib.sha1((self.headers["sec-websocket-key"] + WEBSOCKET_GUID).encode()).digest()
        accept = base64.b64encode(digest).decode()
        self.respond(101, {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-accept": accept}, b"")
        self.close_connection = True
        while len(head := self.rfile.read(6)) == 6:
            payload = masked(self.rfile.read(head[1] & 0x7F), head[2:])
            self.connection.sendall(bytes([head[0], len(payload)]) + payload)

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128


def masked(payload, mask):
    return bytes(byte ^ mask[at % 4] for at, byte in enumerate(payload))


if __name__ == "__main__":
    for port in PORTS:
        server = Server(("", port), Target)
        server.directory = Path(sys.argv[1])
        threading.Thread(target=server.serve_forever).start()
