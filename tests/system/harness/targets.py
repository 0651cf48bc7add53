"""HTTP and TCP targets that run inside the test's process."""

import http.server
import socketserver
import threading

from harness.ports import LOOPBACK


class QuietHandler(http.server.BaseHTTPRequestHandler):
    """An HTTP handler that does not log requests."""

    def log_message(self, format: str, *arguments: object) -> None:
        pass


class TargetServer(socketserver.ThreadingTCPServer):
    """Serves each connection in its own thread, from construction until `close` or the end of a `with` block."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 1024

    def __init__(self, handler: type[socketserver.BaseRequestHandler], host: str = LOOPBACK, port: int = 0) -> None:
        super().__init__((host, port), handler)
        self.port: int = self.server_address[1]
        self.address = f"{host}:{self.port}"
        self.url = f"http://{self.address}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.shutdown()
        self.server_close()
