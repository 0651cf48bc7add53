#!/usr/bin/env python3
"""The pods and the clients of clusters/run.py, which starts them inside the namespace of a region.

    pod ADDRESS NAME    responds with its name at port 9000
    load FILE HOST...   asks the local node until SIGTERM, and writes one JSON line for each request
"""

import http.client
import http.server
import json
import signal
import sys
import threading
import time

CLIENTS_PER_HOST, PAUSE = 2, 0.02


def pod(address, name):
    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        # Sends a response as a whole: one that has begun cannot be repeated when its pod dies.
        wbufsize = -1

        def do_GET(self):
            self.send_response(200)
            self.send_header("content-length", str(len(name)))
            self.end_headers()
            self.wfile.write(name.encode())

        def log_message(self, *_):
            pass

    http.server.ThreadingHTTPServer((address, 9000), Handler).serve_forever()


def load(path, *hosts):
    over, results = threading.Event(), []
    signal.signal(signal.SIGTERM, lambda *_: over.set())

    def ask(host):
        connection = http.client.HTTPConnection("127.0.0.1", 8080, timeout=10)
        while not over.wait(PAUSE):
            sent = time.time()
            try:
                connection.request("GET", "/", headers={"host": host})
                response = connection.getresponse()
                status, body = response.status, response.read().decode()
            except (OSError, http.client.HTTPException) as error:
                status, body = 0, repr(error)
                connection.close()
            results.append({"host": host, "sent": sent, "status": status, "body": body})

    threads = [threading.Thread(target=ask, args=(host,)) for host in hosts * CLIENTS_PER_HOST]
    for thread in threads:
        thread.start()
    with open(path, "w") as file:
        for thread in threads:
            thread.join()
        file.writelines(json.dumps(result) + "\n" for result in results)


{"pod": pod, "load": load}[sys.argv[1]](*sys.argv[2:])
