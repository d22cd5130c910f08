"""Derives a test run's data classification from its workflow and from its source executions.

Its definition declares no inputs. Provided step values may be computed from anything, so they get all data classes.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from node.api.call import Call
from node.cluster.payloads.queries import GetInputClassification
from node.errors import RequestInvalid
from node.features.editor.test_runs.messages import EncodedTestRun, RunOutline
from node.language.messages import WorkflowClassification
from node.language.mocks.provided_results import PREFIX
from node.values.classified_inputs import classes_in, merge_classifications
from node.values.references import fields_of, text_of_element


async def classify_test_run(
    call: Call, test_run: EncodedTestRun, runs: Sequence[RunOutline], draft_of: str
) -> WorkflowClassification | None:
    """Return the classification used to encrypt the test run's inputs, or None if nothing is classified."""
    classification, tenant = test_run.classification, call.caller.tenant
    if call.node.opening.may_have_marks(tenant, or_unheard=True):
        with suppress(RequestInvalid):  # starting it reports the error, with paths in the user's workflow
            classification = merge_classifications(
                classification,
                await call.call_leader(
                    GetInputClassification(
                        tenant, test_run.definition, draft_of or test_run.workflow_id, None
                    )
                ),
            )
    for run in runs:
        classification = merge_classifications(classification, run.classification)
    if classification is None:
        return None
    all_classes = classes_in(classification)
    names = [text_of_element(name) or "" for name, _ in fields_of(test_run.inputs) or ()]
    return WorkflowClassification(
        classification.subjects,
        classification.inputs | {name: all_classes for name in names if name.startswith(PREFIX)},
    )
