#!/usr/bin/env python3
"""OpenSSL agrees on X25519MLKEM768 with a node as its client and as its target, and on older groups.

    tests/system/key_exchange.py target/release/tradewind

Needs OpenSSL 3.5 or later. If the one on the PATH is older, micromamba installs conda-forge's below
target/conda. Everything listens on loopback.
"""

import json
import pathlib
import re
import subprocess
import sys
import tempfile

from harness.fleet import HTTP
from harness.ports import free_address
from harness.processes import QUIET, output, running

HYBRID = "X25519MLKEM768"
TIMEOUT = 60
KEYS = {
    "P-256": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"],
    "P-521": ["ec", "-pkeyopt", "ec_paramgen_curve:P-521"],
    "RSA": ["rsa:2048"],
    "Ed25519": ["ed25519"],
}
# The options of an OpenSSL peer, and the group on which it must agree with the node.
PEERS = [
    ([], HYBRID),
    (["-groups", "X25519:P-256:P-384"], "X25519"),
    (["-tls1_2"], "X25519"),
]
P384_FIRST = (["-groups", "P-384:X25519"], "secp384r1")
QUIC = ["-quic", "-alpn", "h3"]


def find_openssl():
    if HYBRID in output("openssl", "list", "-kem-algorithms"):
        return "openssl"
    prefix = pathlib.Path(__file__).resolve().parents[2] / "target/conda/openssl"
    if not prefix.exists():
        install = ["micromamba", "create", "--quiet", "--yes", "--channel", "conda-forge"]
        subprocess.run([*install, "--prefix", prefix, "openssl>=3.5"], check=True)
    return prefix / "bin/openssl"


def expect(what, trace, group):
    """Checks the trace of one handshake for its group, and that it needed only one ClientHello."""
    answer = trace.partition("ServerHello, Length")[2]
    chosen = re.search(r"(?:NamedGroup|named_curve): (\S+)", answer)
    found = (chosen and chosen[1].replace("ecdh_x", "X"), trace.count("ClientHello, Length"))
    if found != (group, 1) or "Finished, Length" not in answer:
        sys.exit(f"{trace}\nFAILED: {what}: the group and the number of ClientHellos are {found}")
    print(f"ok: {what}: {group}", flush=True)


def check_node(binary, openssl, folder, kind):
    """A node and its targets, all with a key of this kind."""
    certificate, key, rules = (folder / name for name in ("own.pem", "own.key", "rules.json"))
    request = [openssl, "req", "-x509", "-nodes", "-subj", "/CN=localhost", "-newkey", *KEYS[kind]]
    names = ["-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run([*request, *names, "-out", certificate, "-keyout", key], check=True, **QUIET)
    plain, secure, target = free_address(), free_address(), free_address()
    rules.write_text(json.dumps({"id": "all", "data": {"targets": [{"url": f"https://{target}"}]}}))
    node = [binary, "node", "--id", "one", "--data", folder / "data", "--rules", rules, "--http3",
            "--listen", plain, "--listen-tls", secure, "--peer-listen", free_address(),
            "--certificate", certificate, "--target-ca", certificate, "--allow-target", "127.0.0.0/8"]
    client = [openssl, "s_client", "-trace", "-connect", secure, "-CAfile", certificate, "-verify_return_error"]
    server = ["stdbuf", "-o0", openssl, "s_server", "-trace", "-www", "-accept", target,
              "-cert", certificate, "-key", key]
    with running(node, secure):
        for options, group in [*PEERS, P384_FIRST, (QUIC, HYBRID), ([*QUIC, *PEERS[1][0]], "X25519")]:
            expect(f"{kind}, client {options}", output(*client, *options), group)
        # The last target shows that the node offers the hybrid group again after one that lacked it.
        for options, group in [*PEERS[:2], *reversed(PEERS)]:
            # TLS 1.2 also needs the curve of the key among the groups of the client.
            if kind == "P-521" and "-tls1_2" in options:
                continue
            log = folder / "trace"
            with log.open("w") as trace, running([*server, *options], target, stdout=trace, stderr=trace):
                HTTP.open(f"http://{plain}/", timeout=TIMEOUT).close()
            expect(f"{kind}, target {options}", log.read_text(), group)


def check_control_port(binary, openssl, folder):
    address = free_address()
    orchestrator = [binary, "orchestrator", "--data", folder, "--grpc-listen", address,
                    "--http-listen", free_address(), "--advertise", address]
    with running(orchestrator, address):
        for options, group in [*PEERS[:2], P384_FIRST]:
            trace = output(openssl, "s_client", "-trace", "-connect", address, *options)
            expect(f"orchestrator, client {options}", trace, group)


def main(binary):
    openssl = find_openssl()
    for kind in KEYS:
        with tempfile.TemporaryDirectory() as folder:
            check_node(binary, openssl, pathlib.Path(folder), kind)
    with tempfile.TemporaryDirectory() as folder:
        check_control_port(binary, openssl, folder)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(pathlib.Path(sys.argv[1]).resolve())
