"""Uses certificates from the operator's PKI instead of the cluster's CA (`--tls-cert`, `--tls-key`, `--tls-ca`).

A node's id is created with its data directory. `thaiyyal-node cluster certificates request` therefore writes a key
and a signing request with the node's id and role, and the PKI must preserve both names. The CA must be dedicated to
this cluster, because any certificate from it that names a node is accepted as that node.

The files are watched while the node runs. Valid changes apply to new connections, and invalid ones are rejected.
"""

from __future__ import annotations

import asyncio
import logging
import os
import ssl
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from node.errors import ThaiyyalError
from node.identity.authority import PEM_BYTES_MAX, make_key_and_csr, split_certificates
from node.identity.identity import NodeIdentity, check_identity
from node.identity.manager import IdentityManager
from node.identity.node_roles import NodeRole
from node.identity.tls_contexts import client_context, server_context

log = logging.getLogger(__name__)

POLL_INTERVAL_S: Final = 10.0
"""The interval at which the files are checked for changes."""


class ExternalPkiInvalid(ThaiyyalError):
    """The operator's certificate, key and CA cannot be used; the text says which and why."""

    code = "own_pki_invalid"
    definite = True


@dataclass(frozen=True, slots=True)
class OwnPki:
    """The paths of the operator's PEM files. `cert` may contain intermediates after the node's certificate."""

    cert: Path
    key: Path
    ca: Path

    def applied_to(self, identity: NodeIdentity) -> NodeIdentity:
        """Return the identity with the files' current certificates and key. Raises `ExternalPkiInvalid`."""
        try:
            ca_cert, *others = split_certificates(_read(self.ca))
            node_cert, *intermediates = split_certificates(_read(self.cert))
            own = replace(
                identity,
                ca_cert=ca_cert,
                also_trusted=tuple(others),
                node_cert=node_cert,
                chain=b"".join(intermediates),
                node_key=_read(self.key),
                is_external=True,
            )
            check_identity(own)
            _verify_by_handshake(own)
        except (ValueError, OSError) as error:
            raise ExternalPkiInvalid(
                f"the certificate {self.cert}, its key {self.key} and the CA {self.ca} cannot be used for "
                f"node {identity.node_id}: {error}. `thaiyyal-node cluster certificates request` creates a "
                "suitable key and certificate request"
            ) from error
        return own

    def modification_times(self) -> tuple[float, ...]:
        return tuple(path.stat().st_mtime for path in (self.cert, self.key, self.ca))


def write_request(directory: Path, node_id: str, role: NodeRole) -> tuple[Path, Path]:
    """Write a new key and signing request, and return their paths.

    Raises `FileExistsError` instead of overwriting a key, or another `OSError`.
    """
    key, csr = make_key_and_csr(node_id, role)
    key_path, csr_path = directory / "node.key", directory / "node.csr"
    descriptor = os.open(key_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with open(descriptor, "wb") as file:
        file.write(key)
    csr_path.write_bytes(csr)
    return key_path, csr_path


async def watch_pki_files(
    own: OwnPki,
    identity_manager: IdentityManager,
    *,
    interval_s: Callable[[], float] = lambda: POLL_INTERVAL_S,
) -> None:
    """Reload the certificate files whenever they change, until cancelled."""
    seen = own.modification_times()
    while True:
        await asyncio.sleep(interval_s())
        try:
            now = own.modification_times()
            if now == seen:
                continue
            seen = now
            await identity_manager.change(own.applied_to)
        except (ExternalPkiInvalid, OSError, ValueError) as error:
            log.error(
                "rejected the new certificate files; still using the previous ones",
                extra={"event": "security.own_pki_refused", "reason": str(error)},
            )
        else:
            log.info(
                "loaded the new certificate files",
                extra={
                    "event": "security.certificate_renewed",
                    "expires_at": identity_manager.identity.expires_at().isoformat(),
                },
            )


def _verify_by_handshake(identity: NodeIdentity) -> None:
    """Let OpenSSL verify the chain, dates and purposes for both sides, in an in-memory handshake.

    Raises `ssl.SSLError`, which is always an `OSError`, and for certificate errors also a `ValueError`.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        client_context(identity).wrap_bio(to_client, to_server, server_side=False),
        server_context(identity).wrap_bio(to_server, to_client, server_side=True),
    )
    for _ in range(4):
        for end in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue


def _read(path: Path) -> bytes:
    with open(path, "rb") as file:
        content = file.read(PEM_BYTES_MAX + 1)
    if len(content) > PEM_BYTES_MAX:
        raise ValueError(f"{path} has more than {PEM_BYTES_MAX} bytes")
    return content
