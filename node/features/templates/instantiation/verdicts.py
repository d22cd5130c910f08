"""Checks whether a merged workflow passes its template's samples. They run in-process and send nothing.

Samples are written for the template's default values. A difference that is caused only by the user's answers is not a
failure. It is recognized by running the unedited template with those answers.
"""

from __future__ import annotations

from typing import NamedTuple

from node.features.editor.test_runs.planning.verdicts import SampleVerdict
from node.features.editor.test_runs.sample_runs.local import run_sample
from node.features.templates.format.requirements import steps_in
from node.features.templates.format.template import Template, Tree
from node.language.definition import LoadError


class MergeVerdict(NamedTuple):
    """The result of one sample. `why` explains a failure, or a pass with an unexpected result."""

    passed: bool
    why: str = ""


def check_merged_workflow(
    template: Template, plain: Tree, merged: Tree, results: Tree
) -> dict[str, MergeVerdict]:
    """Return the verdict for each sample.

    `plain` is the template with the answers filled in. `results` mocks the steps that the user added, and overrides
    results that are pinned in the workflow.
    """
    ids = _ids(merged)
    pins = merged.get("_samples")
    pinned = pins.get("results") if isinstance(pins, dict) else None
    own = {id: pinned[id] for id in ids - _ids(plain) if isinstance(pinned, dict) and id in pinned} | results
    found = {}
    for name, sample in template.samples.items():
        written = sample.get("results")
        applicable = (
            {id: each for id, each in written.items() if id in ids} if isinstance(written, dict) else {}
        )
        try:
            outcome = run_sample(merged, sample | {"results": applicable | own})
            found[name] = (
                MergeVerdict(True) if outcome.passed else _explain_failure(outcome, template, plain, sample)
            )
        except LoadError as error:
            found[name] = MergeVerdict(False, error.text)
    return found


def _explain_failure(outcome: SampleVerdict, template: Template, plain: Tree, sample: Tree) -> MergeVerdict:
    why = "; ".join(f"{each.place}: {each.message}" for each in outcome.differences[:5]) or outcome.status
    with_answers, with_defaults = run_sample(plain, sample), run_sample(template.workflow, sample)
    is_by_answers = (
        with_defaults.passed
        and _end_state(outcome) == _end_state(with_answers)
        and (
            outcome.status in (with_defaults.status, "completed")
            or _end_state(outcome)[1] == "sample_missing"
        )
        and all(each in with_answers.differences for each in outcome.differences)
    )
    return (
        MergeVerdict(True, f"because of your parameter values: {why}")
        if is_by_answers
        else MergeVerdict(False, why)
    )


def _end_state(outcome: SampleVerdict) -> tuple[str, object, object]:
    error = outcome.error or {}
    return outcome.status, error.get("code"), error.get("node")


def _ids(workflow: Tree) -> set[str]:
    return {str(step.get("id")) for step in steps_in(workflow)}
