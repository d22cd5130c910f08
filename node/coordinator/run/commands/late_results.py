"""The command that delivers the outcome of a write whose worker was lost."""

from __future__ import annotations

from collections.abc import Iterable

from node.coordinator.run.retries.late_results import accept_late_result
from node.coordinator.run.retries.lost_writes import awaited_write
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse, FinishedExecution
from node.coordinator.state.executions.execution import Execution, decode_execution
from node.coordinator.state.executions.retry_state import lost_key
from node.coordinator.state.retention_rules import RetentionRule
from node.coordinator.state.state import StoredDefinition
from node.language.messages import SegmentResult
from node.schema.feature_levels import LEVEL_0_24


class LateResult(InternalCommand, frozen=True, tag=720):
    """Store the outcome of an attempt that was declared lost. It is refused if the execution has ended or was retried.

    For an ended execution, the leader supplies its latest `record`, which this command replaces.
    """

    feature_level = LEVEL_0_24
    tenant: str
    id: str
    segment: int
    path: tuple[int, ...]
    attempt: int
    result: SegmentResult
    record: bytes = b""

    def apply(self, t: Transition) -> CommandResponse:
        state, key = t.state, lost_key(self.segment, self.path, self.attempt)
        live = state.executions.get(self.id)
        if (live is None) != bool(self.record):
            return CommandRefused("conflict", f"execution {self.id} has changed in the meantime")
        x = live or decode_execution(self.record)
        if (definition := state.definitions.get(x.plan)) is None:
            return CommandRefused("definition_unknown", "the definition is not stored")
        if (write := awaited_write(x, key)) is None:
            return None
        if live is not None:
            t.touch(x)
        accept_late_result(t, x, definition.program, key, self.segment, self.result)
        if live is None:
            replace_record(t, x, definition, write.values())
        return None


def replace_record(
    t: Transition, x: Execution, definition: StoredDefinition, values: Iterable[bytes]
) -> None:
    """Store the changed record of an ended execution, and retain the payloads of its new `values` as long."""
    state, added = t.state, dict[bytes, None]()
    for value in values:
        state.payloads.add_references(x.tenant, added, value)
    if added:
        state.payloads.release(added, t.now + state.limits.payloads.history_keep_s)
        x.payloads = (x.payloads or {}) | added
        for rule in state.extensions[RetentionRule]:
            rule.payloads_released(state, x, t.now)
    t.fx.rewritten += (FinishedExecution(x, definition, amended_at=t.now),)
