"""What a node has for steps with `resources`, as it tells each leader."""

from __future__ import annotations

from msgspec import Struct

from node.language.messages import ResourceSize


class ResourceOffer(Struct, frozen=True, array_like=True):
    """It holds for as long as the node's process lives."""

    size: ResourceSize  # what may be reserved: what it has, less what the node itself needs
    memory_all: int = 0  # without that deduction: no runner has had more
    why_watched: str = (
        ""  # what keeps the kernel from holding the limits, and what would change it; "": it does
    )
