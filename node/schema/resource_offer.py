"""The capacity that a node reports to each leader for steps that declare `resources`."""

from __future__ import annotations

from msgspec import Struct

from node.language.messages import ResourceSize


class ResourceOffer(Struct, frozen=True, array_like=True):
    """A node's reservable capacity, which is constant for the life of its process."""

    size: ResourceSize  # total capacity minus the node's own needs
    memory_all: int = 0  # total memory, an upper bound for any runner's usage
    why_watched: str = ""  # why the kernel cannot enforce limits, and the fix; "" if it can
