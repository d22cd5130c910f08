"""Formats debugger responses as lines of text. Pure.

Values are truncated to the terminal's `width`. If it is None, only lineage values are truncated. Control characters
sent by a node never reach the screen.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from rich.cells import cell_len, set_cell_size

from cli.debugging.time_travel.command_parser import HELP, field_of
from cli.ui.event_output import event_detail_text
from cli.ui.statuses import SYMBOLS
from cli.ui.text import abbreviate_list, json_text, value_text
from thaiyyal.api.debugging.time_travel import (
    ExecutionSnapshot,
    FunctionStack,
    StepValues,
    ValueChange,
    ValueLineage,
)
from thaiyyal.client import ApiError, Execution, NotRecorded, Step

_EVENT_COLUMNS: Final = 36  # width of the event and step, so that changes line up
_LABEL_COLUMNS: Final = 10
_FROM_OUTSIDE: Final = frozenset({"answer", "signal", "given", "edited", "error"})
_listed_max: Final = 12  # changes of an event
_rounds_max: Final = 5  # rounds listed per step
_detail_lines_max: Final = 4  # lines below the event after a move
_value_columns_min: Final = 12  # anything narrower is useless
_lineage_columns: Final = 120  # used without a terminal, since lineage often repeats values


def format_step(step: str | None, path: Sequence[int]) -> str:
    """Format a step and its round, as in `discount[2]`."""
    return (step or "") + "".join(f"[{index}]" for index in path)


def escape_unprintable(text: str) -> str:
    """Return the text on one line, with invisible and control characters escaped as in JSON."""
    if text.isprintable():
        return text
    return "".join(
        each if each.isprintable() else {"\n": "\\n", "\t": "\\t", "\r": "\\r"}.get(each) or _escape(each)
        for each in text
    )


def fit_to_width(text: str, width: int | None) -> str:
    """Escape the text and truncate it to `width`."""
    text = escape_unprintable(text if width is None else text[: 4 * width + 1])
    return text if width is None or cell_len(text) <= width else set_cell_size(text, max(0, width - 1)) + "…"


def heading(now: Execution, state: ExecutionSnapshot) -> list[str]:
    """Return a heading such as `order v4 · failed at charge · 57 events`, and note events that cannot be shown."""
    name = (now.workflow_id or now.id) + (f" v{now.workflow_version}" if now.workflow_version else "")
    status: str = now.status
    if now.error is not None and now.error.node:
        status += f" at {format_step(now.error.node, now.error.path)}"
    count = f"{state.events} event{'' if state.events == 1 else 's'}{'' if now.is_terminal else ' so far'}"
    lines = [escape_unprintable(f"{name} · {status} · {count}")]
    if state.last_event < state.events:
        lines.append(recording_limit_text(state.last_event, state.exact_until))
    return lines


def recording_limit_text(last_event: int, exact_until: int | None) -> str:
    """Explain why later events cannot be shown."""
    shown = f"events 1 to {last_event} can be shown" if last_event else "no event can be shown"
    if exact_until is not None:
        return f"{shown}: when recomputed, event {exact_until} differs from the history"
    if last_event:
        return f"{shown}: the recording ends there"
    return f"{shown}: the execution was not recorded, or its recording was deleted"


def event_lines(state: ExecutionSnapshot, width: int | None) -> list[str]:
    """Format an event as `31  step_completed discount[2]   total: 12 → -3`, or with a line per change if too wide."""
    what, note = _event_text(state)
    details = [_change_text(change, state, state.event.step, width) for change in state.changed]
    details = [escape_unprintable(text) for text in (note, *details) if text]
    line = f"{what:{_EVENT_COLUMNS}} {', '.join(details)}".rstrip()
    if width is None or cell_len(line) <= width:
        return [line]
    if len(details) > _detail_lines_max:
        details[_detail_lines_max - 1 :] = [f"and {len(details) - _detail_lines_max + 1} more: `show`"]
    return [fit_to_width(text, width) for text in (what, *(f"    {text}" for text in details))]


def value_lines(value: Any) -> list[str]:
    """Format a complete value, indented unless it is short."""
    text = json_text(value)
    return [
        escape_unprintable(line)
        for line in (text if len(text) <= 60 else json_text(value, indent=2)).split("\n")
    ]


def one_line_value(value: Any, width: int | None) -> str:
    return fit_to_width(json_text(value) if width is None else value_text(value, width=4 * width + 1), width)


def state_lines(state: ExecutionSnapshot, width: int | None) -> list[str]:
    """Format the complete state at an event."""
    execution = state.execution
    rows = [("status", f"{execution.status} at {state.event.time}")]
    if execution.error is not None:
        rows.append(("error", f"{execution.error.message} ({execution.error.code})"))
    rows += _pairs("inputs", state.inputs if isinstance(state.inputs, dict) else {}, width)
    rows += _pairs("variables", state.variables, width)
    rows += _pairs("state", state.raw.get("state") or {}, width)
    rows += _pairs("unread", state.signals, width)
    rows += [("unknown", f"{name} cannot be computed here") for name in state.raw.get("unknown", ())]
    if state.path:
        rows.append(("item", f"{format_step('', state.path)} {one_line_value(state.item, width)}"))
    rows += [("rounds", text) for text in _rounds(state)]
    rows += [("changed", _change_text(change, state, None, width)) for change in state.changed[:_listed_max]]
    if len(state.changed) > _listed_max or state.raw.get("changed_more"):
        rows.append(("changed", "and more"))
    if execution.status == "completed":
        rows.append(("result", one_line_value(execution.final_output, width)))
    return [
        fit_to_width("  ".join(_event_text(state)).rstrip(), width),
        *_labelled(rows, width),
        *_step_lines(state, width),
    ]


def is_code_workflow(state: ExecutionSnapshot) -> bool:
    """Return whether the execution runs a workflow function."""
    return [step.type for step in state.execution.steps or () if not step.path] == ["code"]


def stack_lines(stack: FunctionStack, width: int | None) -> list[str]:
    """Format each task of a workflow function: its frames, outermost first, with their variables."""
    lines = []
    for number, task in enumerate(stack.tasks):
        rows = []
        for frame in task.frames:
            label = f"task {number}" if number else stack.outcome or "function"
            rows.append((label, f"{frame.file}:{frame.line} in {frame.function}: {frame.source}"))
            values = frame.locals if isinstance(frame.locals, dict) else {"variables": frame.locals}
            rows += [(label, f"  {text}") for _, text in _pairs("", values, width)]
        lines += _labelled(rows, width)
    return lines or ["the function has not started"]


def step_lines(values: StepValues, width: int | None) -> list[str]:
    """Format a step's inputs and output."""
    edited = ", with an edited input" if values.edited else ""
    rows = [("step", format_step(values.step, values.path) + edited), *_pairs("input", values.inputs, width)]
    if values.has_result:
        rows.append(("result", one_line_value(values.result, width)))
    if values.error is not None:
        rows.append(("error", f"{values.error.get('message')} ({values.error.get('code')})"))
    if not values.has_result and values.error is None:
        rows.append(("result", "none yet at this event"))
    return _labelled(rows, width)


def pending_input_lines(values: StepValues, width: int | None) -> list[str]:
    """Format the inputs that a step would receive if it ran."""
    got = _pairs("would get", values.inputs, width) or [("would get", "no input from other steps")]
    return _labelled([("step", format_step(values.step, values.path)), *got], width)


def lineage_lines(origin: ValueLineage, width: int | None) -> list[str]:
    """Format a lineage tree, with each value's sources indented below it."""
    rows = list(_lineage_rows(origin, origin.execution, 0, width or _lineage_columns))
    column = min(max(cell_len(left) for left, _ in rows), (width or _lineage_columns) // 2)
    return [
        fit_to_width(f"{left}{' ' * (column - cell_len(left))}  {text}".rstrip(), width)
        for left, text in rows
    ]


def masked_lines(response: Mapping[str, Any]) -> list[str]:
    """Return a warning if the response was computed with masked values."""
    masks = response.get("masked")
    return (
        [
            escape_unprintable(
                f"computed with {abbreviate_list(masks)} in place of values that you may not see"
            )
        ]
        if masks
        else []
    )


def help_lines() -> list[str]:
    """List the debugger's commands."""
    rows = [*HELP.values(), ("EXPR", "evaluate any other line at this event")]
    column = max(len(usage) for usage, _ in rows)
    return [f"{usage:{column}}  {about}" for usage, about in rows]


def api_error_lines(error: ApiError, expression: str | None, width: int | None) -> list[str]:
    """Format an API error. An invalid expression gets a caret at the error's position."""
    if isinstance(error, NotRecorded):
        instead = (
            "`thaiyyal-node executions history ID` and `thaiyyal-node executions show ID` work "
            "without a recording"
        )
        if error.last_event:
            return [recording_limit_text(error.last_event, error.exact_until)]
        return [escape_unprintable(error.detail) or recording_limit_text(0, error.exact_until), instead]
    detail = error.detail or error.title
    if expression is not None and detail.startswith("expression: "):
        message = escape_unprintable(detail.removeprefix("expression: "))
        return (
            [message]
            if error.position is None
            else [message, *caret_lines(expression, error.position, width)]
        )
    lines = [f"{detail} ({error.code})"]
    lines += [
        f"  {problem.get('path') or 'workflow'}: {problem.get('message')}"
        for problem in error.problems
        if str(problem.get("message")) not in detail
    ]
    if error.code == "no_such_route":
        lines.append("The node may run an older release than this command: upgrade it first.")
    elif error.what_to_do and error.last_event is None and error.code != "request_invalid":
        lines.append(error.what_to_do)
    return [escape_unprintable(line) for line in lines]


def _event_text(state: ExecutionSnapshot) -> tuple[str, str]:
    """Return the event's label and its additional detail."""
    event = state.event
    what = escape_unprintable(f"{state.at}  {event.type} {format_step(event.step, event.path)}".rstrip())
    if state.path != event.path:
        what += f" · in iteration {format_step('', state.path)}" if state.path else " · outside of loops"
    return what, str(event.detail.get("name", "")) if event.type == "signal_received" else event_detail_text(
        event
    )


def _escape(character: str) -> str:
    units = character.encode("utf-16-be", "surrogatepass").hex()
    return "".join(f"\\u{units[at : at + 4]}" for at in range(0, len(units), 4))


def caret_lines(expression: str, position: int, width: int | None) -> list[str]:
    """Return an expression and, below it, a caret at `position`."""
    before, after = escape_unprintable(expression[:position]), expression[position:]
    if width is not None and cell_len(before) > width - 20:
        before = "…" + before[-(width // 4) :]
    return [fit_to_width(f"  {before}{after}", width), f"  {' ' * cell_len(before)}^"]


def _change_text(change: ValueChange, state: ExecutionSnapshot, step: str | None, width: int | None) -> str:
    """Format a change, omitting the name of the event's own `step`, and naming the round if it is another."""
    name, own = change.name, field_of("node", step or "")
    if change.path != state.path[: len(change.path)]:
        name += f" in {format_step('', change.path)}"
    elif step is not None and (name == own or name.startswith((f"{own}.", f"{own}["))):
        name = name.removeprefix(own).removeprefix(".")
    before = (
        ""
        if change.is_new
        else f"{one_line_value(change.before, width and max(_value_columns_min, width // 5))} → "
    )
    after = "gone" if change.is_gone else one_line_value(change.after, width)
    return f"{name}: {before}{after}" if name else before + after


def _pairs(label: str, values: Mapping[str, Any], width: int | None) -> list[tuple[str, str]]:
    return [(label, f"{name} = {one_line_value(value, width)}") for name, value in values.items()]


def _labelled(rows: Sequence[tuple[str, str]], width: int | None) -> list[str]:
    """Format rows, showing each label only on the first row of its group."""
    return [
        fit_to_width(f"{'' if at and rows[at - 1][0] == label else label:{_LABEL_COLUMNS}}{text}", width)
        for at, (label, text) in enumerate(rows)
    ]


def _rounds(state: ExecutionSnapshot) -> Iterator[str]:
    loops: dict[str, Counter[str]] = {}
    for each in state.iterations:
        loops.setdefault(format_step(each.step, each.path[:-1]), Counter())[each.status] += 1
    for loop, counts in loops.items():
        yield f"{loop}: {', '.join(f'{count} {status}' for status, count in counts.items())}"
    if (more := state.raw.get("rounds_total", 0) - len(state.iterations)) > 0:
        yield f"and {more:,} more"


def _step_lines(state: ExecutionSnapshot, width: int | None) -> list[str]:
    """List the steps. For a step in a loop, the selected round has priority, then unfinished rounds."""
    by_id: dict[str, list[Step]] = {}
    for step in state.execution.steps or ():
        by_id.setdefault(step.id, []).append(step)
    rows = []
    for step_id, steps in by_id.items():
        steps.sort(key=lambda step: (not _is_in_scope(step, state), step.status in ("completed", "skipped")))
        for step in sorted(steps[:_rounds_max], key=lambda step: step.path):
            name = escape_unprintable(f"{SYMBOLS.get(step.status, '·')} {format_step(step.id, step.path)}")
            rows.append((name, f"{step.status:9}  {_step_text(step, state, width)}"))
        if len(steps) > _rounds_max:
            rows.append((escape_unprintable(f"  {step_id}[…]"), f"and {len(steps) - _rounds_max:,} more"))
    column = max((len(name) for name, _ in rows), default=0)
    return [fit_to_width(f"{name:{column}}  {text}".rstrip(), width) for name, text in rows]


def _is_in_scope(step: Step, state: ExecutionSnapshot) -> bool:
    return step.path == state.path[: len(step.path)]


def _step_text(step: Step, state: ExecutionSnapshot, width: int | None) -> str:
    if _is_in_scope(step, state) and step.id in state.execution.node_results:
        return one_line_value(state.execution.node_results[step.id], width)
    # otherwise the error is from an earlier attempt
    if step.error is not None and step.status != "completed":
        return step.error.message
    if step.waits_for == "loop":
        return "for its iterations"
    return f"for {step.waits_for}" if step.waits_for else f"child {step.child}" if step.child else ""


def _lineage_rows(line: ValueLineage, above: str, depth: int, width: int) -> Iterator[tuple[str, str]]:
    """Yield (value and label, text) rows. `above` is the execution of the parent line."""
    value = one_line_value(line.value, max(_value_columns_min, width // 4)) if line.has_value else "?"
    label = format_step(line.step, line.path) if line.step and line.kind != "input" else line.name
    text = "" if line.text == label else line.text
    if line.kind == "constant" and not text:
        text = "a constant in the definition"
    if line.kind in ("step", "python") and line.name != f"node.{line.step}":
        text += f": {line.name}"  # which part of its result
    if line.kind in _FROM_OUTSIDE:
        text = f"event {line.came or line.event}: {text}"
    if line.execution != above:
        text = f"in {line.execution}: {text}"
    indent = "    " if width >= _lineage_columns else "  "
    yield (
        escape_unprintable(f"{indent * depth}{value}  {label}"),
        "shown on another line" if line.again else escape_unprintable(text),
    )
    for source in line.sources:
        yield from _lineage_rows(source, line.execution, depth + 1, width)
    if line.more:
        yield (
            f"{indent * (depth + 1)}…",
            escape_unprintable(f"for more: goto {line.event}, origin {line.name}"),
        )
