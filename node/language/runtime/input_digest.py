"""What a step that reads asks for: its data with the templates filled in, and what it takes of its edges.

Neither the execution nor results that the step does not look at count, so equal digests mean an equal question. Secrets
count by their names: no digest tells of one. A digest has no key, and is kept nowhere: the leader makes the hash of it
that is recorded (node/coordinator/leader/input_hashes.py).
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from msgspec import Struct

from node.language import codec
from node.language.errors import WorkflowError
from node.language.plan import Plan, StepPlan
from node.language.steps.base import RunState, Services
from node.language.v2.expressions.scope import ExpressionError, SampleSecrets
from node.language.v2.expressions.templates import StepData
from node.language.v2.steps.expression_steps import scope_of

_DIGEST_BYTES: Final = 16
_DATA_ONLY_STEP_TYPES: Final = frozenset({"http", "analytics"})


class EdgeInputUsage(Struct, frozen=True):
    """What a function gets of its step's edges: `none`, `first` or `all`. `field`: the one of its data that it gets in
    their place where no edge leads to it."""

    inputs: str
    field: str = ""


def edge_input_usage_by_step(plan: Plan) -> dict[str, EdgeInputUsage]:
    """By id, of the steps of users and packages whose function is known."""
    return {step.id: usage for step in plan.steps if (usage := _edge_input_usage(plan, step)) is not None}


def _edge_input_usage(plan: Plan, step: StepPlan) -> EdgeInputUsage | None:
    step_type = plan.definition.type_of(step.step)
    parameters = None if step_type is None else step_type.parameters
    return None if parameters is None else EdgeInputUsage(parameters.inputs, parameters.input_field)


def compute_input_digest(plan: Plan, step: StepPlan, state: RunState, services: Services) -> str:
    """Of a step that has just run, or failed; in hex. Empty: it cannot be told, or the step is a built-in one that
    asks nobody, whatever its policy calls it."""
    usage, inputs = _edge_input_usage(plan, step), step.inputs_of(step.sources, state.results)
    if inputs is None or (usage is None and step.type not in _DATA_ONLY_STEP_TYPES):
        return ""
    taken = "none" if usage is None else usage.inputs
    data = step.step.data
    try:
        if isinstance(data, StepData) and data.template is not None:
            scope = scope_of(inputs, state, services)
            scope.secrets = SampleSecrets()
            data = {**data, **data.template.fill(scope)}
        edge_inputs = inputs if taken == "all" else inputs[:1] if taken == "first" else []
        request = codec.encode([step.id, step.type, dict(data or {}), edge_inputs])
    except (ExpressionError, WorkflowError, RecursionError):
        return ""
    return blake2b(request, digest_size=_DIGEST_BYTES).hexdigest()
