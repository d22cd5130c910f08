"""What nodes ask their leader about trust: what it is now, and a new certificate. msgpack maps; unknown fields are
ignored."""

from __future__ import annotations

from typing import Final, TypeVar

import msgspec
from msgspec import Struct

from node.errors import RequestInvalid

FOLLOW: Final = "trust.follow"  # of the leader; answered when something has changed, or after `hold_s`
RENEW: Final = "trust.renew"  # of the leader: a certificate for who asks
TRUST_PATH: Final = "/cluster/trust"  # of any node, for one that finds no leader
ANSWER_BYTES_MAX: Final = 1024 * 1024
REMOVED_MAX: Final = 10_000  # ids in an answer: only those whose certificates may not have ended yet

_T = TypeVar("_T")


class TrustPoll(Struct, frozen=True, kw_only=True):
    """What a node has done of what it was told. Names of keys and certificates are their SHA-256."""

    revision: int
    authorities: list[bytes]
    issuer: bytes
    gossip: list[bytes]
    held: list[bytes] = []
    expires_at: float = 0.0
    hold_s: float = 0.0


class TrustBundle(Struct, frozen=True, kw_only=True):
    """What a node has to know to be one of the cluster. The repr is without the keys."""

    revision: int
    authorities: list[bytes]  # PEM, the one that signs first
    gossip_keys: list[bytes]  # the sealing one first
    removed: list[str] = []

    def __repr__(self) -> str:
        return f"Trusted(revision={self.revision}, removed={self.removed!r})"


class RenewalRequest(Struct, frozen=True, kw_only=True):
    """A new key asks for its certificate; whose, the link says."""

    csr: bytes  # PEM


encode: Final = msgspec.msgpack.Encoder().encode


def decode(payload: bytes, kind: type[_T]) -> _T:
    """Raises RequestInvalid."""
    try:
        return msgspec.msgpack.decode(payload, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise RequestInvalid(f"what another node says of trust cannot be read: {error}") from None
