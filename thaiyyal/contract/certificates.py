"""The result of `ctx.certificate()`: a step's workload identity certificate for mutual TLS."""

from __future__ import annotations

import os
import shutil
import ssl
import tempfile
import threading
from datetime import datetime

from thaiyyal._tls import client_context
from thaiyyal.step_types import StepFailed

FOLDER_PREFIX = "thaiyyal-certificate-"


class StepCertificate:
    """A certificate and its private key, in the forms that common libraries accept.

    The files are written on first access, and removed when the step returns.

        requests.get(url, cert=certificate.files)
        urlopen(url, context=certificate.ssl_context())
        psycopg.connect(…, sslcert=certificate.certificate_file, sslkey=certificate.key_file)
    """

    def __init__(
        self,
        *,
        spiffe_id: str,
        certificate_pem: str,
        key_pem: str,
        authorities_pem: str,
        expires_at: datetime,
    ) -> None:
        self.spiffe_id = spiffe_id
        self.certificate_pem = certificate_pem
        self.key_pem = key_pem
        self.authorities_pem = authorities_pem
        """The CAs that issue step certificates. Use them to verify another step, not a server."""
        self.expires_at = expires_at
        self._folder = ""
        self._is_closed = False
        self._lock = threading.Lock()

    def __repr__(self) -> str:
        return f"<StepCertificate {self.spiffe_id} until {self.expires_at:%Y-%m-%dT%H:%M:%SZ}>"

    @property
    def certificate_file(self) -> str:
        """The path of `certificate_pem`."""
        return self._file("step.crt", self.certificate_pem)

    @property
    def key_file(self) -> str:
        """The path of `key_pem`, which only the runner's user may read."""
        return self._file("step.key", self.key_pem)

    @property
    def authorities_file(self) -> str:
        """The path of `authorities_pem`."""
        return self._file("steps-ca.crt", self.authorities_pem)

    @property
    def files(self) -> tuple[str, str]:
        """The paths of the certificate and the key."""
        return self.certificate_file, self.key_file

    def ssl_context(self, *, cafile: str | None = None, cadata: str | None = None) -> ssl.SSLContext:
        """Return a client SSL context that presents this certificate.

        It verifies the server against `cafile` or `cadata`, or by default against the system's CAs.
        """
        context = client_context(cafile=cafile, cadata=cadata)
        context.load_cert_chain(*self.files)
        return context

    def close(self) -> None:
        """Remove the certificate's files. The runner calls this."""
        with self._lock:
            self._is_closed = True
            if self._folder:
                shutil.rmtree(self._folder, ignore_errors=True)

    def _file(self, name: str, text: str) -> str:
        with self._lock:
            if self._is_closed:
                why = "this certificate has expired, or its step has returned; call ctx.certificate() again"
                raise StepFailed(why, code="attempt_over", retryable=False)
            self._folder = self._folder or tempfile.mkdtemp(prefix=FOLDER_PREFIX)
            path = os.path.join(self._folder, name)
            if not os.path.exists(path):
                with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
                    file.write(text)
            return path
