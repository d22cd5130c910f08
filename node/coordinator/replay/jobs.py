"""What is asked of recordings. A job is answered in a process of its own, never on the event loop of a node:

class CountTurns(Job[int], frozen=True):
    def answer(self, reading: Reading) -> int:
        return len(reading.timeline(self.id).turns)
"""

from __future__ import annotations

from typing import Any, ClassVar, Generic, Protocol, TypeVar, get_args

from msgspec import Struct

from node.coordinator.replay.timeline import Timeline
from node.language.plan import Plan
from node.language.values import Value

A = TypeVar("A")


class RecordingReader(Protocol):
    """What one job may use. Calls may wait for the node; they raise errors of node/errors.py."""

    masked: set[str]
    """The masks that `opened` has given so far, such as `[payment]`."""

    def timeline(self, id: str) -> Timeline:
        """Computed to its end. Of the job's execution, or of another that the caller may read: a child, a parent.
        Raises NotFound, Forbidden. Without a recording its `last` is 0."""

    def plan(self, payload: bytes) -> Plan:
        """A definition, compiled. Nothing of it is run but expressions and the built-in steps that only compute."""

    def decrypt(self, encoded: bytes) -> Value:
        """A value as the caller may see it: unsealed, with its payloads, and with its mask, a text, in the place of
        what is marked and not for them. Nothing that is made of it may be kept for another job."""

    def decrypt_text(self, text: str) -> str:
        """The same of the text of an error."""

    def mask_all_classified(self) -> None:
        """Before anything is opened: what is marked gives its mask, whatever the caller may see."""

    def encrypt(self, value: Value) -> bytes:
        """One that was computed, for an answer: on its way it is sealed, if anything was that this job has opened."""


class RecordingJob(Struct, Generic[A], frozen=True, tag=True, tag_field="job"):
    """About one execution. Values in answers are encoded, and sealed as they are stored: their fields say so
    (node/values/fields.py)."""

    is_bulk: ClassVar[bool] = False
    """Programs ask for thousands: they take turns at one process, and leave the others to people."""
    advice: ClassVar[str] = ""
    """What to do if it is too much, where that is not to ask for less of a value."""
    id: str

    def execute(self, reader: RecordingReader) -> A:
        """Raises errors of node/errors.py."""
        raise NotImplementedError


def job_result_type(kind: type[RecordingJob[Any]]) -> Any:
    """The type of its answer."""
    [answer] = get_args(kind.__orig_bases__[0])  # type: ignore[attr-defined]
    return answer
