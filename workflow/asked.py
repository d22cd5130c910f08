"""What a step that reads asks for: its data with the templates filled in, and what it takes of its edges.

Neither the execution nor results that the step does not look at count, so equal digests mean an equal question. Secrets
count by their names: no digest tells of one. A digest has no key, and is kept nowhere: the leader makes the hash of it
that is recorded (node/coordinator/leader/input_hashes.py).
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from msgspec import Struct

from workflow import codec
from workflow.errors import WorkflowError
from workflow.level2.evaluate import scope_of
from workflow.level2.scope import ExpressionError, SampleSecrets
from workflow.level2.templates import Data
from workflow.plan import Plan, StepPlan
from workflow.steps.base import RunState, Services

_DIGEST_BYTES: Final = 16
_OF_DATA_ALONE: Final = frozenset({"http", "analytics"})


class Takes(Struct, frozen=True):
    """What a function gets of its step's edges: `none`, `first` or `all`. `field`: the one of its data that it gets in
    their place where no edge leads to it."""

    inputs: str
    field: str = ""


def takes_of(plan: Plan) -> dict[str, Takes]:
    """By id, of the steps of users and packages whose function is known."""
    return {step.id: takes for step in plan.steps if (takes := _takes(plan, step)) is not None}


def _takes(plan: Plan, step: StepPlan) -> Takes | None:
    own = plan.definition.type_of(step.step)
    known = None if own is None else own.parameters
    return None if known is None else Takes(known.inputs, known.input_field)


def digest_of(plan: Plan, step: StepPlan, state: RunState, services: Services) -> str:
    """Of a step that has just run, or failed; in hex. Empty: it cannot be told, or the step is a built-in one that
    asks nobody, whatever its policy calls it."""
    takes, inputs = _takes(plan, step), step.inputs_of(step.sources, state.results)
    if inputs is None or (takes is None and step.type not in _OF_DATA_ALONE):
        return ""
    taken = "none" if takes is None else takes.inputs
    data = step.step.data
    try:
        if isinstance(data, Data) and data.template is not None:
            scope = scope_of(inputs, state, services)
            scope.secrets = SampleSecrets()
            data = {**data, **data.template.fill(scope)}
        brought = inputs if taken == "all" else inputs[:1] if taken == "first" else []
        asked = codec.encode([step.id, step.type, dict(data or {}), brought])
    except (ExpressionError, WorkflowError, RecursionError):
        return ""
    return blake2b(asked, digest_size=_DIGEST_BYTES).hexdigest()
