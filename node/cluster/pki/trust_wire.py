"""The messages with which nodes fetch trust data and renew certificates.

They are encoded as msgpack maps, and unknown fields are ignored.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from node.errors import RequestInvalid

FOLLOW: Final = "trust.follow"  # long poll of the leader; returns on a change or after `hold_s`
RENEW: Final = "trust.renew"  # the leader issues a certificate for the caller
TRUST_PATH: Final = "/cluster/trust"  # served by any node, for nodes that find no leader
ANSWER_BYTES_MAX: Final = 1024 * 1024
REMOVED_MAX: Final = 10_000  # ids per response; only nodes whose certificates may still be valid


class TrustPoll(Struct, frozen=True, kw_only=True):
    """A poll for trust data, which reports what the node has applied. Keys and certificates are given by SHA-256."""

    revision: int
    authorities: list[bytes]
    issuer: bytes
    gossip: list[bytes]
    held: list[bytes] = []
    expires_at: float = 0.0
    hold_s: float = 0.0


class TrustBundle(Struct, frozen=True, kw_only=True):
    """The trust data that a node needs to be part of the cluster. The repr omits the keys."""

    revision: int
    authorities: list[bytes]  # PEM; the signing CA comes first
    gossip_keys: list[bytes]  # the encryption key comes first
    removed: list[str] = []

    def __repr__(self) -> str:
        return f"TrustBundle(revision={self.revision}, removed={self.removed!r})"


class RenewalRequest(Struct, frozen=True, kw_only=True):
    """A request to certify a new key. The peer connection identifies the node."""

    csr: bytes  # PEM


encode: Final = msgspec.msgpack.Encoder().encode


def decode[T](payload: bytes, kind: type[T]) -> T:
    """Decode a trust message. Raises `RequestInvalid`."""
    try:
        return msgspec.msgpack.decode(payload, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise RequestInvalid(f"another node sent a malformed trust message: {error}") from None
