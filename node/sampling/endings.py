"""The execution of a trial on a sample, as its verdict needs it. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from node.coordinator.engine import ExecutionView
from workflow.level2.control import caught_error
from workflow.messages import StepError
from workflow.trials.verdicts import Ended, StepRun, error_of
from workflow.values import Value

Results = Mapping[tuple[str, tuple[int, ...]], bytes]
"""By step and path. The history has no values of the steps in loops."""


def ended_of(
    view: ExecutionView, results: Results, opened: Callable[[bytes], Value], text: Callable[[str], str] = str
) -> Ended:
    """`view`: with its steps. `opened` and `text` give values and the texts of errors as they are to be read."""

    def told(error: StepError) -> StepError:
        return replace(error, message=text(error.message))

    runs = {key: _run_of(*key, opened(value)) for key, value in results.items()}
    for step in view.steps or ():
        known = runs.get((step.id, step.path))
        if step.status == "failed" and step.error is not None:
            known = StepRun(step.id, step.path, "failed", error=error_of(told(step.error)))
        if known is not None:
            runs[step.id, step.path] = replace(known, attempts=max(step.attempt, 1))
    return Ended(
        view.status,
        None if view.final_output is None else opened(view.final_output),
        None if view.error is None else told(view.error),
        list(runs.values()),
    )


def _run_of(step: str, path: tuple[int, ...], value: Value) -> StepRun:
    error = caught_error(value)
    if error is None or value["failed_step"] != step:
        return StepRun(step, path, "completed", value)
    failure = StepError(str(error.get("code")), str(error.get("message")), step)
    return StepRun(step, path, "failed", error=error_of(failure))
