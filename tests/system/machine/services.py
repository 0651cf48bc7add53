#!/usr/bin/env python3
"""Does for Services what CoreDNS and a cloud do: services.py NUMBER, in the directory of start.sh.

It publishes their names through dnsmasq, and gives an address to each load balancer without a class.
"""

import json
import pathlib
import signal
import ssl
import subprocess
import sys
import time
import urllib.request

NUMBER = sys.argv[1]
TLS = ssl.create_default_context(cafile="api.crt")
HEADERS = {"authorization": "Bearer admin-token", "content-type": "application/merge-patch+json"}


def call(path, method="GET", body=None):
    request = urllib.request.Request(f"https://10.77.0.{NUMBER}:6443{path}", body, HEADERS, method=method)
    with urllib.request.urlopen(request, timeout=5, context=TLS) as response:
        return json.load(response)


def host_lines(service, slices):
    namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
    domain = f"{name}.{namespace}.svc.cluster.local"
    if (address := service["spec"].get("clusterIP", "None")) != "None":
        yield f"{address} {domain}\n"
        return
    for one in slices:
        owner = one["metadata"].get("labels", {}).get("kubernetes.io/service-name")
        if (one["metadata"]["namespace"], owner) != (namespace, name):
            continue
        for endpoint in one.get("endpoints") or []:
            if endpoint["conditions"].get("ready"):
                yield f"{endpoint['addresses'][0]} {domain} {endpoint.get('hostname', 'pod')}.{domain}\n"


def assign_address(service):
    spec, metadata = service["spec"], service["metadata"]
    if spec["type"] != "LoadBalancer" or "loadBalancerClass" in spec or service["status"]["loadBalancer"]:
        return
    address = spec.get("loadBalancerIP", spec["clusterIP"].replace("10.99.0.", f"10.78.{NUMBER}."))
    status = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
    call(f"/api/v1/namespaces/{metadata['namespace']}/services/{metadata['name']}/status", "PATCH", status.encode())


def main():
    hosts = pathlib.Path("hosts").absolute()
    hosts.touch()
    # Until dnsmasq has installed its handler, the signal must not end it.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    flags = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/"]
    dnsmasq = subprocess.Popen(["dnsmasq", *flags, f"--addn-hosts={hosts}"])
    while dnsmasq.poll() is None:
        time.sleep(1)
        try:
            services = call("/api/v1/services")["items"]
            slices = call("/apis/discovery.k8s.io/v1/endpointslices")["items"]
            for service in services:
                assign_address(service)
        except OSError as error:
            print(error, flush=True)
            continue
        text = "".join(line for service in services for line in host_lines(service, slices))
        if text != hosts.read_text():
            hosts.write_text(text)
            dnsmasq.send_signal(signal.SIGHUP)


if __name__ == "__main__":
    main()
