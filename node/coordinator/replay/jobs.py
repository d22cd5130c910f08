"""What is asked of recordings. A job is answered in a process of its own, never on the event loop of a node:

class CountTurns(Job[int], frozen=True):
    def answer(self, reading: Reading) -> int:
        return len(reading.timeline(self.id).turns)
"""

from __future__ import annotations

from typing import Generic, Protocol, TypeVar

from msgspec import Struct

from node.coordinator.replay.timeline import Timeline
from workflow.plan import Plan
from workflow.values import Value

A = TypeVar("A")


class Reading(Protocol):
    """What one job may use. Calls may wait for the node; they raise errors of node/errors.py."""

    def timeline(self, id: str) -> Timeline:
        """Computed to its end. Of the job's execution, or of another that the caller may read: a child, a parent."""

    def plan(self, payload: bytes) -> Plan:
        """A definition, compiled. Nothing of it is run but expressions and the built-in steps that only compute."""

    def opened(self, encoded: bytes) -> Value:
        """A value as a step would get it: unsealed, with its payloads."""

    def sealed(self, value: Value) -> bytes:
        """One that was computed, for an answer: it is guarded as all is that this job has opened so far."""


class Job(Struct, Generic[A], frozen=True, tag=True, tag_field="job"):
    """About one execution. Values in answers are encoded, and sealed as they are stored."""

    id: str

    def answer(self, reading: Reading) -> A:
        """Raises errors of node/errors.py."""
        raise NotImplementedError
