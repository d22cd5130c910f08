"""Describes an execution's compensations, `finally` steps and restarts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from thaiyyal.models import CleanupStep, Event, Execution

_SHOWN_MAX: Final = 10


def cleanup_lines(execution: Execution) -> Iterator[str]:
    """Yield the lines about the cleanup and the restarts of an execution. Most executions have none."""
    if execution.restarted_from:
        yield f"restarted from {execution.restarted_from}"
    if execution.restarted_as:
        yield f"restarted as {execution.restarted_as}"
    cleanup = execution.cleanup
    if cleanup is None:
        return
    if cleanup.compensation != "none" and (cleanup.compensated or cleanup.remaining or cleanup.failures):
        counts = f"{cleanup.compensated} compensated, {cleanup.remaining} remaining"
        now = f", now {_names([cleanup.running])}" if cleanup.running else ""
        yield f"undo      {cleanup.compensation}: {counts}{now}"
    if cleanup.finally_status != "none":
        yield f"finally   {cleanup.finally_status}"
    if cleanup.in_doubt:
        yield f"blocked   by in-doubt writes: {_names(cleanup.in_doubt)}"
    for failure in cleanup.failures[:_SHOWN_MAX]:
        state = f"dead letter {failure.dead_letter}" if failure.dead_letter else "given up"
        yield f"failed    cleanup {_names([failure])} ({state}): {failure.error.message if failure.error else ''}"
    if (more := len(cleanup.failures) - _SHOWN_MAX) > 0:
        yield f"failed    {'at least ' * cleanup.truncated}{more} more"
    if cleanup.skipped:
        yield f"skipped   the compensation of {_names(cleanup.skipped, cleanup.remaining)}"


def _names(steps: Sequence[CleanupStep], count: int = 0) -> str:
    names = [each.step + "".join(f"[{index}]" for index in each.path) for each in steps[:_SHOWN_MAX]]
    more = max(count, len(steps)) - len(names)
    return ", ".join(names) + (f" and {more} more" if more else "")


def cleanup_event_text(event: Event) -> str:
    """Summarize an event of a cleanup or a restart in a few words. Return "" for other events."""
    detail = event.detail
    match event.type:
        case "compensation_started" if "child" in detail:
            return f"in child {detail['child']}"
        case "compensation_failed":
            return f"given up ({detail['code']})"
        case "finally_started":
            return f"outcome: {detail['status']}"
        case "cleanup_blocked":
            return "a person must resolve the in-doubt writes"
        case "cleanup_skipped":
            steps = [f"compensation of {step}" for step in detail["steps"][:_SHOWN_MAX]]
            if (more := len(detail["steps"]) - len(steps)) > 0:
                steps.append(f"{more} more")
            return ", ".join(steps + ["finally steps"] * detail["has_finally"])
        case "write_resolved":
            reason = f": {detail['reason']}" if "reason" in detail else ""
            return ("took effect" if detail["took_effect"] else "no effect") + reason
        case "write_in_doubt":
            return f"it was sent, and may have taken effect ({detail['code']})"
        case "step_skipped" if detail.get("resolved"):
            return "it took the resolved result"
        case "late_result":
            return f"failed with {detail['code']}" if "code" in detail else "succeeded"
        case "task_cut_off":
            waits = f", waiting for {detail['call']}" if "call" in detail else ""
            signal = f", handling signal {detail['signal_step']}" if "signal_step" in detail else ""
            return f"{detail['count']} at {detail['location']}{waits}{signal}"
        case "signals_unread":
            return f"{detail['count']} named {detail['name']}"
        case "execution_restarted":
            return f"as {detail['restarted_as']}"
    return ""
