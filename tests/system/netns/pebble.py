"""Pebble, the ACME server that stands in for Let's Encrypt. Needs curl, openssl and pebble."""

import json
from pathlib import Path

from harness.waiting import wait_until

DIRECTORY = "https://localhost:14000/dir"


def start_pebble(machine):
    """Returns the file of its log. It serves with pebble.pem, and issues certificates below root.pem."""
    machine.does(
        "openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost "
        "-addext subjectAltName=DNS:localhost -addext basicConstraints=CA:false -keyout pebble.key -out pebble.pem"
    )
    settings = {
        "listenAddress": "127.0.0.1:14000",
        "managementListenAddress": "127.0.0.1:15000",
        "certificate": "pebble.pem",
        "privateKey": "pebble.key",
        "httpPort": 80,
        "tlsPort": 443,
    }
    Path(machine.home, "pebble.json").write_text(json.dumps({"pebble": settings}))
    # By default, pebble pauses and refuses nonces at random.
    machine.starts("env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -strict")
    fetch = "curl -sf --cacert pebble.pem -o root.pem https://localhost:15000/roots/0"
    wait_until("pebble", lambda: machine.tries(fetch) is not None)
    return machine.running[-1][1]
