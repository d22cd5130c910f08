"""Whether a merged workflow passes the samples of its template. They run in this process, and so can send nothing.

Samples are written for the template's own values. What the answers alone change in a result is no fault: it is found by
running the template with just these.
"""

from __future__ import annotations

from typing import NamedTuple

from node.sampling.local import run_sample
from workflow.definition import LoadError
from workflow.templates.needs import steps_in
from workflow.templates.template import Template, Tree
from workflow.trials.verdicts import Outcome


class Verdict(NamedTuple):
    """`why`: it has not passed, or has with another result than the sample expects."""

    passed: bool
    why: str = ""


def verdicts_of(template: Template, plain: Tree, merged: Tree, results: Tree) -> dict[str, Verdict]:
    """By sample. `plain`: the template with the answers. `results`: for steps of the person's own, before those that
    are pinned in the workflow."""
    ids = _ids(merged)
    pins = merged.get("_samples")
    pinned = pins.get("results") if isinstance(pins, dict) else None
    own = {id: pinned[id] for id in ids - _ids(plain) if isinstance(pinned, dict) and id in pinned} | results
    found = {}
    for name, sample in template.samples.items():
        written = sample.get("results")
        kept = {id: each for id, each in written.items() if id in ids} if isinstance(written, dict) else {}
        try:
            outcome = run_sample(merged, sample | {"results": kept | own})
            found[name] = Verdict(True) if outcome.passed else _verdict(outcome, template, plain, sample)
        except LoadError as error:
            found[name] = Verdict(False, error.text)
    return found


def _verdict(outcome: Outcome, template: Template, plain: Tree, sample: Tree) -> Verdict:
    why = "; ".join(f"{each.place}: {each.message}" for each in outcome.differences[:5]) or outcome.status
    answered, as_it_is = run_sample(plain, sample), run_sample(template.workflow, sample)
    is_by_answers = (
        as_it_is.passed
        and _ending(outcome) == _ending(answered)
        and (outcome.status in (as_it_is.status, "completed") or _ending(outcome)[1] == "sample_missing")
        and all(each in answered.differences for each in outcome.differences)
    )
    return Verdict(True, f"by your answers: {why}") if is_by_answers else Verdict(False, why)


def _ending(outcome: Outcome) -> tuple[str, object, object]:
    error = outcome.error or {}
    return outcome.status, error.get("code"), error.get("node")


def _ids(workflow: Tree) -> set[str]:
    return {str(step.get("id")) for step in steps_in(workflow)}
