"""Decides whether starting a failed loop from its beginning could repeat a write."""

from __future__ import annotations

from typing import Final

from node.coordinator.run.retries.retry_tracking import is_lost
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, LoopBody, Scope, SegmentPhase
from node.coordinator.state.executions.program import Program
from node.language.messages import StepError

CANNOT_CONTINUE: Final = "cannot_continue"
"""The error code of a step that is not run again, because that could repeat a write."""
LOOP_HAS_WRITTEN: Final = (
    "writes in this loop may have taken effect, and other items would send them again; redrive it without an edit, "
    "resolve it, or fork the execution"
)


def is_loop(program: Program, segment: int) -> bool:
    """Return whether the segment starts with a loop step. The body of an approval's reminders is not a loop."""
    body = program.segments[segment].body
    return body is not None and body not in program.reminders


def would_repeat(x: Execution, program: Program, scope: Scope, segment: int) -> bool:
    """Return whether the segment is a failed loop in which a step with an effect may have run."""
    if not program.has_effects[segment] or not is_loop(program, segment):
        return False
    progress = scope.kept.get(segment) if scope.kept else None
    if progress is not None:
        if progress.outcome or progress.items_before or any(progress.results):
            return True
        if any(
            body.doubts or has_finished_effects(program, body) for body in (progress.begun or {}).values()
        ):
            return True
    return is_lost(x, program, segment, scope.path)


def has_finished_effects(program: Program, body: LoopBody) -> bool:
    """Return whether a step with an effect has finished in this iteration, or may have in a loop inside it."""
    return any(
        body.phases[program.local[segment]] & PHASE_MASK == SegmentPhase.DONE or segment in (body.kept or ())
        for segment in program.bodies[body.body].segments
        if program.has_effects[segment]
    )


def lost_progress(step: str) -> StepError:
    """Return the error of a loop that does not run again because its progress is not known."""
    return _cannot_continue(step, "the record of its finished iterations is incomplete")


def changed_items(step: str) -> StepError:
    """Return the error of a loop that does not run again because it has computed other items."""
    return _cannot_continue(step, "its items differ from those of the failed attempt")


def _cannot_continue(step: str, reason: str) -> StepError:
    text = (
        f"step {step} cannot continue its loop without the risk of repeating writes, because {reason}. Fork the "
        "execution at the step that failed (`thaiyyal-node executions fork ID STEP --path INDEX`), or supply the "
        "loop's result"
    )
    return StepError(CANNOT_CONTINUE, text, step, retryable=False)
