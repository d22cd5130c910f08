"""Valkey as a real process on loopback. A test that needs it is skipped where `VALKEY` is None."""

from __future__ import annotations

import shutil

from tests.packages.servers.broker import Broker

VALKEY = shutil.which("valkey-server")


class Valkey(Broker):
    """A Valkey server. `lines` are added to its configuration file."""

    says_when_ready = "Ready to accept connections"

    def __init__(self, *lines: str) -> None:
        self._lines = lines

    def _prepare(self) -> list[str]:
        tls = [f"tls-port {self.tls_port}", "tls-cert-file certificate.pem", "tls-key-file key.pem"]
        user = f"user {self.user} on >{self.password} ~* &* +@all"
        persistence = ["appendonly yes", "appendfsync no", "repl-diskless-sync-delay 0"]
        return self._configured(*tls, "tls-auth-clients no", user, *persistence)

    def _configured(self, *lines: str) -> list[str]:
        file = self.folder / "valkey.conf"
        file.write_text("\n".join(["bind 127.0.0.1", f"port {self.port}", *lines, *self._lines, ""]))
        return [VALKEY, str(file)]


class Sentinel(Valkey):
    says_when_ready = "+monitor"

    def _prepare(self) -> list[str]:
        return [*self._configured(f"requirepass {self.password}"), "--sentinel"]
