"""Re-evaluates an expression or template and records what it reads, for value lineage.

It uses the normal grammar and closures. Each closure gets a wrapper that collects the traces of its subexpressions and
adds its own. Normal runs have no wrappers.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, Final

from node.language.v2.expressions.grammar import ExpressionParser, compile_expression
from node.language.v2.expressions.scope import (
    Closure,
    ExpressionError,
    ExpressionScope,
    LambdaFunction,
    SampleSecrets,
    tolerating_mistakes,
)
from node.language.v2.expressions.templates import split_template, to_template_text
from node.language.v2.lineage.traced_functions import trace_call
from node.language.v2.lineage.traces import UNKNOWN, PathKey, ValueTrace, assemble_trace, has_part
from node.language.values import Value

TRACED_CALLS_MAX: Final = 20_000
"""The most lambda calls that one scope traces. Each creates traces, and is about 20 times slower than normal."""
TRACED_WORK_MAX: Final = 1_000_000
"""The most elements that functions may process in one tracing scope, because each one creates traces."""
_CACHE_MAX: Final = 256
_DATA_CHARS_MAX: Final = 500


class _TraceFrame:
    """The traces collected so far from the operands and lambda calls of one subexpression."""

    __slots__ = ("calls", "parts")

    def __init__(self) -> None:
        self.parts: list[ValueTrace] = []
        self.calls: list[ValueTrace] = []


class TracingScope(ExpressionScope):
    """A copy of a scope that traces evaluation. Secrets and signed links are placeholders."""

    __slots__ = ("bound", "frame")

    def __init__(self, scope: ExpressionScope) -> None:
        super().__init__(
            dict(scope.names),
            current=scope.current,
            nodes=scope.nodes,
            now=scope.now,
            secrets=SampleSecrets(),
            link=lambda *_: "***",
        )
        self.calls_left, self.work_left = TRACED_CALLS_MAX, TRACED_WORK_MAX
        self.bound: Mapping[str, ValueTrace] = {}
        self.frame = _TraceFrame()

    def trace_expression(self, text: str, **bound: ValueTrace) -> ValueTrace:
        """Evaluate an expression and return its trace.

        `bound` adds names, and its `input` also becomes the current value. If evaluation fails, the value is `UNKNOWN`
        and the trace has what was read until then. Raises `ExpressionError` if the text does not compile.
        """
        run = _compile_traced(text)
        names, current = self.names, self.current
        self.names = names | {name: trace.value for name, trace in bound.items()}
        self.current = bound["input"].value if "input" in bound else current
        self.bound, self.frame = bound, _TraceFrame()
        try:
            with tolerating_mistakes():  # The traced step may have run in an earlier release.
                run(self)
        except ExpressionError, RecursionError:
            return ValueTrace(UNKNOWN, text, self.frame.parts)
        finally:
            self.names, self.current = names, current
        return self.frame.parts[0]

    def trace_data(self, data: Any) -> ValueTrace:
        """Render the templates in a piece of step data, and return the trace of the result."""
        if isinstance(data, list):
            return assemble_trace([self.trace_data(item) for item in data], _source_text(data))
        if isinstance(data, dict):
            return assemble_trace(
                {key: self.trace_data(item) for key, item in data.items()}, _source_text(data)
            )
        if type(data) is not str or "{{" not in data:
            return ValueTrace(data)
        pieces = [
            ValueTrace(each) if isinstance(each, str) else self.trace_expression(each.text)
            for each in split_template(data)
        ]
        if len(pieces) == 1:
            return pieces[0]
        try:
            is_known = all(piece.value is not UNKNOWN for piece in pieces)
            return ValueTrace(
                "".join([to_template_text(piece.value) for piece in pieces]) if is_known else UNKNOWN,
                data,
                pieces,
            )
        except ExpressionError:
            return ValueTrace(UNKNOWN, data, pieces)

    def trace_name(self, name: str, value: Value) -> ValueTrace:
        """Return the trace of a bare name."""
        if name in self.bound:
            return self.bound[name]
        if name in self.names:
            return ValueTrace(value, path=(name,))
        return (
            self.bound["input"].part(name)
            if "input" in self.bound
            else ValueTrace(value, path=("input", name))
        )


def _source_text(data: Any) -> str:
    return json.dumps(data, ensure_ascii=False, default=to_template_text)[:_DATA_CHARS_MAX]


@lru_cache(_CACHE_MAX)
def _compile_traced(text: str) -> Closure:
    compile_expression(text)  # Enforces the limits, and raises errors with positions.
    return _TracingParser(text).parse()


_TraceBuilder = Callable[[TracingScope, Value, str, _TraceFrame], ValueTrace]
"""Builds a subexpression's trace from the scope, its value, its source text and its frame."""


class _TracingParser(ExpressionParser):
    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.starts: dict[Closure, int] = {}  # The first token of each tracing closure.

    def with_tracing(self, run: Closure, start: int, build_trace: _TraceBuilder) -> Closure:
        """Wrap the closure that was parsed from token `start` so that it records a trace, unless it already does."""
        if run in self.starts:
            return run
        text = self.text_since(start)

        def traced(scope: ExpressionScope) -> Value:
            assert isinstance(scope, TracingScope)
            outer, frame = scope.frame, _TraceFrame()
            scope.frame = frame
            try:
                value = run(scope)
            except ExpressionError:
                outer.parts.append(_trace_computed(scope, UNKNOWN, text, frame))
                raise
            finally:
                scope.frame = outer
            outer.parts.append(build_trace(scope, value, text, frame))
            return value

        self.starts[traced] = start
        return traced

    def parse(self) -> Closure:
        return self.with_tracing(super().parse(), 0, _trace_comparison)

    def choice(self) -> Closure:
        start = self.at
        return self.with_tracing(super().choice(), start, _trace_choice)

    def coalesce(self) -> Closure:
        start = self.at
        return self.with_tracing(super().coalesce(), start, _trace_choice)

    def any_of(self) -> Closure:
        start = self.at
        return self.with_tracing(super().any_of(), start, _trace_computed)

    def part(self, run: Closure, start: int, field: str | None, target: Closure) -> Closure:
        def build_trace(scope: TracingScope, value: Value, text: str, frame: _TraceFrame) -> ValueTrace:
            whole, *index = frame.parts
            key = field if field is not None else _key(whole.value, index[0].value)
            if not has_part(whole.value, key):
                return _trace_computed(scope, value, text, frame)
            return whole.part(key).selected_by(text, index)

        return self.with_tracing(run, start, build_trace)

    def node_reference(self) -> Closure | None:
        start, run = self.at, super().node_reference()
        if run is None:
            return None
        # Otherwise it is `node.1`, which no valid definition contains.
        is_named = self.tokens[start + 1].kind == "sign"
        step_id = self.references[-1].step_id if is_named else self.text_since(start + 1).removeprefix(".")
        return self.with_tracing(run, start, lambda _, value, *__: ValueTrace(value, path=("node", step_id)))

    def text_since(self, start: int) -> str:
        return self.text[self.tokens[start].position : self.tokens[self.at].position].strip()

    def secret_reference(self) -> Closure | None:
        start, run = self.at, super().secret_reference()
        if run is None:
            return None
        name = self.tokens[self.at - 1].value
        return self.with_tracing(run, start, lambda _, value, *__: ValueTrace(value, path=("secrets", name)))

    def primary(self) -> Closure:
        start, token = self.at, self.tokens[self.at]
        run = super().primary()
        if token.kind == "name" and token.value not in ("true", "false", "null"):
            return self.with_tracing(
                run, start, lambda scope, value, *_: scope.trace_name(token.value, value)
            )
        return self.with_tracing(run, start, _trace_collection if token.kind == "sign" else _trace_computed)

    def call(self, name: Any, receiver: Closure | None, receiver_text: str | None = None) -> Closure:
        start = self.at - 1 if receiver is None else self.starts[receiver]
        return self.with_tracing(
            super().call(name, receiver, receiver_text),
            start,
            lambda _, value, text, frame: trace_call(name.value, value, text, frame.parts, frame.calls),
        )

    def argument(self) -> Closure | LambdaFunction:
        found = super().argument()
        return (
            _TracingLambda(found.parameters, found.body, found.size)
            if isinstance(found, LambdaFunction)
            else found
        )


class _TracingLambda(LambdaFunction):
    """A traced lambda. It relies on functions calling it once per element of their first argument, in order."""

    __slots__ = ()

    def caller(self, scope: ExpressionScope) -> Callable[..., Value]:
        assert isinstance(scope, TracingScope)
        call, outer, bound = super().caller(scope), scope.frame, scope.bound

        def traced(*values: Value) -> Value:
            given = [outer.parts[0].part(len(outer.calls)), ValueTrace(float(len(outer.calls)), "index")]
            if len(values) == 3:  # `reduce` passes the accumulator first.
                given.insert(0, outer.calls[-1] if outer.calls else outer.parts[1])
            scope.bound = {**bound, **dict(zip(self.parameters, given[: len(values)], strict=False))}
            scope.frame = frame = _TraceFrame()
            try:
                return call(*values)
            finally:
                scope.bound, scope.frame = bound, outer
                outer.calls += frame.parts

        return traced


def _trace_computed(scope: TracingScope, value: Value, text: str, frame: _TraceFrame) -> ValueTrace:
    return ValueTrace(value, text, [*frame.parts[bool(frame.calls) :], *frame.calls])


def _trace_choice(scope: TracingScope, value: Value, text: str, frame: _TraceFrame) -> ValueTrace:
    """Trace `a ? b : c` or `a ?? b`, whose value is that of the last evaluated operand."""
    return frame.parts[-1].selected_by(text, frame.parts[:-1])


def _trace_comparison(scope: TracingScope, value: Value, text: str, frame: _TraceFrame) -> ValueTrace:
    """Trace a condition that starts with its operator, such as `> 5`."""
    current = scope.trace_name("input", scope.current)
    while has_part(current.value, "value"):
        current = current.part("value")
    return ValueTrace(value, text, [current, *frame.parts])


def _trace_collection(scope: TracingScope, value: Value, text: str, frame: _TraceFrame) -> ValueTrace:
    if len(value) != len(frame.parts):  # The object has a duplicate key.
        return _trace_computed(scope, value, text, frame)
    parts = frame.parts
    return assemble_trace(parts if isinstance(value, list) else dict(zip(value, parts, strict=True)), text)


def _key(whole: Value, index: Value) -> PathKey:
    if isinstance(whole, list) and isinstance(index, int | float):
        return int(index) + (len(whole) if index < 0 else 0)
    return index if type(index) is str else -1
