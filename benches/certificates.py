"""The certificate with which proxies and targets serve TLS in the benchmarks. It needs openssl."""

import subprocess
from pathlib import Path


def write_self_signed(chain: Path, key: Path) -> None:
    """Writes a P-256 certificate for localhost and 127.0.0.1, which clients can also use as their trust anchor."""
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"]
    command += ["-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run([*command, "-keyout", key, "-out", chain], check=True, capture_output=True)
