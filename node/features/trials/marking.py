"""A trial is marked as its drawing is, and as the executions are that it takes values from.

Its definition declares no inputs, and what its steps are given may be computed of anything: that has all classes.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from node.api.server import Call
from node.cluster.payloads.questions import GetMarks
from node.errors import RequestInvalid
from node.features.trials.messages import Derived, RunOutline
from node.values.marking import both, classes_in
from node.values.references import fields_of, text_of_element
from workflow.messages import Marks
from workflow.trials.given import PREFIX


async def marks_of_trial(
    call: Call, trial: Derived, runs: Sequence[RunOutline], draft_of: str
) -> Marks | None:
    """By which its inputs are sealed; None: nothing is marked."""
    marks, tenant = trial.marks, call.caller.tenant
    if marks is not None and not (marks.subjects or marks.inputs) and call.node.level() < 8:
        marks = None  # until then a `class` at a step is an editor's key
    if call.node.opening.may_have_marks(tenant, or_unheard=True):
        with suppress(RequestInvalid):  # the start says it, with the places of the drawing
            marks = both(
                marks, await call.ask(GetMarks(tenant, trial.definition, draft_of or trial.workflow_id, None))
            )
    for run in runs:
        marks = both(marks, run.marks)
    if marks is None:
        return None
    every = classes_in(marks)
    names = [text_of_element(name) or "" for name, _ in fields_of(trial.inputs) or ()]
    return Marks(marks.subjects, marks.inputs | {name: every for name in names if name.startswith(PREFIX)})
