"""Replays pure steps: runs them with the current code and compares their outcomes with the recording."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from node.features.debugging.replay.outcomes import Outcome, diff_outcomes, recorded_outcome, routing_key
from node.features.debugging.replay.recording_index import StepVisit
from node.features.debugging.replay.requests import has_external_effect
from node.features.debugging.replay.requests.built_in import LOOPS
from node.features.debugging.replay.task_context import EFFECT, ReplayTaskContext
from node.features.debugging.replay.value_diff import SAME, ValueDiff, fields_counted_max, fields_max
from node.language import codec
from node.language.errors import StepFailed
from node.language.plan import StepPlan
from node.language.policies.node_labels import python_name
from node.language.steps.base import RunState, Suspend
from node.language.values import Value

_CLOCK_SHIFTS_S: Final = (-61.137, -0.413, 2.259, -3607.771)
"""The clock offsets used to find which parts of a function's result depend on the time."""


def replay_pure_step(
    task_context: ReplayTaskContext,
    step: StepPlan,
    inputs: Sequence[Value],
    state: RunState,
    visit: StepVisit | None,
) -> Outcome:
    """Run a pure step, report any differences, and return the outcome that the replay continues with."""
    is_python = bool(task_context.context.definition.python[step.index])
    task_context.check_masks(step, state, visit)
    if visit is not None and visit.is_interrupted and task_context.repeats_interruption(step, visit):
        task_context.stop("as in the recording", visit)
    if visit is not None and _had_effect(task_context, step, visit):
        task_context.report_difference(
            "asks_no_more",
            step,
            text=f"no longer sends a request; it was a step of type {_recorded_step(visit).type}",
        )
    task_context.used_placeholder, inexact_reads_before = False, task_context.inexact_reads
    got = task_context.run(step, inputs, state, is_python=is_python)
    if isinstance(got, StepFailed) and got.code == EFFECT:
        task_context.report_difference("effect_in_pure_step", step, text=got.text)
        task_context.stop(got.text)
    if visit is None or visit.kind == "waits":
        if task_context.is_past_recording():
            task_context.stop("the recorded execution did not get this far")
        if task_context.task.resume is None or step.type in LOOPS:
            task_context.report_difference("other_result", step, text="would run, but originally did not")
        return got
    if (timed_out := task_context.timed_out(step, visit)) is not None:
        return timed_out
    is_unchanged = step.index in visit.report.pairing.unchanged
    if task_context.is_redacted and not is_unchanged:
        found = SAME if visit.kind == "unknown" else _diff(visit, recorded_outcome(visit), got)
        task_context.report_difference(
            "other_result", step, found, "has changed, and read values that are not the real ones"
        )
    elif visit.kind == "gave" and _encoded(got) == visit.report.result.outputs[visit.step]:
        return got
    is_inexact = (
        task_context.used_placeholder
        or task_context.inexact_reads > inexact_reads_before
        or bool(getattr(step.step.data, "secrets", ()))
    )
    return _compare_with_recording(task_context, step, inputs, state, visit, got, is_inexact=is_inexact)


def _compare_with_recording(
    task_context: ReplayTaskContext,
    step: StepPlan,
    inputs: Sequence[Value],
    state: RunState,
    visit: StepVisit,
    got: Outcome,
    *,
    is_inexact: bool,
) -> Outcome:
    """Compare an outcome with the recorded one. `is_inexact` means the step read a value that is not
    recorded exactly.
    """
    function, error = task_context.context.definition.python[step.index], visit.report.result.error
    if visit.kind == "unknown":
        if visit.is_interrupted and error is not None:
            task_context.report_difference(
                "other_result",
                step,
                text=f"originally failed, but would not fail this way now: {error.message}",
            )
        elif not function and (found := _diff(visit, _control_run(task_context, visit, state), got)):
            task_context.report_difference("other_result", step, found)
        return got
    was = recorded_outcome(visit)
    found = _diff(visit, was, got)
    is_as_recorded = task_context.exact is not None and step.index in visit.report.pairing.unchanged
    if not found and is_inexact and is_as_recorded:  # it may quote a time, such as the `until` of a delay
        return task_context.use_recorded(step, visit, was, state, got)
    if not found:
        task_context.exact = None if visit.kind == "gave" else task_context.exact
        return task_context.use_recorded(step, visit, was, state) if visit.kind == "failed" else got
    if function:
        request = task_context.build_request(step, inputs, state)
        has_same_arguments = task_context.compare_request(
            step, visit, request, state, exactly=True
        ).is_response_valid
        if has_same_arguments and is_inexact:
            found = _clock_independent_diff(task_context, step, inputs, state, was, got)
        if not found:
            task_context.context.session.findings.not_run[function] = None
            return task_context.use_recorded(step, visit, was, state)
        exact = task_context.exact
        text = "returns a different result for the same arguments" if has_same_arguments else ""
        follows = has_same_arguments and task_context.is_redacted
        if follows and task_context.has_masks:
            text = "cannot be compared, because its arguments or its result are masked"
        task_context.report_difference(
            "not_repeatable" if has_same_arguments else "other_result",
            step,
            found,
            text,
            follows_recording=follows,
        )
        if not follows:
            return got
        task_context.exact = exact
        return task_context.use_recorded(step, visit, was, state)
    if is_inexact or task_context.is_redacted:
        found = SAME if is_as_recorded else _diff(visit, _control_run(task_context, visit, state), got)
        if not found:
            if task_context.context.session.has_placeholders and routing_key(was) != routing_key(got):
                exact = task_context.exact
                task_context.report_difference(
                    "other_result",
                    step,
                    text="would take another branch with the placeholder values; the replay follows the "
                    "recording",
                )
                task_context.exact = exact
            return task_context.use_recorded(step, visit, was, state, got)
    task_context.report_difference("other_result", step, found)
    return got


def _clock_independent_diff(
    task_context: ReplayTaskContext,
    step: StepPlan,
    inputs: Sequence[Value],
    state: RunState,
    was: Outcome,
    got: Outcome,
) -> ValueDiff:
    """Return the differences that do not depend on the clock, or none if the function also read placeholders."""
    if (
        task_context.used_placeholder
        or task_context.is_redacted
        or bool(getattr(step.step.data, "secrets", ()))
    ):
        return SAME
    clock_time, left = task_context.clock_time, list(diff_outcomes(was, got, {}, fields_counted_max).fields)
    for shift_s in _CLOCK_SHIFTS_S:
        task_context.clock_time = clock_time + shift_s
        moved = diff_outcomes(
            got, task_context.run(step, inputs, state, is_python=True), {}, fields_counted_max
        )
        places = {each.place for each in moved.fields}
        prefixes = {outer for place in places for outer in _path_prefixes(place)}
        left = [
            each
            for each in left
            if each.place not in prefixes and places.isdisjoint(_path_prefixes(each.place))
        ]
        if moved.more or not left:
            left = []
            break
    task_context.clock_time = clock_time
    return ValueDiff(tuple(left[:fields_max]), len(left[fields_max:]))


def _path_prefixes(place: str) -> list[str]:
    """Return a field path and all paths that contain it."""
    return ["", *[place[:at] for at, char in enumerate(place) if char in ".["], place]


def _control_run(task_context: ReplayTaskContext, visit: StepVisit, state: RunState) -> Outcome:
    """Run the old step on the recorded values, but with the replay's clock, masks and signed links."""

    def run(step: StepPlan, inputs: Sequence[Value], then: RunState) -> Outcome:
        old = visit.report.pairing.old
        if (
            python_name(step.step, old.language_version)
            or step.step_type is None
            or step.effect not in ("pure", "wait")
        ):
            return recorded_outcome(visit) if visit.kind != "unknown" else None
        return task_context.run(step, inputs, then)

    return task_context.with_recorded_step(visit, state, run)


def _recorded_step(visit: StepVisit) -> StepPlan:
    return visit.report.pairing.old.steps[visit.step]


def _had_effect(task_context: ReplayTaskContext, step: StepPlan, visit: StepVisit) -> bool:
    """Return whether the step replaces one of another type that read, wrote or waited."""
    pairing = visit.report.pairing
    if step.index in pairing.unchanged or step.index in task_context.context.definition.effect_steps:
        return False
    was = _recorded_step(visit)
    name = python_name(was.step, pairing.old.language_version) or was.type
    return name != (task_context.context.definition.python[step.index] or step.type) and has_external_effect(
        pairing.old, was
    )


def _diff(visit: StepVisit, was: Outcome, got: Outcome) -> ValueDiff:
    return diff_outcomes(was, got, visit.report.pairing.renamed)


def _encoded(outcome: Outcome) -> bytes | None:
    return None if isinstance(outcome, StepFailed | Suspend) else codec.encode(outcome)
