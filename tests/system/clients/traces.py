"""Claims about traces, with a collector that reads the public protobuf messages of OTLP."""

import json
import queue
import subprocess
import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from claims import check, claim, equal
from setting import free_ports, wait_for

TRACE, PARENT = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"


class Collector(BaseHTTPRequestHandler):
    """Takes exported spans; other requests get the headers that they came with."""

    spans = queue.Queue()

    def do_POST(self):
        from opentelemetry.proto.collector.trace.v1 import trace_service_pb2

        equal(self.path, "/v1/traces", "path")
        body = self.rfile.read(int(self.headers["content-length"]))
        request = trace_service_pb2.ExportTraceServiceRequest.FromString(body)
        for resource in request.resource_spans:
            service = attributes(resource.resource)["service.name"]
            for scope in resource.scope_spans:
                for span in scope.spans:
                    self.spans.put((service, span))
        self.answer(b"")

    def do_GET(self):
        self.answer(json.dumps(dict(self.headers)).encode())

    def answer(self, body):
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def attributes(of):
    return {one.key: one.value.string_value or one.value.int_value for one in of.attributes}


def get(port, path, **headers):
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
    with urllib.request.urlopen(request, timeout=20) as answer:
        return answer.headers, json.loads(answer.read())


@claim("otlp", "a request and its attempts are spans of the caller's trace",
       modules=["opentelemetry"])
def spans(setting):
    collector = ThreadingHTTPServer(("127.0.0.1", 0), Collector)
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    at = collector.server_port
    listen, peer, nobody = free_ports(3)
    rules = setting.folder / "traced.json"
    targets = [{"url": f"http://127.0.0.1:{port}"} for port in (nobody, at)]
    match = {"any": [{"path": {"prefix": "/"}}]}
    rules.write_text(json.dumps({"id": "traced", "data": {
        "match": match, "targets": targets, "balance": {"policy": "first"}}}))
    node = subprocess.Popen(
        [setting.binary, "node", "--id", "traced", "--rules", rules, "--data",
         setting.folder / "traced", "--listen", f"127.0.0.1:{listen}", "--peer-listen",
         f"127.0.0.1:{peer}", "--allow-target", "127.0.0.0/8", "--access-log", "off",
         "--otlp", f"http://127.0.0.1:{at}", "--trace-ratio", "0"],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_for(listen)
        headers, unsampled = get(listen, "/a")
        check(headers["x-request-id"] == unsampled["x-request-id"], headers, unsampled)
        check(unsampled["traceparent"].endswith("-00"), unsampled)
        _, seen = get(listen, "/b?secret=1", traceparent=f"00-{TRACE}-{PARENT}-01",
                      tracestate="a=b")
        equal(seen["tracestate"], "a=b", "tracestate")
    finally:
        node.terminate()
        equal(node.wait(timeout=30), 0, "exit code")
    found = []
    while not Collector.spans.empty():
        found.append(Collector.spans.get())
    collector.shutdown()
    check(all(service == "tradewind" for service, _ in found), found)
    server, *attempts = sorted((span for _, span in found), key=lambda span: span.kind)
    equal((server.trace_id.hex(), server.parent_span_id.hex()), (TRACE, PARENT), "context")
    equal(server.name, "GET traced", "name")
    known = attributes(server)
    equal((known["url.path"], known["http.response.status_code"]), ("/b", 200), "attributes")
    equal((known["url.scheme"], known["server.address"], known["server.port"]),
          ("http", "127.0.0.1", listen), "the URL")
    check(all(span.parent_span_id == server.span_id for span in attempts), found)
    last = max(attempts, key=lambda span: span.start_time_unix_nano)
    equal(seen["traceparent"], f"00-{TRACE}-{last.span_id.hex()}-01", "traceparent")
    check(server.start_time_unix_nano <= last.start_time_unix_nano
          <= last.end_time_unix_nano <= server.end_time_unix_nano, found)
