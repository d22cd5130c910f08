"""What the process that runs a task keeps from the conditions of breakpoints."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple, Protocol


class HiddenValues(NamedTuple):
    """The values of a task that have a class which somebody may not see."""

    steps: frozenset[int] = frozenset()  # their results
    inputs: frozenset[str] = frozenset()
    item: bool = False  # of the loops around it
    state: bool = False  # variables and the context


NOTHING_HIDDEN: Final = HiddenValues()


class ConditionRedactor(Protocol):
    """Of one task."""

    @property
    def is_encrypted(self) -> bool:
        """Are any of its values stored sealed?"""

    @property
    def has_secrets(self) -> bool:
        """May its steps have put one into a value?"""

    def redacted_value(self, value: bytes) -> bytes:
        """An encoded value without them."""

    def hidden(self, classes: Collection[str]) -> HiddenValues:
        """From who may see these."""
