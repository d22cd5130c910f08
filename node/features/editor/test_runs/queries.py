"""What is asked of an execution whose values a drawing is tried on."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.permissions import Permission
from node.caller import current_caller
from node.cluster.rpc.queries import Query
from node.coordinator.engine import TEST_RUN_TAG
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.leader.security.classification import classes_of_inputs, classification_of
from node.coordinator.state.state import Execution, State
from node.features.editor.test_runs.sample_runs.queries import GetVerdict as GetVerdict  # for discovery
from node.language.messages import ControlPlan, WorkflowClassification
from node.language.mocks.provided_results import PREFIX
from node.values.fields import BigValue, Plain
from node.values.references import REFERENCE_MARKER, fields_of, object_of, text_of_element

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class SourceExecutionValues(Struct, frozen=True, array_like=True):
    """`types`: of the steps that have a result, if nothing else was asked for. The rest as far as it was.
    `kept_from_viewers`: its workflow, if rules hide that from viewers who would see a trial."""

    types: dict[str, str]
    tags: dict[str, str]
    results: dict[str, BigValue]
    inputs: BigValue | None
    definition: Plain
    hidden_from_viewers: str = msgspec.field(default="", name="kept_from_viewers")
    classification: WorkflowClassification | None = msgspec.field(
        default=None, name="marks"
    )  # the classes of its inputs; all that it has stand as those of a step ""
    row: Plain = b""  # of its keys, while it has any


class GetSourceExecutionValues(Query[SourceExecutionValues], frozen=True):
    """Some of what an execution has recorded: so nothing else is opened. Raises NotFound."""

    method = "engine.values"
    asked_by = "any node"
    execution_id: str
    steps: tuple[str, ...] = ()
    inputs: bool = False
    definition: bool = False
    is_whole: bool = False  # masks will not do: `ask` raises Forbidden

    async def execute(self, leader: Coordinator) -> SourceExecutionValues:
        x, plan = await leader.live_or_ended(self.execution_id)
        requested, outputs = set(self.steps), sorted(x.outputs.items())
        is_outline = not (requested or self.inputs or self.definition)
        return SourceExecutionValues(
            {plan.step_ids[step]: plan.step_types[step] for step, _ in outputs if is_outline},
            x.tags,
            {plan.step_ids[step]: value for step, value in outputs if plan.step_ids[step] in requested},
            _without_provided(x.context) if self.inputs and x.context is not None else None,
            await leader.fetch_plan(x.plan) if self.definition else b"",
            x.workflow_id if is_outline and _is_hidden_from_viewers(leader, x.workflow_id) else "",
            *_classification_of(leader.state, x, plan),
        )


def _classification_of(
    state: State, x: Execution, plan: ControlPlan
) -> tuple[WorkflowClassification | None, bytes]:
    row = state.key_rows.get(x.key_rows[0]) if x.key_rows else None
    if not x.key_rows or row is None or not row.classes:
        return None, b""
    inputs = classes_of_inputs(
        classification_of(state, x.tenant, x.workflow_id, plan) or WorkflowClassification(), x, row.classes
    )
    if TEST_RUN_TAG in x.tags:  # its definition does not say them, and a reference does not show them
        big = [name for name, value in fields_of(x.context or b"\x80") or () if REFERENCE_MARKER in value]
        inputs |= {text_of_element(name) or "": row.classes for name in big}
    return WorkflowClassification((), inputs, {"": row.classes}), x.key_rows[0]


def _is_hidden_from_viewers(leader: Coordinator, workflow_id: str) -> bool:
    """Asked of a viewer who is in no group and whom no rule names: not everybody who might come is known."""
    caller = current_caller()
    if caller is None or not caller.asks:
        return False
    viewer = replace(caller, subject="jwt:(any)", method="jwt", role="viewer", everywhere=False, groups=())
    sees = [
        leader.authorizer.verdict(viewer, Permission.READ, thing).answer == "yes"
        for thing in (workflow_of(workflow_id), INLINE_WORKFLOW)
    ]
    return sees == [False, True]


def _without_provided(inputs: bytes) -> bytes:
    fields = fields_of(inputs)
    if fields is None:
        return inputs
    return object_of([field for field in fields if not (text_of_element(field[0]) or "").startswith(PREFIX)])
