"""The public trust material of the cluster: CA certificates, and hashes of the gossip keys.

It is replicated so that the next leader can continue a rotation. The secrets exist only on the nodes' disks
(node/identity/identity.py). Each of the two is a `RotationRing`, which is rotated in three steps:

    now=A  ──►  now=A, next=B  ──►  now=B, before=A  ──►  now=B
           all nodes learn B     all nodes use B       no node accepts A

No step locks out a node that has completed the previous one. The leader decides when to advance
(node/cluster/pki/rotation.py). This module is pure.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace


class RotationRing(Struct, array_like=True, frozen=True):
    """The rotation state of one credential.

    `now` is in use, and all non-empty values are accepted. At most one of `next` and `before` is set.
    """

    now: bytes = b""  # empty: never rotated, so every node has it from joining
    next: bytes = b""
    before: bytes = b""
    again: bool = False  # a node that knows these values was revoked, so another rotation is needed

    def begin(self, next: bytes) -> RotationRing:
        """Introduce the next value, replacing one that is not in use yet."""
        if self.before:
            raise ValueError("one is going still: what comes next would be the third")
        return RotationRing(self.now, next)

    def switch(self) -> RotationRing:
        """Start using the next value."""
        return RotationRing(self.next, b"", self.now, self.again)

    def finish(self) -> RotationRing:
        """Stop accepting the previous value."""
        return RotationRing(self.now, b"", b"", self.again)

    def accepted(self) -> list[bytes]:
        """Return the accepted values, with the one in use first."""
        return [each for each in (self.now, self.next, self.before) if each]


class Trust(Struct, array_like=True, frozen=True):
    """The cluster's trust material. `revision` increases with every change and every removed node."""

    revision: int = 0
    authority: RotationRing = RotationRing()  # CA certificates, PEM
    gossip: RotationRing = RotationRing()  # SHA-256 of keys
    hurry: bool = False  # rotate the CA without waiting for members that are down


def trust_after_removal(trust: Trust, *, revoked: bool) -> Trust:
    """Return the next revision, so that all nodes learn of a removal. With `revoked`, also request a rotation."""
    updated = replace(trust, revision=trust.revision + 1)
    if not revoked:
        return updated
    return replace(
        updated,
        authority=replace(trust.authority, again=True),
        gossip=replace(trust.gossip, again=True),
    )
