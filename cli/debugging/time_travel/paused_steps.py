"""Handles steps that are paused at breakpoints: the debugger's initial position, `continue` and `skip`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, Final

from cli.common.files import json_value
from cli.debugging.paused_steps import BREAKPOINT, breakpoint_pause_text, steps_at_breakpoints
from cli.debugging.time_travel import formatting
from cli.debugging.time_travel.command_parser import DebugCommandError, ResumeCommand, StepTarget
from cli.debugging.time_travel.navigation import DebuggerPosition
from cli.debugging.time_travel.stepper import DebugReply, Stepper
from cli.ui.text import abbreviate_list
from thaiyyal.api.debugging.time_travel import ExecutionSnapshot
from thaiyyal.client import Client

CHOICES: Final = "inspect the step, then: continue, continue --input VALUE, skip, or fork"
_named_max: Final = 10  # paused steps listed, one per line


def is_paused_at(last: ExecutionSnapshot) -> bool:
    """Return whether this is the latest event of an execution that has a paused step."""
    return last.at == last.events and bool(steps_at_breakpoints(last.execution))


async def open_at_paused_step(
    client: Client, last: ExecutionSnapshot, width: int | None
) -> tuple[Stepper, list[str]]:
    """Return a stepper at the first paused step, and lines that list all paused steps and that step's inputs.

    Requires `is_paused_at(last)`.
    """
    paused = steps_at_breakpoints(last.execution)
    id, first = last.execution.id, paused[0]
    position = DebuggerPosition(id, last.at, first.path or None, first.id)
    moment = await client.at(id, last.at, path=position.path, step=position.step)
    reasons = [each for each in (await client.why(id))["reasons"] if each["code"] == BREAKPOINT]
    lines = [formatting.escape_unprintable(breakpoint_pause_text(each)) for each in reasons[:_named_max]]
    if len(paused) > len(lines) > 0:
        lines.append(f"and {len(paused) - len(lines):,} more")
    if moment.step_values is not None:
        lines += formatting.pending_input_lines(moment.step_values, width)
    return Stepper(position, moment), lines


def value_argument(command: ResumeCommand) -> dict[str, Any]:
    """Return the command's value as a keyword argument, or {} if it has none. Raises click errors."""
    if command.value is None:
        return {}
    text = f"@{os.path.expanduser(command.value[1:])}" if command.value.startswith("@") else command.value
    return {command.option.removeprefix("--"): json_value(text, command.option)}


async def resume_or_skip(
    client: Client, execution_id: str, command: ResumeCommand, value: dict[str, Any]
) -> DebugReply:
    """Continue or skip the steps that are paused now, whichever event is selected.

    Raises `DebugCommandError` or client errors.
    """
    now = await client.get(execution_id, steps=True)
    paused = [StepTarget(step.id, step.path) for step in steps_at_breakpoints(now)]
    if not paused:
        raise DebugCommandError(f"no step is paused at a breakpoint: the execution is {now.status}")
    selected = _select_steps(paused, command)
    if command.what == "skip":
        after = await client.skip(execution_id, selected[0].step, path=selected[0].path, **value)
        done = "is skipped"
    else:
        one = selected[0]
        step = None if command.target is None and len(selected) > 1 else one.step
        path = one.path if len(selected) == 1 else None
        after = await client.breakpoints.resume(execution_id, step=step, path=path, **value)
        done = "continue" if len(selected) > 1 else "continues with this input" if value else "continues"
    lines = [f"{_names(selected)} {done}; `goto last` shows the execution's progress"]
    if left := [each for each in paused if each not in selected]:
        lines.append(f"still paused: {_names(left)}")
    return DebugReply([formatting.escape_unprintable(line) for line in lines], after.raw)


async def paused_source_warning(client: Client, origin: str) -> str:
    """Return a warning if a fork's source execution still has paused steps, or "" otherwise."""
    paused = [
        StepTarget(step.id, step.path) for step in steps_at_breakpoints(await client.get(origin, steps=True))
    ]
    if not paused:
        return ""
    return formatting.escape_unprintable(
        f"the original execution is unchanged, and also runs {_names(paused)} when the breakpoint ends; "
        f"to prevent that: thaiyyal-node executions cancel {origin}"
    )


def _select_steps(paused: list[StepTarget], command: ResumeCommand) -> list[StepTarget]:
    """Return the paused steps that a command targets: one, all rounds of one step, or all."""
    target, selected = command.target, paused
    if target is not None:
        literal = formatting.format_step(target.step, target.path)  # an id may have brackets
        selected = [each for each in paused if each == target or each.step == literal]
        if not selected:
            raise DebugCommandError(
                f"{literal} is not paused at a breakpoint; paused steps: {_names(paused)}"
            )
    if len(selected) > 1 and (command.what == "skip" or command.value is not None):
        example = f"{command.what} {_names(selected[:1])}" + (
            "" if command.value is None else f" {command.option} …"
        )
        raise DebugCommandError(f"{_names(selected)} are paused: name one, as in `{example}`")
    return selected


def _names(steps: Sequence[StepTarget]) -> str:
    return abbreviate_list(formatting.format_step(each.step, each.path) for each in steps)
