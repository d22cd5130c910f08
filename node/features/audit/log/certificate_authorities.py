"""Signs audit seals and tracks the cluster's certificate authorities (CAs).

When a CA is replaced, a voter that still has a certificate from the old CA signs an endorsement of the new one. The
first CA is therefore enough to verify all later seals.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec

from node.coordinator.coordinator import Coordinator
from node.errors import Unavailable
from node.features.audit.log.archive_format import CHAIN_AUTHORITY, ArchivedAuthority
from node.features.audit.log.state import AUTHORITIES, StoreAuthority
from node.identity.authority import fingerprint, is_issued_by, read_certificate, split_certificates
from node.identity.chain_signatures import SignedHead, audit_id_of, signer_of
from node.identity.identity import NodeIdentity
from node.identity.manager import IdentityManager


def sign_chain_head(leader: Coordinator, chain: str, number: int, hash: bytes) -> SignedHead:
    """Return a seal signed with this node's key. Raises `Unavailable`."""
    if leader.signer is None:
        raise Unavailable("this node has no signing key")
    try:
        signer = leader.signer()
    except ValueError as error:
        raise Unavailable(f"cannot sign with this node's key: {error}") from error
    return signer.sign(chain, number, hash, wall=leader.clock.wall())


class CertificateAuthorityTracker:
    """Tracks the CAs that this voter has seen."""

    def __init__(self, coordinator: Coordinator, identity_manager: IdentityManager, partition: int) -> None:
        self._coordinator = coordinator
        self._partition = partition
        self._cluster = audit_id_of(identity_manager.identity.cluster_id, partition)
        self._seen: dict[str, ArchivedAuthority] = {}
        self._on_identity_change(identity_manager.identity, identity_manager.identity)
        identity_manager.add_listener(self._on_identity_change)

    def _on_identity_change(self, before: NodeIdentity, current: NodeIdentity) -> None:
        with suppress(ValueError):  # The key cannot sign. `sign_chain_head` reports that.
            signer, wall = signer_of(before, self._partition), self._coordinator.clock.wall()
            own = _issuer_of(before)
            self._seen.setdefault(fingerprint(own).hex(), ArchivedAuthority(own.decode(), None))
            for other in (
                _issuer_of(current),
                *(() if current.is_external else (current.ca_cert, *current.also_trusted)),
            ):
                name = fingerprint(other).hex()
                vouched = signer.sign(CHAIN_AUTHORITY, 0, bytes.fromhex(name), wall=wall)
                self._seen.setdefault(name, ArchivedAuthority(other.decode(), vouched))

    def is_due(self) -> bool:
        """Return whether this voter has seen a CA change that is not yet replicated."""
        return len(self._seen) > 1 and bool(self._unreplicated())

    def _unreplicated(self) -> list[str]:
        known = AUTHORITIES.of(self._coordinator.state)
        return [name for name in self._seen if (self._cluster, name) not in known]

    async def files(self) -> dict[str, bytes]:
        """Replicate the CAs seen here, then return the files of all CAs by fingerprint. Runs on the leader."""
        for name in self._unreplicated():
            text = msgspec.json.encode(self._seen[name])
            await self._coordinator.commands.propose(
                StoreAuthority(self._cluster, name, text), size=len(text)
            )
        known = AUTHORITIES.of(self._coordinator.state)
        return {name: row.text for (cluster, name), row in sorted(known.items()) if cluster == self._cluster}


def _issuer_of(identity: NodeIdentity) -> bytes:
    """Return the CA certificate that issued the node's certificate. Raises `ValueError`."""
    own = read_certificate(identity.node_cert)
    for each in split_certificates(b"\n".join([identity.chain, identity.ca_cert, *identity.also_trusted])):
        if is_issued_by(own, each):
            return each
    raise ValueError("the node's certificate is not signed by a trusted CA")
