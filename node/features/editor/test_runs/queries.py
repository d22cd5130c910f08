"""The leader query that reads an execution's values for previews and test runs."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import current_caller
from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.permissions import Permission
from node.cluster.classified_data import classified_data
from node.cluster.rpc.queries import Query
from node.coordinator.engine import TEST_RUN_TAG
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.state import State
from node.features.editor.test_runs.sample_runs.queries import GetVerdict as GetVerdict  # for discovery
from node.language.messages import ControlPlan, WorkflowClassification
from node.language.mocks.provided_results import PREFIX
from node.values.fields import BigValue, Plain
from node.values.references import REFERENCE_MARKER, fields_of, object_of, text_of_element

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class SourceExecutionValues(Struct, frozen=True, array_like=True):
    """The requested parts of an execution.

    If no part was requested, `types` maps each step that has a result to its type. `hidden_from_viewers` is the
    workflow ID if policies hide the workflow from viewers who could see a test run.
    """

    types: dict[str, str]
    tags: dict[str, str]
    results: dict[str, BigValue]
    inputs: BigValue | None
    definition: Plain
    hidden_from_viewers: str = msgspec.field(default="", name="kept_from_viewers")
    # the data classes of its inputs; all its data classes are listed under the step ""
    classification: WorkflowClassification | None = msgspec.field(default=None, name="marks")
    row: Plain = b""  # its key row, while it has keys


class GetSourceExecutionValues(Query[SourceExecutionValues], frozen=True):
    """Returns selected values of an execution, so that nothing else is decrypted. Raises `NotFound`."""

    method = "engine.values"
    allowed_callers = "any node"
    execution_id: str
    steps: tuple[str, ...] = ()
    inputs: bool = False
    definition: bool = False
    is_whole: bool = False  # raise `Forbidden` instead of masking values

    async def execute(self, leader: Coordinator) -> SourceExecutionValues:
        x, plan = await leader.executions.live_or_ended(self.execution_id)
        requested, outputs = set(self.steps), sorted(x.outputs.items())
        is_outline = not (requested or self.inputs or self.definition)
        return SourceExecutionValues(
            {plan.step_ids[step]: plan.step_types[step] for step, _ in outputs if is_outline},
            x.tags,
            {plan.step_ids[step]: value for step, value in outputs if plan.step_ids[step] in requested},
            _without_provided(x.context) if self.inputs and x.context is not None else None,
            await leader.definitions.fetch_plan(x.plan) if self.definition else b"",
            x.workflow_id if is_outline and _is_hidden_from_viewers(leader, x.workflow_id) else "",
            *_classification_of(leader.state, x, plan),
        )


def _classification_of(
    state: State, x: Execution, plan: ControlPlan
) -> tuple[WorkflowClassification | None, bytes]:
    row = classified_data(state).key_row(state, x.key_rows[0]) if x.key_rows else None
    if not x.key_rows or row is None or not row.classes:
        return None, b""
    inputs = classified_data(state).input_classes(state, x, plan, row)
    # neither a test run's definition nor a payload reference shows the data classes
    if TEST_RUN_TAG in x.tags:
        big = [name for name, value in fields_of(x.context or b"\x80") or () if REFERENCE_MARKER in value]
        inputs |= {text_of_element(name) or "": row.classes for name in big}
    return WorkflowClassification((), inputs, {"": row.classes}), x.key_rows[0]


def _is_hidden_from_viewers(leader: Coordinator, workflow_id: str) -> bool:
    """Return whether a viewer can read inline workflows but not this workflow.

    Not all users are known in advance, so this tests a viewer who is in no group and whom no policy names.
    """
    caller = current_caller()
    if caller is None or not caller.permission:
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
