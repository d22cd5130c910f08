"""What the two ends of a join say to each other, in msgpack. Unknown fields are ignored: versions may differ.

GET  /cluster/ca      -> the CA certificate, PEM
POST /cluster/join    JoinCall -> JoinAnswer, or JoinProblem with an HTTP status of 400 and more
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

from msgspec import Struct

CA_PATH: Final = "/cluster/ca"
JOIN_PATH: Final = "/cluster/join"
CALL_BYTES_MAX: Final = 64 * 1024  # a request for a certificate and a member's few fields
RESPONSE_BYTES_MAX: Final = 1024 * 1024
MEMBERS_MAX: Final = 1000  # addresses in an answer: the rest is learnt by gossip
PROTOCOL: Final = 1  # the version that voters and workers speak
WITNESS_PROTOCOL: Final = 2
"""The only one that a witness speaks, so that a node which would take it for a voter refuses it."""
WITNESS_TOO_EARLY: Final = (
    "a witness joins only when all members are of release 0.21 or newer: older ones would take it for a voter, and "
    "give it keys and the lead. Upgrade or remove them (`thaiyyal-node members` shows the versions), and start it "
    "again with the same token"
)


class JoinRequest(Struct, frozen=True, kw_only=True):
    """What a new node says of itself. It speaks the protocol versions `protocol_min` to `protocol`."""

    node_id: str
    address: str  # host:port where other nodes reach its cluster port
    role: Literal["voter", "worker"] = "voter"
    version: str = ""
    protocol: int = PROTOCOL
    protocol_min: int = 1
    api_address: str = ""
    slots: int = 0
    queues: list[str] | None = None  # None: every queue
    labels: dict[str, str] = {}
    level: int = 1  # the highest feature level that it speaks


class JoinCall(Struct, frozen=True, kw_only=True):
    """The repr is without the secret."""

    secret: bytes
    csr: bytes  # PEM
    request: JoinRequest

    def __repr__(self) -> str:
        return f"JoinCall(request={self.request!r})"


class JoinResponse(Struct, frozen=True, kw_only=True):
    """The repr is without the keys."""

    node_cert: bytes  # PEM
    ca_cert: bytes  # PEM
    gossip_keys: list[bytes]
    cluster_id: str
    members: list[tuple[str, str]]  # id, cluster address
    also_trusted: list[bytes] = []  # PEM: the other CA, while one is replaced

    def __repr__(self) -> str:
        return f"JoinAnswer(cluster_id={self.cluster_id!r}, members={self.members!r})"


class JoinProblem(Struct, frozen=True, kw_only=True):
    """`again`: the same call may succeed a moment later."""

    code: str
    message: str
    again: bool = False


@dataclass(frozen=True, slots=True)
class JoinAdmission:
    """What the leader decides on.

    `key_hash` stands for the key that the certificate will be for. An admission that was granted is granted again to
    the same (token, node id, key) while the token has not expired, even when its uses are spent: its answer was lost.
    """

    token_hash: bytes
    key_hash: bytes
    request: JoinRequest
