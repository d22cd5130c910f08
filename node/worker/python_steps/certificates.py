"""Manages the certificates of one step call. Their private key never leaves the runner."""

from __future__ import annotations

import os
import shutil
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from thaiyyal.contract.certificates import FOLDER_PREFIX, StepCertificate

_STALE_AFTER_S: Final = 600.0
"""The age at which certificate files are stale. It is over twice the longest certificate lifetime."""


class StepCertificateSet:
    """The certificates of one step call, which share a key. `request` is its signing request, as PEM."""

    def __init__(self, hide: Callable[[str, str], None]) -> None:
        key, pem = ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM
        request = (
            x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
        )
        self.request = request.public_bytes(pem).decode()
        self._key = key.private_bytes(
            pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ).decode()
        self._issued: deque[StepCertificate] = deque()
        self._is_closed = False
        self._lock = threading.Lock()
        for line in self._key.splitlines()[1:-1]:  # The PEM boundary lines are not secret.
            hide("key", line)
        _remove_stale_files()

    def add_issued(self, certificate: str, authorities: str) -> StepCertificate:
        """Combine a certificate from the access broker with the private key, and return it for the step."""
        read = x509.load_pem_x509_certificate(certificate.encode())
        made = StepCertificate(
            spiffe_id=read.extensions.get_extension_for_class(x509.SubjectAlternativeName).value[0].value,
            certificate_pem=certificate,
            key_pem=self._key,
            authorities_pem=authorities,
            expires_at=read.not_valid_after_utc,
        )
        with self._lock:
            while self._issued and self._issued[0].expires_at < read.not_valid_before_utc:
                self._issued.popleft().close()
            self._issued.append(made)
            if self._is_closed:  # a thread of the step has outlived it
                made.close()
        return made

    def close(self) -> None:
        """Close all certificates. Called when the step returns."""
        with self._lock:
            self._is_closed = True
            for each in self._issued:
                each.close()


def use_cryptography_once() -> None:
    """Use the library as runners do, because its native code looks up modules by name on first use."""
    key, name, now = ec.generate_private_key(ec.SECP256R1()), x509.Name([]), datetime.now(UTC)
    names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier("spiffe://sample")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now).add_extension(names, True)
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    StepCertificateSet(lambda name, text: None).add_issued(pem, "")
    with suppress(InvalidTag):
        AESGCM(bytes(32)).decrypt(bytes(12), bytes(16), b"")


@cache
def _remove_stale_files() -> None:
    """Remove the certificate files of killed runners. Runs once per process."""
    for folder in Path(tempfile.gettempdir()).glob(f"{FOLDER_PREFIX}*"):
        with suppress(OSError):
            found = folder.lstat()
            if found.st_uid == os.geteuid() and time.time() - found.st_mtime > _STALE_AFTER_S:
                shutil.rmtree(folder)
