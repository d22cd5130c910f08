"""A timestamp authority on loopback that creates its responses with `openssl ts -reply`.

    with TimeAuthority(tmp_path / "tsa") as authority:
        ... authority.url, authority.ca_file ...
        authority.away = True

It runs in a thread, so it can serve blocking tests, asynchronous tests and other processes.
"""

from __future__ import annotations

import hashlib
import ssl
import subprocess
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from tests.support.servers import der
from tests.support.servers.der import FIELD, OCTETS, SEQUENCE, SET, encode

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
ALWAYS = (datetime(2001, 1, 1, tzinfo=UTC), datetime(2101, 1, 1, tzinfo=UTC))
_PEM, _DER = serialization.Encoding.PEM, serialization.Encoding.DER
SHA256 = der.oid("2.16.840.1.101.3.4.2.1")
SIGNED_DATA = der.oid("1.2.840.113549.1.7.2")
STAMP_CONTENT = der.oid("1.2.840.113549.1.9.16.1.4")
_POLICY = "1.2.3.4.1"
_CONFIG = f"""
[tsa]
default_tsa = ours
[ours]
serial = serial
signer_cert = signer.pem
signer_key = signer.key
signer_digest = sha256
default_policy = {_POLICY}
digests = sha256
ess_cert_id_alg = sha256
"""


class TimeAuthority:
    """A timestamp authority whose attributes can be changed while it runs.

    - `away` makes it close every connection without responding.
    - `chain` makes it send its CA certificate too, in the order that rfc3161-client rejects.
    - `answer` returns the status and body for a request. By default, it calls `reply`.
    - `asked` counts the responses.
    - `also_named` holds the hashes of extra certificates that `stamp_at` lists after the signer's.
    """

    def __init__(
        self,
        directory: Path,
        *,
        chain: bool = False,
        tls: ssl.SSLContext | None = None,
        key: Key | None = None,
        valid: tuple[datetime, datetime] = ALWAYS,
        purposes: tuple[x509.ObjectIdentifier, ...] = (ExtendedKeyUsageOID.TIME_STAMPING,),
        between: bool = False,
        between_is_ca: bool = True,
        between_extensions: tuple[x509.ExtensionType, ...] = (),
    ) -> None:
        """Create the certificates.

        `key`, `valid` and `purposes` describe the signing certificate. With `between`, an intermediate CA issues it.
        """
        self.away = False
        self.chain = chain
        self.answer: Callable[[bytes], tuple[int, bytes]] = lambda request: (200, self.reply(request))
        self.asked = 0
        self.also_named: tuple[bytes, ...] = ()
        self.authorization: str | None = None
        self.url = ""
        self.ca_file = directory / "ca.pem"
        self._directory, self._tls, self._lock = directory, tls, threading.Lock()
        self._key = key or ec.generate_private_key(ec.SECP256R1())
        issuer_key = ec.generate_private_key(ec.SECP256R1())
        root = issuer = _certificate("Time CA", issuer_key, None, issuer_key, ALWAYS, None)
        self._between = []
        if between:
            root_key, issuer_key = issuer_key, ec.generate_private_key(ec.SECP256R1())
            issuer = _certificate(
                "Time CA 2",
                issuer_key,
                root,
                root_key,
                ALWAYS,
                None if between_is_ca else (),
                *between_extensions,
            )
            self._between = [issuer]
        # DER sorts the shorter value first, but OpenSSL sends the signer's certificate first. A long name makes the two
        # orders differ.
        name = "The time stamp authority of the tests, by a long name"
        self._signer = _certificate(name, self._key, issuer, issuer_key, valid, purposes)
        directory.mkdir(parents=True, exist_ok=True)
        self.ca_file.write_bytes(root.public_bytes(_PEM))
        (directory / "chain.pem").write_bytes(issuer.public_bytes(_PEM))
        (directory / "signer.pem").write_bytes(self._signer.public_bytes(_PEM))
        (directory / "signer.key").write_bytes(
            self._key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        )
        (directory / "serial").write_text("01\n")
        (directory / "tsa.cnf").write_text(_CONFIG)

    def __enter__(self) -> Self:
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _handler_of(self))
        if self._tls is not None:
            self._server.socket = self._tls.wrap_socket(self._server.socket, server_side=True)
        self.url = f"{'https' if self._tls else 'http'}://127.0.0.1:{self._server.server_port}/tsa"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def reply(self, request: bytes) -> bytes:
        """Return OpenSSL's response to a request, stamped with the current time."""
        chain = ["-chain", "chain.pem"] if self.chain or self._between else []
        with self._lock:
            (self._directory / "request.tsq").write_bytes(request)
            done = self._openssl("-reply", "-config", "tsa.cnf", "-queryfile", "request.tsq", *chain)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def accepts(self, stamp: bytes, digest: bytes) -> bool:
        """Return whether `openssl ts -verify` accepts the timestamp with this authority's CA."""
        with self._lock:
            (self._directory / "stamp.tsr").write_bytes(stamp)
            done = self._openssl("-verify", "-digest", digest.hex(), "-in", "stamp.tsr", "-CAfile", "ca.pem")
        return done.returncode == 0

    def stamp_at(self, digest: bytes, at_ms: int, *, nonce: int | None = None) -> bytes:
        """Build a response for an arbitrary time, which OpenSSL cannot do. This needs no server or subprocess."""
        time = f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y%m%d%H%M%S}.{at_ms % 1000:03}"
        content = encode(
            SEQUENCE,
            der.integer(1),
            der.oid(_POLICY),
            encode(SEQUENCE, encode(SEQUENCE, SHA256, encode(der.NULL)), encode(OCTETS, digest)),
            der.integer(at_ms),
            encode(der.TIME, time.rstrip("0").rstrip(".").encode() + b"Z"),
            b"" if nonce is None else der.integer(nonce),
        )
        signed = encode(
            SEQUENCE,
            der.integer(3),
            encode(SET, encode(SEQUENCE, SHA256)),
            encode(SEQUENCE, STAMP_CONTENT, encode(FIELD, encode(OCTETS, content))),
            encode(FIELD, *(each.public_bytes(_DER) for each in (self._signer, *self._between))),
            encode(SET, self._signer_info(content)),
        )
        token = encode(SEQUENCE, SIGNED_DATA, encode(FIELD, signed))
        return encode(SEQUENCE, encode(SEQUENCE, der.integer(0)), token)

    def _signer_info(self, content: bytes) -> bytes:
        fingerprints = self._signer.fingerprint(hashes.SHA256()), *self.also_named
        named = [encode(SEQUENCE, encode(OCTETS, each)) for each in fingerprints]
        attributes = sorted(
            encode(SEQUENCE, der.oid(f"1.2.840.113549.1.9.{kind}"), encode(SET, value))
            for kind, value in (
                ("3", STAMP_CONTENT),
                ("4", encode(OCTETS, hashlib.sha256(content).digest())),
                ("16.2.47", encode(SEQUENCE, encode(SEQUENCE, *named))),
            )
        )
        if isinstance(self._key, rsa.RSAPrivateKey):
            algorithm = der.oid("1.2.840.113549.1.1.1") + encode(der.NULL)
            signature = self._key.sign(encode(SET, *attributes), padding.PKCS1v15(), hashes.SHA256())
        else:
            algorithm = der.oid("1.2.840.10045.4.3.2")
            signature = self._key.sign(encode(SET, *attributes), ec.ECDSA(hashes.SHA256()))
        return encode(
            SEQUENCE,
            der.integer(1),
            encode(SEQUENCE, self._signer.issuer.public_bytes(), der.integer(self._signer.serial_number)),
            encode(SEQUENCE, SHA256),
            encode(FIELD, *attributes),
            encode(SEQUENCE, algorithm),
            encode(OCTETS, signature),
        )

    def _openssl(self, *arguments: str) -> subprocess.CompletedProcess[bytes]:
        command = ["openssl", "ts", *arguments]
        return subprocess.run(command, cwd=self._directory, capture_output=True, timeout=60, check=False)


def _handler_of(authority: TimeAuthority) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = self.rfile.read(int(self.headers["Content-Length"]))
            if authority.away:
                return
            authority.authorization = self.headers["Authorization"]
            is_query = self.headers["Content-Type"] == "application/timestamp-query"
            status, body = authority.answer(request) if is_query else (415, b"")
            authority.asked += 1
            try:
                self.send_response(status)
                self.send_header("Content-Type", "application/timestamp-reply")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)
            except OSError:
                return  # The client has disconnected.

        def log_message(self, format: str, *args: Any) -> None:
            pass

    return Handler


def _certificate(
    name: str,
    key: Key,
    issuer: x509.Certificate | None,
    issuer_key: Key,
    valid: tuple[datetime, datetime],
    purposes: tuple[x509.ObjectIdentifier, ...] | None,
    *critical_extensions: x509.ExtensionType,
) -> x509.Certificate:
    """Issue a certificate. If `purposes` is None, it is a CA certificate."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateBuilder(
        issuer.subject if issuer else subject, subject, key.public_key(), x509.random_serial_number(), *valid
    ).add_extension(x509.BasicConstraints(ca=purposes is None, path_length=None), critical=True)
    if purposes:
        builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=True)
    for each in critical_extensions:
        builder = builder.add_extension(each, critical=True)
    return builder.sign(issuer_key, hashes.SHA256())
