"""What the steps of an execution have printed and logged: one feature keeps it, another one puts it into bundles."""

from __future__ import annotations

from typing import Any, Protocol, runtime_checkable


@runtime_checkable
class KeepsLines(Protocol):
    """A part of the node."""

    async def told_lines(self, execution_id: str, count_max: int) -> list[dict[str, Any]]:
        """The last so many, oldest first, as the API tells them. Texts may be sealed. Raises Unavailable."""
        ...
