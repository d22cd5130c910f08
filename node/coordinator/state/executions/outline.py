"""The few facts that a list needs about a sleeping execution, and a decoder that skips its history."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Raw, Struct, field

from node.coordinator.engine import ExecutionSummary
from node.coordinator.state.executions.call_history import CallHistory
from node.coordinator.state.executions.execution import Execution
from node.language.messages import StepError


class ExecutionOutline(Struct, frozen=True, gc=False):
    """The summary of an execution, and the fields of `Execution` that the filters of a list compare."""

    id: str
    number: int
    plan: bytes
    tenant: str
    workflow_id: str
    created_at: float
    tags: dict[str, str]
    business_key: str
    error: StepError | None
    summary: ExecutionSummary

    @classmethod
    def of(cls, x: Execution, summary: ExecutionSummary) -> ExecutionOutline:
        """Return the outline of an execution that has this summary."""
        return cls(
            x.id,
            x.number,
            x.plan,
            x.tenant,
            x.workflow_id,
            x.created_at,
            x.tags,
            x.business_key,
            x.error,
            summary,
        )


class _CountedCalls(CallHistory):
    calls: list[Raw] = field(default_factory=list)  # type: ignore[assignment]
    events: Raw = Raw()  # type: ignore[assignment]


class _WithoutHistory(Execution, kw_only=True):
    journal: Raw  # type: ignore[assignment]
    calls: _CountedCalls | None = None


decode_without_history: Final = msgspec.msgpack.Decoder(_WithoutHistory).decode
"""Decodes the row of an execution for its summary. Its journal, calls and events stay encoded."""
