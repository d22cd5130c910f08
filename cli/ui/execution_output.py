"""Prints an execution: its summary, its table of steps and its result."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, Final

from rich.table import Table
from rich.text import Text

from cli.debugging.paused_steps import is_at_breakpoint, steps_at_breakpoints
from cli.ui.cleanup_output import cleanup_lines
from cli.ui.consoles import out_console
from cli.ui.output import note
from cli.ui.statuses import COLOURS, SYMBOLS, status_text
from cli.ui.tables import plain_table
from cli.ui.text import (
    duration_text,
    execution_duration_text,
    heartbeat_text,
    one_line,
    range_text,
    result_text,
    strip_control_chars,
    usage_text,
    value_text,
)
from thaiyyal.models import Event, Execution, Step

ITEMS_MAX: Final = 20
"""The most calls, or loop items of one step, in a summarized table of steps."""


class StepCount:
    """Counts the steps that have run and their loop iterations, from events or from an execution's steps."""

    def __init__(self, steps: Iterable[Step] = ()) -> None:
        self.reset(steps)

    def reset(self, steps: Iterable[Step] = ()) -> None:
        """Start to count for another execution."""
        self.restarted_as = ""  # The successor that the events have named.
        self._ran: set[str] = set()
        self._failed: set[str] = set()
        self._loop_runs: Counter[str] = Counter()
        # Steps outside loops, or in summarized loops whose iterations are not counted.
        self._outside: set[str] = set()
        self._is_in_handler = False
        for step in steps:
            if step.status == "completed":
                self._add(step.id, () if step.phase else step.path)
            elif step.status in ("failed", "outcome_unknown"):
                self._failed.add(step.id)

    def update(self, event: Event) -> None:
        """Update the counts from an event."""
        if event.step is not None and event.type in ("step_completed", "dead_letter_resolved"):
            self._add(event.step, () if self._is_in_handler else event.path)
        elif event.type == "execution_restarted":
            self.restarted_as = event.detail["restarted_as"]
        elif event.type.startswith(("compensation_", "finally_")):
            self._is_in_handler = event.type.endswith("_started")
        elif event.step is not None and event.type == "step_failed":
            self._failed.add(event.step)
        elif event.type == "loop_progress" and event.detail["done"]:
            for step in event.detail["steps"]:
                self._add(step, ())

    def _add(self, step: str, path: Sequence[int]) -> None:
        self._ran.add(step)
        if path:
            self._loop_runs[step] += 1
        else:
            self._outside.add(step)

    def text(self, execution: Execution) -> str:
        """Summarize the counts, such as `14 steps, 1 skipped`, or `5 of 14 steps` if it has not completed."""
        if (calls := execution.calls_total) is not None:
            return f"{calls:,} call{'' if calls == 1 else 's'}"
        total, ran = execution.steps_total, len(self._ran) or execution.steps_done
        if execution.status != "completed":
            return f"{ran} of {total} steps"
        parts = [f"{total} step{'' if total == 1 else 's'}"]
        failed = len(self._failed - self._ran)  # The execution continued after these.
        if failed:
            parts.append(f"{failed} failed")
        if ran + failed < total:
            parts.append(f"{total - ran - failed} skipped")
        runs = [count for step, count in self._loop_runs.items() if step not in self._outside]
        if runs:
            parts.append(f"{len(runs)} in {'a loop' if len(runs) == 1 else 'loops'}: {sum(runs)} runs")
        return ", ".join(parts)


def print_execution(
    execution: Execution,
    *,
    steps: bool = False,
    count: StepCount | None = None,
    items_max: int | None = ITEMS_MAX,
) -> None:
    """Print an execution. `count` holds the step counts that were collected while following it, if any.

    See `steps_table` for `items_max`.
    """
    console = out_console()
    line = Text.assemble(
        (execution.id, "bold"),
        "  ",
        status_text(execution.status),
        f"  {(count or StepCount(execution.steps or ())).text(execution)}",
    )
    line.append(f"  {execution_duration_text(execution)}")
    console.print(line)
    if execution.workflow_id:
        version = f" version {execution.workflow_version}" if execution.workflow_version else ""
        label = f" ({execution.workflow_label})" if execution.workflow_label else ""
        console.print(f"workflow  {execution.workflow_id}{version}{label}")
    if (end := execution.eta) is not None:
        console.print(f"expected_end {range_text(end.earliest, end.latest)}")
    if (waited_s := execution.waited_for_regions_s) is not None:
        console.print(f"waited    {waited_s:.3f} s for other regions")
    if isinstance(execution.inputs, dict) and execution.inputs:
        given = [f"{name} {value_text(value)}" for name, value in execution.inputs.items()]
        console.print(Text(one_line(f"input     {'  '.join(given)}")))
    if execution.tags:
        tags = " ".join(f"{name}={value}" for name, value in execution.tags.items())
        console.print(f"tags      {tags}")
    if execution.error is not None:
        console.print(
            Text.assemble(
                ("error     ", "red"),
                f"{strip_control_chars(execution.error.message)} ({execution.error.code})",
            )
        )
        if execution.error.place:
            console.print(f"at        {execution.error.place}: {execution.error.item}".rstrip(": "))
        if re.search("are blocked|AllowHTTP", execution.error.message):  # The import is slow.
            from node.language.steps.url_rules import node_option_hint

            if hint := node_option_hint(execution.error.message):
                note(hint)
        if execution.error.code == "unknown_step_type" and '"language": 2' not in execution.error.message:
            from node.features.integrations.sources.bundled import for_step_type

            integration = for_step_type(execution.error.message.rpartition(" ")[2])
            note(
                f"this step needs the {integration.name} integration: {integration.add_command}"
                if integration
                else "to use your own step type, put it in a project's steps/ folder, or start nodes with --load MODULE"
            )
    for text in cleanup_lines(execution):
        console.print(Text(one_line(text)))
    if execution.usage is not None:
        console.print(f"used      {usage_text(execution.usage)}")
    if steps and execution.steps:
        console.print(steps_table(execution, items_max=items_max))
    elif steps and execution.node_results:
        console.print(
            plain_table(
                ("STEP", "RESULT"),
                [(name, value_text(value)) for name, value in execution.node_results.items()],
            )
        )
    if any(step.in_doubt for step in execution.steps or ()):
        note(f"a write is in doubt, and may have taken effect: thaiyyal-node why {execution.id}")
    elif execution.cleanup is not None and (execution.cleanup.in_doubt or execution.cleanup.failures):
        note(f"the cleanup needs attention: thaiyyal-node why {execution.id}")
    if steps_at_breakpoints(execution):
        note(f"inspect the paused step: thaiyyal-node debug inspect {execution.id}")
    if execution.status == "completed" and not execution.restarted_as:
        console.print(Text.assemble(("result    ", "green"), result_text(execution.final_output)))


def steps_table(execution: Execution, *, items_max: int | None = None) -> Table:
    """Return a table with one row for each step and its result.

    A step in a loop shows at most `items_max` items, preferring unsuccessful ones, and the number omitted.
    """
    rows: list[tuple[Any, ...]] = []
    for steps in _by_id(execution.steps or ()) if execution.calls_total is None else ():
        shown_steps, more = steps, len(steps) - (items_max or len(steps))
        if more > 0:
            first = sorted(
                range(len(steps)), key=lambda place: steps[place].status in ("completed", "skipped")
            )
            shown_steps = [steps[index] for index in sorted(first[:items_max])]
        rows += [_step_row(execution, step) for step in shown_steps]
        if more > 0:
            rows.append(("", f"{steps[0].id}[…]", steps[0].type, "", "", "", f"and {more:,} more items"))
    if execution.calls_total is not None:
        rows = _call_rows(execution, items_max)
    return plain_table(("", "STEP", "TYPE", "STATUS", "ATTEMPT", "TIME", "RESULT"), rows)


def is_summarized(execution: Execution) -> bool:
    """Return whether a table of steps with `ITEMS_MAX` omits any of the execution's calls or loop items."""
    steps = execution.steps or ()
    groups = _by_id(steps) if execution.calls_total is None else [steps[1:]]
    return any(len(group) > ITEMS_MAX for group in groups)


def _call_rows(execution: Execution, calls_max: int | None) -> list[tuple[Any, ...]]:
    """Return the rows of a function and its calls, in order. With `calls_max`, only the latest ones are shown."""
    function, calls = (execution.steps or ())[:1], (execution.steps or ())[1:]
    omitted = max(len(calls) - (calls_max or len(calls)), 0)
    rows = [_step_row(execution, step) for step in (*function, *calls[omitted:])]
    if omitted:
        rows.insert(1, ("", "…", "", "", "", "", f"{omitted:,} earlier calls"))
    return rows


def _by_id(steps: Sequence[Step]) -> list[list[Step]]:
    found: dict[str, list[Step]] = {}
    for step in steps:
        found.setdefault(step.id, []).append(step)
    return list(found.values())


def _step_row(execution: Execution, step: Step) -> tuple[Any, ...]:
    path = "".join(f"[{index}]" for index in step.path)
    result = "" if step.path else value_text(execution.node_results.get(step.id, ""), width=60)
    if step.id not in execution.node_results or step.path:
        result = step.error.message if step.error else step.waits_for or ""
    if step.heartbeat is not None:
        result = heartbeat_text(step.heartbeat.at, step.heartbeat.details, width=60)
    if is_at_breakpoint(step.waits_for):
        result = f"held at {step.waits_for}"
    if step.in_doubt:
        result = f"in doubt: {result or 'it may have taken effect'}"
    if (late := step.late_result) is not None:
        outcome = value_text(late.result, width=60) if late.error is None else f"failed: {late.error}"
        if late.used:
            result = f"late result: {outcome}"
        elif late.error is None:
            result = f"took effect twice if it was sent again; unused late result: {outcome}"
        elif step.in_doubt:
            result = f"in doubt; late result: {outcome}"
    if step.phase:
        role = f"compensates {step.compensates}" if step.compensates else "finally"
        result = f"{role}: {result}" if result else role
    return (
        Text(SYMBOLS.get(step.status, "·"), style=COLOURS.get(step.status, "")),
        step.id + path,
        step.type,
        status_text(step.status),
        step.attempt or "",
        duration_text(step.started_at, step.finished_at) if step.finished_at else "",
        result,
    )
