"""The job that serves `POST /v1/executions/{id}/origin`."""

from __future__ import annotations

from node.features.debugging.recordings.evaluation import compile_request_expression, evaluate_at
from node.features.debugging.recordings.inspector import ExecutionInspector
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader
from node.features.debugging.recordings.lineage.clues import (
    Clue,
    ReadClue,
    ResolvedClue,
    is_passed_on,
    reads_of,
)
from node.features.debugging.recordings.lineage.lines import ValueLineage
from node.features.debugging.recordings.lineage.tree import LineageTreeBuilder
from node.language.v2.lineage.tracer import TracingScope


class LineageJob(RecordingJob[ValueLineage], frozen=True, tag="FindOrigin"):
    """Traces the lineage of the value that `expression` has at an event."""

    expression: str
    at: int | None = None  # None: the last event that can be shown
    path: tuple[int, ...] | None = None  # None: the event's own round
    step: str | None = None  # the step that provides `input`

    def execute(self, reader: RecordingReader) -> ValueLineage:
        """Compute the lineage. Raises the same errors as `EvaluateJob`."""
        expression = compile_request_expression(self.expression)
        inspector = ExecutionInspector(reader, self.id)
        position = inspector.position(self.at, self.path, self.step, expression.nodes)
        value, scope = evaluate_at(inspector, position, expression), inspector.scope(position, expression)
        trace, text = TracingScope(scope).trace_expression(self.expression), self.expression.strip()
        first: Clue = ReadClue(inspector, position, trace.path or (), value)
        if not is_passed_on(trace, value):
            below = reads_of(inspector, position, trace)
            first = ResolvedClue(
                self.id, text, value, position.step, position.path, position.seq, "expression", text, below
            )
        return ValueLineage(position.seq, LineageTreeBuilder(reader, inspector).lines(first, text))
