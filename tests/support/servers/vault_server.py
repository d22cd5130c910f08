"""Vault as a real process on loopback, with TLS. A test that needs it is skipped where `VAULT` is None."""

from __future__ import annotations

import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from tests.waiting import eventually

VAULT = shutil.which("vault")


class Vault(NamedTuple):
    """A running Vault server. `root` is an hvac client with the root token."""

    address: str
    ca_file: Path
    unseal_key: str
    root: Any

    @contextmanager
    def sealed(self) -> Iterator[None]:
        self.root.sys.seal()
        try:
            yield
        finally:
            self.root.sys.submit_unseal_key(self.unseal_key)


@contextmanager
def vault(directory: Path) -> Iterator[Vault]:
    """Run an in-memory Vault that is ready for use, with a KV version 2 engine at `secret/`."""
    import hvac

    assert VAULT is not None
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    options = ["-dev-tls", f"-dev-tls-cert-dir={directory}", f"-dev-listen-address={address}"]
    options += ["-dev-no-store-token", "-dev-root-token-id=root"]
    log = directory / "vault.log"
    with log.open("wb") as out:
        process = subprocess.Popen(
            [VAULT, "server", *options], stdout=out, stderr=out, env={"HOME": str(directory)}
        )
    try:
        found = eventually(lambda: re.search(r"Unseal Key: (\S+)\n", log.read_text()), what="Vault")
        assert found is not None
        ca_file = directory / "vault-ca.pem"
        root = hvac.Client(f"https://{address}", token="root", verify=str(ca_file))
        root.session.trust_env = False
        with root.session:
            yield Vault(f"https://{address}", ca_file, found[1], root)
    finally:
        process.kill()
        process.wait()
