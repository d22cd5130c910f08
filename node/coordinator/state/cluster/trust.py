"""What makes a node one of this cluster, as far as everybody may know it: CA certificates, and hashes of gossip's keys.

Part of the replicated state, so that a replacement goes on with whoever leads next; the secrets themselves are on the
nodes' disks only (node/identity/identity.py). Each of the two is a `Ring` that is replaced in three steps:

    now=A  ──►  now=A, next=B  ──►  now=B, before=A  ──►  now=B
           everybody learns B    everybody uses B      nobody takes A any more

In no step a node that has done the one before it is cut off. When a step may be left is decided by the leader
(node/cluster/rotation.py). Pure.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace


class RotationRing(Struct, array_like=True, frozen=True):
    """`now` is in use; all that are not empty are accepted. At most one of `next` and `before` is there."""

    now: bytes = b""  # empty: nothing was ever replaced, and every node has it from its join
    next: bytes = b""
    before: bytes = b""
    again: bool = False  # somebody who knows all of it was cut off: replace it, once more if need be

    def begin(self, next: bytes) -> RotationRing:
        """`next` becomes known. In the place of an earlier one that is not in use yet."""
        if self.before:
            raise ValueError("one is going still: what comes next would be the third")
        return RotationRing(self.now, next)

    def switch(self) -> RotationRing:
        """What was next is in use."""
        return RotationRing(self.next, b"", self.now, self.again)

    def finish(self) -> RotationRing:
        """What was before is nothing any more."""
        return RotationRing(self.now, b"", b"", self.again)

    def accepted(self) -> list[bytes]:
        """The one in use first."""
        return [each for each in (self.now, self.next, self.before) if each]


class Trust(Struct, array_like=True, frozen=True):
    """`revision` grows with every change, and with every node that is removed."""

    revision: int = 0
    authority: RotationRing = RotationRing()  # CA certificates, PEM
    gossip: RotationRing = RotationRing()  # SHA-256 of keys
    hurry: bool = False  # the CA is replaced without waiting for members that are away


def trust_after_removal(trust: Trust, *, revoked: bool) -> Trust:
    """Everybody has to hear of a removal. `revoked`: and whatever that node knows has to be replaced."""
    updated = replace(trust, revision=trust.revision + 1)
    if not revoked:
        return updated
    return replace(
        updated,
        authority=replace(trust.authority, again=True),
        gossip=replace(trust.gossip, again=True),
    )
