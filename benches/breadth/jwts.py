"""Throwaway keys and signed JWTs. It needs openssl."""

import base64
import hashlib
import itertools
import json
import subprocess
import time
from pathlib import Path

from harness.processes import Argument

ISSUER = "https://id.example"
AUDIENCE = "shop"
CELL_CLAIM = "cell"
LIFETIME_SECONDS = 86_400
# The order of P-256's base point (SEC 2, section 2.4.2).
CURVE_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


class Issuer:
    def __init__(self, folder: Path) -> None:
        self.key_set = folder / "keys.json"
        self.public_keys = {algorithm: folder / f"{algorithm}.pem" for algorithm in ("RS256", "ES256")}
        self.serial_numbers = itertools.count()

        self.rsa_key = folder / "rsa.key"
        openssl("genrsa", "-out", self.rsa_key, "2048")
        openssl("pkey", "-in", self.rsa_key, "-pubout", "-out", self.public_keys["RS256"])
        modulus = bytes.fromhex(openssl("rsa", "-in", self.rsa_key, "-noout", "-modulus").decode().split("=")[1])

        self.ec_key = EcKey()
        self.nonce = EcKey()
        self.nonce_inverse = pow(self.nonce.secret, -1, CURVE_ORDER)
        openssl("pkey", "-inform", "DER", "-pubout", "-out", self.public_keys["ES256"], given=self.ec_key.der)

        rsa = {"kty": "RSA", "n": encode(modulus), "e": "AQAB"}
        ec = {"kty": "EC", "crv": "P-256", "x": encode(self.ec_key.x), "y": encode(self.ec_key.y)}
        keys = [{"kid": "RS256", "alg": "RS256", **rsa}, {"kid": "ES256", "alg": "ES256", **ec}]
        self.key_set.write_text(json.dumps({"keys": keys}))

    def new_token(self, algorithm: str, cell: str) -> str:
        """Returns a token that differs from all earlier ones."""
        header = {"alg": algorithm, "kid": algorithm, "typ": "JWT"}
        claims = {
            "iss": ISSUER,
            "aud": AUDIENCE,
            "sub": f"user-{next(self.serial_numbers):08}",
            "scope": "read write",
            "exp": int(time.time()) + LIFETIME_SECONDS,
            CELL_CLAIM: cell,
        }
        message = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        sign = {"RS256": self.sign_rs256, "ES256": self.sign_es256}[algorithm]
        return f"{message}.{encode(sign(message.encode()))}"

    def sign_rs256(self, message: bytes) -> bytes:
        return openssl("dgst", "-sha256", "-sign", self.rsa_key, given=message)

    def sign_es256(self, message: bytes) -> bytes:
        """ECDSA (SEC 1, section 4.1.3) with a fixed nonce. Never use this outside a benchmark: it reveals the key.

        `jwt-unique` needs thousands of tokens for each turn, which rules out an openssl process for each. With a fixed
        nonce, signing needs no curve arithmetic, while verifying costs as much as ever.
        """
        digest = int.from_bytes(hashlib.sha256(message).digest())
        r = int.from_bytes(self.nonce.x) % CURVE_ORDER
        s = self.nonce_inverse * (digest + r * self.ec_key.secret) % CURVE_ORDER
        return r.to_bytes(32) + s.to_bytes(32)


class EcKey:
    """A new P-256 key pair. Its encoding (RFC 5915) has a fixed layout, which ends with the public point."""

    def __init__(self) -> None:
        self.der = openssl("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-outform", "DER")
        self.secret = int.from_bytes(self.der[7:39])
        self.x = self.der[-64:-32]
        self.y = self.der[-32:]


def openssl(*arguments: Argument, given: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=given, capture_output=True, check=True).stdout


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
