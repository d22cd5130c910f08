"""The interface through which a task's process hides sensitive data from breakpoint conditions."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple, Protocol


class HiddenValues(NamedTuple):
    """The values of a task whose data class a user may not read."""

    steps: frozenset[int] = frozenset()  # Steps whose results are hidden.
    inputs: frozenset[str] = frozenset()
    item: bool = False  # The items of the enclosing loops.
    state: bool = False  # variables and the context


NOTHING_HIDDEN: Final = HiddenValues()


class ConditionRedactor(Protocol):
    """Hides the secrets and classified values of one task from breakpoint conditions."""

    @property
    def is_encrypted(self) -> bool:
        """Return whether any of the task's values are stored encrypted."""

    @property
    def has_secrets(self) -> bool:
        """Return whether the task's steps may have put a secret into a value."""

    def redacted_value(self, value: bytes) -> bytes:
        """Return an encoded value with its secrets redacted."""

    def hidden(self, classes: Collection[str]) -> HiddenValues:
        """Return the values to hide from a user who may read only these data classes."""
