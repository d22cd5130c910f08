"""Finds the history that a workflow function had at an event, from which its local variables are computed. Pure."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.executions.execution import encode_execution
from node.features.debugging.recordings.inspector import ExecutionInspector
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader


class FunctionAtEvent(Struct, frozen=True):
    """The execution after the event `at`, without its journal, and its definition at that time."""

    at: int
    record: bytes = b""
    definition: bytes = b""
    problem: str = ""  # why it has no function to replay


class FunctionAtEventJob(RecordingJob[FunctionAtEvent], frozen=True):
    """Computes the execution after event `at` (default: the last event that can be shown). It decrypts nothing."""

    advice = "choose an earlier event"
    at: int | None

    def execute(self, reader: RecordingReader) -> FunctionAtEvent:
        inspector = ExecutionInspector(reader, self.id)
        seq, timeline = inspector.resolve_event(self.at), inspector.timeline
        definition = inspector.base(seq).definition
        if definition.program.function_segment < 0:
            return FunctionAtEvent(seq, problem="the workflow is not a code workflow")
        if not definition.payload:
            return FunctionAtEvent(seq, problem="the definition of the workflow is no longer stored")
        x = timeline.after(timeline.turn_completed_at(seq))
        if x.calls is not None and (last := timeline.record.calls) is not None:
            # The replay passes on all events, whereas the function received the latest ones in a later turn.
            x = replace(x, calls=replace(x.calls, generated=last.generated_until(len(x.calls.events))))
        return FunctionAtEvent(seq, encode_execution(replace(x, journal=[])), definition.payload)
