"""Evaluates an expression at an event, or finds the first event at which it is true. Pure."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from difflib import get_close_matches
from typing import Final

from node.errors import ExpressionInvalid, RequestInvalid, TooLarge
from node.features.debugging.recordings.inspector import (
    ROUND_NAMES,
    SHARED_STATE_NAMES,
    SHOWN_PARTS_MAX,
    ExecutionInspector,
    ExecutionPosition,
    is_within_size,
    reads_input,
)
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader
from node.features.debugging.recordings.responses import EvaluationResult
from node.language.codec import CodecError
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression, references_in
from node.language.v2.expressions.operators import kind_name
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, MissingValue
from node.language.values import Value

_PROBLEM_CHARS_MAX: Final = 500


class EvaluateJob(RecordingJob[EvaluationResult], frozen=True, tag="Evaluate"):
    """Evaluates an expression after event `at` (default: the last event).

    `path` and `step` default to the round and step of that event.
    """

    expression: str
    at: int | None = None
    path: tuple[int, ...] | None = None
    step: str | None = None

    def execute(self, reader: RecordingReader) -> EvaluationResult:
        expression, inspector = (
            compile_request_expression(self.expression),
            ExecutionInspector(reader, self.id),
        )
        position = inspector.position(self.at, self.path, self.step, expression.nodes)
        return _build_result(inspector, position, evaluate_at(inspector, position, expression))


class FindFirstEventJob(RecordingJob[EvaluationResult], frozen=True, tag="FindFirst"):
    """Finds the first event, starting from `at`, at which a condition is true.

    The condition is false wherever it, or a name in it, has no value. The rounds of a summarized loop are checked at
    the next event.
    """

    expression: str
    at: int | None = None
    path: tuple[int, ...] | None = None
    step: str | None = None

    def execute(self, reader: RecordingReader) -> EvaluationResult:
        expression, inspector = (
            compile_request_expression(self.expression),
            ExecutionInspector(reader, self.id),
        )
        timeline, first = inspector.timeline, inspector.resolve_event(1 if self.at is None else self.at)
        known = {id for plan in _step_ids_by_plan(inspector) for id in plan}
        _check_steps(expression, known)
        if self.step is not None and self.step not in known:
            raise RequestInvalid(f"step: the workflow has no step {self.step!r}")
        tried: set[Hashable] = set()
        problem: ExpressionError | None = None
        has_had_value = False
        for position in self._positions(inspector, first, expression):
            read = _dependency_key(expression, inspector, position)
            if read in tried:
                continue
            tried.add(read)
            try:
                value = expression.evaluate(inspector.scope(position, expression))
            except ExpressionError as error:
                problem = error if problem is None or _rank(error) >= _rank(problem) else problem
                continue
            if value is True:
                return _build_result(inspector, position, value)
            if value is not False and value is not None:
                text = (
                    f"a condition must evaluate to true or false; at event {position.seq} it evaluates to "
                    f"{kind_name(value)}"
                )
                raise ExpressionInvalid(text, position=0)
            has_had_value = True
        why = "" if has_had_value else "no such iteration has started" if problem is None else problem.reason
        path, why = self.path or (), why[:_PROBLEM_CHARS_MAX]
        return EvaluationResult(None, path, None, None, timeline.last, timeline.exact_until, why)

    def _positions(
        self, inspector: ExecutionInspector, first: int, expression: CompiledExpression
    ) -> Iterator[ExecutionPosition]:
        for seq in range(first, inspector.timeline.last + 1):
            if self.path is not None:
                if (position := inspector.find(seq, self.path, self.step, expression.nodes)) is not None:
                    yield position
                continue
            for round, result in inspector.ledger.results_by_event.get(seq, ()):
                if round is not None and round.path != inspector.timeline.events[seq - 1].path:
                    # this round has no event of its own
                    yield ExecutionPosition(seq, round, self.step or result.step)
            path = None if self.step is None else inspector.timeline.events[seq - 1].path
            if (position := inspector.find(seq, path, self.step)) is not None:
                yield position


def compile_request_expression(text: str) -> CompiledExpression:
    """Compile an expression from a request. Raises `ExpressionInvalid`."""
    try:
        expression = compile_expression(text)
    except ExpressionError as error:
        raise ExpressionInvalid(error.reason, position=error.position) from None
    if expression.secrets:
        why = "secrets are available only to steps and are never recorded"
        raise ExpressionInvalid(why, position=max(text.find("secrets"), 0))
    return expression


def evaluate_in_scope(expression: CompiledExpression, scope: ExpressionScope) -> Value:
    """Evaluate the expression. Raises `ExpressionInvalid`."""
    try:
        return expression.evaluate(scope)
    except ExpressionError as error:
        raise ExpressionInvalid(error.reason, position=error.position) from None


def evaluate_at(
    inspector: ExecutionInspector, position: ExecutionPosition, expression: CompiledExpression
) -> Value:
    """Evaluate the expression at a position.

    Raises `ExpressionInvalid`. If a referenced step has no result there, the message explains why.
    """
    loops = inspector.loops(position.seq)
    try:
        return expression.evaluate(inspector.scope(position, expression))
    except ExpressionError as error:
        why = error.reason
        lacking = next((id for id in sorted(expression.nodes) if why.startswith(_no_result(id))), None)
        if lacking is not None:
            _check_steps(expression, set(loops))
            why = f"{_no_result(lacking)} at event {position.seq}"
            if loops[lacking] and (position.round is None or position.round.loop != loops[lacking]):
                why += (
                    f" here, because it is inside the loop {loops[lacking]}; select an iteration of that "
                    "loop with `path`"
                )
        raise ExpressionInvalid(why, position=error.position) from None


def _no_result(step: str) -> str:
    return f"step {step!r} has no result"


def _rank(error: ExpressionError) -> int:
    """Rank an error by how informative it is. A step that has not run yet ranks lowest."""
    return 2 if not isinstance(error, MissingValue) else 0 if " has no result" in error.reason else 1


def _check_steps(expression: CompiledExpression, known: set[str]) -> None:
    for step in sorted(expression.nodes - known):
        words = [
            word
            for root, word in sorted(expression.non_identifier_fields)
            if root == "node" and word in known
        ]
        near = words or get_close_matches(step, sorted(known), n=1)
        hint = f'; did you mean node["{near[0]}"]?' if near else ""
        starts = [each[1] for each in references_in(expression.text) if each[0] == step]
        raise ExpressionInvalid(f"the workflow has no step {step!r}{hint}", position=min(starts, default=0))


def _step_ids_by_plan(inspector: ExecutionInspector) -> Iterator[tuple[str, ...]]:
    """Return the step IDs of each definition that the execution has used."""
    plans = {turn.base.definition.plan.hash: turn.base.definition.plan for turn in inspector.timeline.turns}
    return (plan.step_ids for plan in plans.values())


def _dependency_key(
    expression: CompiledExpression, inspector: ExecutionInspector, position: ExecutionPosition
) -> Hashable:
    """Return a key that is equal for positions where the expression reads the same values. Decrypts nothing."""
    names = expression.names
    read: list[Hashable] = [inspector.base(position.seq).record.plan]
    read += [inspector.encoded(position, step) for step in expression.nodes]
    has_input = reads_input(expression, position)
    if has_input or not ROUND_NAMES.isdisjoint(names):
        read += position.round, inspector.edit(position)
    if has_input and (step := inspector.step(position)) is not None:
        read += [step.id, *[inspector.encoded(position, source) for source, _ in step.sources]]
    if not SHARED_STATE_NAMES.isdisjoint(names):
        read.append(id(inspector.write(position)))
    if any(call.name == "now" for call in expression.calls):
        read.append(inspector.timeline.events[position.seq - 1].time)
    return tuple(read)


def _build_result(
    inspector: ExecutionInspector, position: ExecutionPosition, value: Value
) -> EvaluationResult:
    timeline = inspector.timeline
    if not is_within_size(value, SHOWN_PARTS_MAX):
        raise TooLarge(
            f"its value has {SHOWN_PARTS_MAX} or more fields and elements; request only a part of it"
        )
    try:
        encrypted = inspector.reader.encrypt(value)
    except CodecError as error:
        raise ExpressionInvalid(f"its value cannot be serialized: {error}") from None
    event = timeline.events[position.seq - 1]
    return EvaluationResult(
        position.seq, position.path, event, encrypted, timeline.last, timeline.exact_until
    )
