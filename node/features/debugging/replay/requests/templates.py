"""Renders the templates in a step's data as the step would, but without secret values.

A secret is replaced by its name. If an expression needs the real value, as `parse_json(secrets.key).id` does, its
result is replaced by a digest of the expression and its other inputs.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from node.features.debugging.replay.requests.services import SECRET_PREFIX
from node.language.errors import StepFailed
from node.language.steps.base import RunState, Services, Step, StepType
from node.language.v2.expressions.grammar import CompiledExpression, references_in
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.expressions.templates import (
    StepData,
    compile_template,
    split_template,
    to_template_text,
)
from node.language.v2.shapes import StepShape, rendered_data_problem
from node.language.v2.step_types import SHAPES, shape_of, with_templates
from node.language.v2.steps.expression_steps import scope_of
from node.language.values import Value, to_json

_OPEN: Final = StepShape(open=True)
_ITS_DATA: Final = StepType("", (), "pure", lambda step, *_: step.data or {})
_FILLS: Final = {name: with_templates(_ITS_DATA, shape).run for name, shape in SHAPES.items()}
_FILLS_OPEN: Final = with_templates(_ITS_DATA, _OPEN).run


class RenderedStepData(NamedTuple):
    """A step's rendered data.

    `unknown` holds non-string fields that come from a secret, such as the whole of `headers`. They are not in `data`.
    """

    data: Mapping[str, Any]
    unknown: Mapping[str, Value]


def render_step_data(
    step: Step, inputs: Sequence[Value], state: RunState, services: Services, code: Collection[str] = ()
) -> RenderedStepData:
    """Render a step's data. `code` names the function's fields that take no templates. Raises `StepFailed`."""
    data = step.data
    if not isinstance(data, StepData) or data.template is None:
        return RenderedStepData(data or {}, {})
    shape = shape_of(step)
    fill = _FILLS_OPEN if shape is None else _FILLS[step.type]
    try:
        found: Any = fill(step, inputs, state, services)
        return RenderedStepData(found, {})
    except StepFailed:
        if not data.secrets:
            raise
    try:
        values = _render_without_secrets(dict(data), scope_of(inputs, state, services), {"label", *code})
    except ExpressionError as error:
        raise StepFailed(f"{step.type}: {error}", code="expression", retryable=False) from None
    unknown = {}
    for name in list(values):
        problem = rendered_data_problem(shape or _OPEN, {name: values[name]})
        if problem is not None and not _reads_secret(data[name]):
            raise StepFailed(f"{step.type}: {problem}", code="invalid_data", retryable=False)
        if problem is not None:
            unknown[name] = values.pop(name)
    return RenderedStepData(values, unknown)


def _reads_secret(written: Value) -> bool:
    template = compile_template(written)
    return template is not None and any(expression.secrets for expression in template.expressions)


def _render_without_secrets(written: Value, scope: ExpressionScope, fixed: Collection[str]) -> Value:
    if isinstance(written, list):
        return [_render_without_secrets(item, scope, ()) for item in written]
    if isinstance(written, dict):
        return {
            name: item
            if name in fixed
            else _render_without_secrets(item, scope, fixed if name == "args" else ())
            for name, item in written.items()
        }
    if type(written) is not str or "{{" not in written:
        return written
    values = [piece if isinstance(piece, str) else _value(piece, scope) for piece in split_template(written)]
    return values[0] if len(values) == 1 else "".join(map(to_template_text, values))


def _value(expression: CompiledExpression, scope: ExpressionScope) -> Value:
    try:
        return expression.evaluate(scope)
    except ExpressionError:
        if not expression.secrets:
            raise
    text, end, parts, read = expression.text, 0, [], []
    for step_id, start, stop in references_in(text):  # hash the steps' results, not their IDs
        parts.append(text[end:start])
        read.append(scope.nodes.get(step_id))
        end = stop
    read += [scope.names.get(name, scope.current) for name in sorted(expression.names)]
    canonical = json.dumps(["".join([*parts, text[end:]]), to_json(read)], sort_keys=True)
    digest = hashlib.sha256(canonical.encode()).hexdigest()[:16]
    return f"{SECRET_PREFIX}{', '.join(sorted(expression.secrets))}, computed with {digest}]"
