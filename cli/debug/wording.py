"""Answers as lines for people. Pure.

`width` is that of the terminal: values are shortened to it. None: only those of an origin are. Whatever a node has sent
is text: no control character of it reaches the screen.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from rich.cells import cell_len, set_cell_size

from cli.debug.orders import HELP, field_of
from cli.output import SYMBOLS, json_text, note_of, some, value_text
from thaiyyal.client import ApiError, Execution, NotRecorded, Step
from thaiyyal.moments import Change, Moment, Origin, StepValues

_EVENT_COLUMNS: Final = 36  # of an event with its step: what has changed stands one below the other
_LABEL_COLUMNS: Final = 10
_FROM_OUTSIDE: Final = frozenset({"answer", "signal", "given", "edited", "error"})
_listed_max: Final = 12  # changes of an event
_rounds_max: Final = 5  # of a step in a loop
_told_max: Final = 4  # lines below an event that one has moved to
_value_columns_min: Final = 12  # less says nothing
_origin_columns: Final = (
    120  # without a screen an origin is laid out as for so many: it has the same value often
)


def named(step: str | None, path: Sequence[int]) -> str:
    """`discount[2]`."""
    return (step or "") + "".join(f"[{index}]" for index in path)


def escaped(text: str) -> str:
    """On one line; what cannot be seen, or would steer the terminal, as JSON writes it."""
    if text.isprintable():
        return text
    return "".join(
        each if each.isprintable() else {"\n": "\\n", "\t": "\\t", "\r": "\\r"}.get(each) or _escape(each)
        for each in text
    )


def fitted(text: str, width: int | None) -> str:
    """Escaped, and no wider than this."""
    text = escaped(text if width is None else text[: 4 * width + 1])
    return text if width is None or cell_len(text) <= width else set_cell_size(text, max(0, width - 1)) + "…"


def heading(now: Execution, moment: Moment) -> list[str]:
    """`order v4 · failed at charge · 57 events`, and what of them cannot be shown."""
    name = (now.workflow_id or now.id) + (f" v{now.workflow_version}" if now.workflow_version else "")
    status: str = now.status
    if now.error is not None and now.error.node:
        status += f" at {named(now.error.node, now.error.path)}"
    count = f"{moment.events} event{'' if moment.events == 1 else 's'}{'' if now.is_terminal else ' so far'}"
    lines = [escaped(f"{name} · {status} · {count}")]
    if moment.last_event < moment.events:
        lines.append(reach_text(moment.last_event, moment.exact_until))
    return lines


def reach_text(last_event: int, exact_until: int | None) -> str:
    """Why no more can be shown."""
    shown = f"events 1 to {last_event} can be shown" if last_event else "no event can be shown"
    if exact_until is not None:
        return f"{shown}: computed again, event {exact_until} comes out otherwise than the history has it"
    if last_event:
        return f"{shown}: the recording ends there"
    return f"{shown}: the execution has no recording, or has it no more"


def event_lines(moment: Moment, width: int | None) -> list[str]:
    """`31  step_completed discount[2]   total: 12 → -3`; where that does not fit, a line for each change."""
    what, note = _event_text(moment)
    told = [_change_text(change, moment, moment.event.step, width) for change in moment.changed]
    told = [escaped(text) for text in (note, *told) if text]
    line = f"{what:{_EVENT_COLUMNS}} {', '.join(told)}".rstrip()
    if width is None or cell_len(line) <= width:
        return [line]
    if len(told) > _told_max:
        told[_told_max - 1 :] = [f"and {len(told) - _told_max + 1} more: `show`"]
    return [fitted(text, width) for text in (what, *(f"    {text}" for text in told))]


def value_lines(value: Any) -> list[str]:
    """A whole value; one that is not short is indented."""
    text = json_text(value)
    return [escaped(line) for line in (text if len(text) <= 60 else json_text(value, indent=2)).split("\n")]


def short(value: Any, width: int | None) -> str:
    """A value on one line."""
    return fitted(json_text(value) if width is None else value_text(value, width=4 * width + 1), width)


def moment_lines(moment: Moment, width: int | None) -> list[str]:
    """Everything at an event."""
    execution = moment.execution
    rows = [("status", f"{execution.status} at {moment.event.time}")]
    if execution.error is not None:
        rows.append(("error", f"{execution.error.message} ({execution.error.code})"))
    rows += _pairs("inputs", moment.inputs if isinstance(moment.inputs, dict) else {}, width)
    rows += _pairs("variables", moment.variables, width)
    rows += _pairs("state", moment.raw.get("state") or {}, width)
    rows += _pairs("unread", moment.signals, width)
    rows += [("unknown", f"{name} cannot be worked out here") for name in moment.raw.get("unknown", ())]
    if moment.path:
        rows.append(("item", f"{named('', moment.path)} {short(moment.item, width)}"))
    rows += [("rounds", text) for text in _rounds(moment)]
    rows += [
        ("changed", _change_text(change, moment, None, width)) for change in moment.changed[:_listed_max]
    ]
    if len(moment.changed) > _listed_max or moment.raw.get("changed_more"):
        rows.append(("changed", "and more"))
    if execution.status == "completed":
        rows.append(("result", short(execution.final_output, width)))
    return [
        fitted("  ".join(_event_text(moment)).rstrip(), width),
        *_labelled(rows, width),
        *_step_lines(moment, width),
    ]


def step_lines(values: StepValues, width: int | None) -> list[str]:
    """What a step got and gave."""
    edited = ", with an input that somebody has edited" if values.edited else ""
    rows = [("step", named(values.step, values.path) + edited), *_pairs("got", values.got, width)]
    if values.has_result:
        rows.append(("gave", short(values.gave, width)))
    if values.error is not None:
        rows.append(("error", f"{values.error.get('message')} ({values.error.get('code')})"))
    if not values.has_result and values.error is None:
        rows.append(("gave", "nothing up to this event"))
    return _labelled(rows, width)


def ahead_lines(values: StepValues, width: int | None) -> list[str]:
    """What a step that has not run would get."""
    got = _pairs("would get", values.got, width) or [("would get", "nothing of other steps")]
    return _labelled([("step", named(values.step, values.path)), *got], width)


def origin_lines(origin: Origin, width: int | None) -> list[str]:
    """A line for each value, below it those that it was made of."""
    rows = list(_origin_rows(origin, origin.execution, 0, width or _origin_columns))
    column = min(max(cell_len(left) for left, _ in rows), (width or _origin_columns) // 2)
    return [fitted(f"{left}{' ' * (column - cell_len(left))}  {text}".rstrip(), width) for left, text in rows]


def masked_lines(answer: Mapping[str, Any]) -> list[str]:
    """What has to be known of an answer that was computed without some values."""
    masks = answer.get("masked")
    return [escaped(f"computed with {some(masks)} in place of values that you do not see")] if masks else []


def help_lines() -> list[str]:
    """The commands."""
    rows = [*HELP.values(), ("EXPR", "any other line: its value at this event")]
    column = max(len(usage) for usage, _ in rows)
    return [f"{usage:{column}}  {about}" for usage, about in rows]


def refusal_lines(error: ApiError, expression: str | None, width: int | None) -> list[str]:
    """What a node has refused; a wrong expression with a caret at its place."""
    if isinstance(error, NotRecorded):
        instead = "`thaiyyal-node history ID` and `thaiyyal-node get ID` show what is kept of every execution"
        if error.last_event:
            return [reach_text(error.last_event, error.exact_until)]
        return [escaped(error.detail) or reach_text(0, error.exact_until), instead]
    detail = error.detail or error.title
    if expression is not None and detail.startswith("expression: "):
        said = escaped(detail.removeprefix("expression: "))
        return [said] if error.position is None else [said, *caret_lines(expression, error.position, width)]
    lines = [f"{detail} ({error.code})"]
    lines += [
        f"  {problem.get('path') or 'workflow'}: {problem.get('message')}"
        for problem in error.problems
        if str(problem.get("message")) not in detail
    ]
    if error.code == "no_such_route":
        lines.append("The node may be of an earlier release than this command: upgrade it first.")
    elif error.what_to_do and error.last_event is None and error.code != "request_invalid":
        lines.append(error.what_to_do)
    return [escaped(line) for line in lines]


def _event_text(moment: Moment) -> tuple[str, str]:
    """Which it is, and what it says beside that."""
    event = moment.event
    what = escaped(f"{moment.at}  {event.type} {named(event.step, event.path)}".rstrip())
    if moment.path != event.path:
        what += f" · in round {named('', moment.path)}" if moment.path else " · outside of loops"
    return what, str(event.detail.get("name", "")) if event.type == "signal_received" else note_of(event)


def _escape(character: str) -> str:
    units = character.encode("utf-16-be", "surrogatepass").hex()
    return "".join(f"\\u{units[at : at + 4]}" for at in range(0, len(units), 4))


def caret_lines(expression: str, position: int, width: int | None) -> list[str]:
    """An expression, and below it a mark at this place."""
    before, after = escaped(expression[:position]), expression[position:]
    if width is not None and cell_len(before) > width - 20:
        before = "…" + before[-(width // 4) :]
    return [fitted(f"  {before}{after}", width), f"  {' ' * cell_len(before)}^"]


def _change_text(change: Change, moment: Moment, step: str | None, width: int | None) -> str:
    """What is of the event's own `step` goes without its name; what is of another round says of which."""
    name, own = change.name, field_of("node", step or "")
    if change.path != moment.path[: len(change.path)]:
        name += f" in {named('', change.path)}"
    elif step is not None and (name == own or name.startswith((f"{own}.", f"{own}["))):
        name = name.removeprefix(own).removeprefix(".")
    before = (
        "" if change.is_new else f"{short(change.before, width and max(_value_columns_min, width // 5))} → "
    )
    after = "gone" if change.is_gone else short(change.after, width)
    return f"{name}: {before}{after}" if name else before + after


def _pairs(label: str, values: Mapping[str, Any], width: int | None) -> list[tuple[str, str]]:
    return [(label, f"{name} = {short(value, width)}") for name, value in values.items()]


def _labelled(rows: Sequence[tuple[str, str]], width: int | None) -> list[str]:
    """A label stands at the first of its rows."""
    return [
        fitted(f"{'' if at and rows[at - 1][0] == label else label:{_LABEL_COLUMNS}}{text}", width)
        for at, (label, text) in enumerate(rows)
    ]


def _rounds(moment: Moment) -> Iterator[str]:
    loops: dict[str, Counter[str]] = {}
    for each in moment.rounds:
        loops.setdefault(named(each.step, each.path[:-1]), Counter())[each.status] += 1
    for loop, counts in loops.items():
        yield f"{loop}: {', '.join(f'{count} {status}' for status, count in counts.items())}"
    if (more := moment.raw.get("rounds_total", 0) - len(moment.rounds)) > 0:
        yield f"and {more:,} more"


def _step_lines(moment: Moment, width: int | None) -> list[str]:
    """Of a step in a loop: the round that is looked into, then those that are not over."""
    by_id: dict[str, list[Step]] = {}
    for step in moment.execution.steps or ():
        by_id.setdefault(step.id, []).append(step)
    rows = []
    for step_id, steps in by_id.items():
        steps.sort(key=lambda step: (not _is_seen(step, moment), step.status in ("completed", "skipped")))
        for step in sorted(steps[:_rounds_max], key=lambda step: step.path):
            name = escaped(f"{SYMBOLS.get(step.status, '·')} {named(step.id, step.path)}")
            rows.append((name, f"{step.status:9}  {_step_text(step, moment, width)}"))
        if len(steps) > _rounds_max:
            rows.append((escaped(f"  {step_id}[…]"), f"and {len(steps) - _rounds_max:,} more"))
    column = max((len(name) for name, _ in rows), default=0)
    return [fitted(f"{name:{column}}  {text}".rstrip(), width) for name, text in rows]


def _is_seen(step: Step, moment: Moment) -> bool:
    return step.path == moment.path[: len(step.path)]


def _step_text(step: Step, moment: Moment, width: int | None) -> str:
    if _is_seen(step, moment) and step.id in moment.execution.node_results:
        return short(moment.execution.node_results[step.id], width)
    if step.error is not None and step.status != "completed":  # else it is of an attempt before the last
        return step.error.message
    if step.waits_for == "loop":
        return "for its rounds"
    return f"for {step.waits_for}" if step.waits_for else f"child {step.child}" if step.child else ""


def _origin_rows(line: Origin, above: str, depth: int, width: int) -> Iterator[tuple[str, str]]:
    """(value and label, text); `above` is the execution of the line above."""
    value = short(line.value, max(_value_columns_min, width // 4)) if line.has_value else "?"
    label = named(line.step, line.path) if line.step and line.kind != "input" else line.name
    text = "" if line.text == label else line.text
    if line.kind == "constant" and not text:
        text = "a constant of the definition"
    if line.kind in ("step", "python") and line.name != f"node.{line.step}":
        text += f": {line.name}"  # which part of its result
    if line.kind in _FROM_OUTSIDE:
        text = f"event {line.came or line.event}: {text}"
    if line.execution != above:
        text = f"in {line.execution}: {text}"
    indent = "    " if width >= _origin_columns else "  "
    yield escaped(f"{indent * depth}{value}  {label}"), "see its other line" if line.again else escaped(text)
    for source in line.sources:
        yield from _origin_rows(source, line.execution, depth + 1, width)
    if line.more:
        yield f"{indent * (depth + 1)}…", escaped(f"more by: goto {line.event}, origin {line.name}")
