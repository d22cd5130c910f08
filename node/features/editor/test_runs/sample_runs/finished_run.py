"""Converts the execution of a sample run to the form that its verdict is computed from. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from node.coordinator.engine import ExecutionView
from node.features.editor.test_runs.planning.verdicts import (
    FinishedSampleRun,
    SampleStepRun,
    comparable_error,
)
from node.language.messages import StepError
from node.language.v2.steps.control import caught_error
from node.language.values import Value

Results = Mapping[tuple[str, tuple[int, ...]], bytes]
"""Encoded results by (step ID, loop path). The history has no values for steps inside loops."""


def read_finished_run(
    view: ExecutionView, results: Results, decode: Callable[[bytes], Value], text: Callable[[str], str] = str
) -> FinishedSampleRun:
    """Combine an execution view, which must include its steps, with the step results.

    `decode` and `text` convert stored values and error messages to their readable form.
    """

    def readable_error(error: StepError) -> StepError:
        return replace(error, message=text(error.message))

    runs = {key: _run_of(*key, decode(value)) for key, value in results.items()}
    for step in view.steps or ():
        known = runs.get((step.id, step.path))
        if step.status == "failed" and step.error is not None:
            known = SampleStepRun(
                step.id, step.path, "failed", error=comparable_error(readable_error(step.error))
            )
        if known is not None:
            runs[step.id, step.path] = replace(known, attempts=max(step.attempt, 1))
    return FinishedSampleRun(
        view.status,
        None if view.final_output is None else decode(view.final_output),
        None if view.error is None else readable_error(view.error),
        list(runs.values()),
    )


def _run_of(step: str, path: tuple[int, ...], value: Value) -> SampleStepRun:
    error = caught_error(value)
    if error is None or value["failed_step"] != step:
        return SampleStepRun(step, path, "completed", value)
    failure = StepError(str(error.get("code")), str(error.get("message")), step)
    return SampleStepRun(step, path, "failed", error=comparable_error(failure))
