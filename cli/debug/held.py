"""Steps of a live execution that are held at breakpoints: where the dialogue opens, and `continue` and `skip`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, Final

from cli.debug import wording
from cli.debug.orders import CannotDo, LetGo, Named
from cli.debug.places import Place
from cli.debug.stepper import Reply, Stepper
from cli.files import json_value
from cli.held_steps import BREAKPOINT, held_steps, held_text
from cli.output import some
from cli.write_advice import breakpoint_warning
from thaiyyal.client import Client
from thaiyyal.moments import Moment

CHOICES: Final = "look; then: continue, continue --input VALUE, skip, or fork"
_named_max: Final = 10  # held steps, each on its line


def is_held_at(last: Moment) -> bool:
    """Is this the present of an execution of which something is held?"""
    return last.at == last.events and bool(held_steps(last.execution))


async def at_held(client: Client, last: Moment, width: int | None) -> tuple[Stepper, list[str]]:
    """Where `is_held_at`: at the first held step, and lines about all of them and what that one would get."""
    held = held_steps(last.execution)
    id, first = last.execution.id, held[0]
    place = Place(id, last.at, first.path or None, first.id)
    moment = await client.at(id, last.at, path=place.path, step=place.step)
    reasons = [each for each in (await client.why(id))["reasons"] if each["code"] == BREAKPOINT]
    lines = [wording.escaped(held_text(each)) for each in reasons[:_named_max]]
    if len(held) > len(lines) > 0:
        lines.append(f"and {len(held) - len(lines):,} more")
    if moment.step_values is not None:
        lines += wording.ahead_lines(moment.step_values, width)
    return Stepper(place, moment), lines


def value_of(order: LetGo) -> dict[str, Any]:
    """As the argument of its call; empty without one. Raises click's errors."""
    if order.value is None:
        return {}
    text = f"@{os.path.expanduser(order.value[1:])}" if order.value.startswith("@") else order.value
    return {order.option.removeprefix("--"): json_value(text, order.option)}


async def edit_warning(client: Client, execution_id: str, order: LetGo) -> str:
    """Return the warning for `continue --input`, or "" if the edit cannot repeat a write. Raises CannotDo."""
    held = [Named(step.id, step.path) for step in held_steps(await client.get(execution_id, steps=True))]
    if not held:
        return ""
    [one] = _meant(held, order)
    return await breakpoint_warning(execution_id, one.step, one.path, client)


async def let_go(client: Client, execution_id: str, order: LetGo, value: dict[str, Any]) -> Reply:
    """What is held by now counts, whatever event one is at. Raises CannotDo, and what the client raises."""
    now = await client.get(execution_id, steps=True)
    held = [Named(step.id, step.path) for step in held_steps(now)]
    if not held:
        raise CannotDo(f"no step is held at a breakpoint: the execution is {now.status}")
    meant = _meant(held, order)
    if order.what == "skip":
        after = await client.skip(execution_id, meant[0].step, path=meant[0].path, **value)
        done = "is skipped"
    else:
        one = meant[0]
        step = None if order.target is None and len(meant) > 1 else one.step
        path = one.path if len(meant) == 1 else None
        after = await client.breakpoints.go_on(execution_id, step=step, path=path, **value)
        done = "go on" if len(meant) > 1 else "goes on with this input" if value else "goes on"
    lines = [f"{_names(meant)} {done}; `goto last` shows how far the execution has come"]
    if left := [each for each in held if each not in meant]:
        lines.append(f"still held: {_names(left)}")
    return Reply([wording.escaped(line) for line in lines], after.raw)


async def after_fork(client: Client, origin: str) -> str:
    """What has to be known of an origin that is held; "": it is not."""
    held = [Named(step.id, step.path) for step in held_steps(await client.get(origin, steps=True))]
    if not held:
        return ""
    return wording.escaped(
        f"the origin stays as it is, and runs {_names(held)} too when the breakpoint ends; "
        f"if it should not: thaiyyal-node cancel {origin}"
    )


def _meant(held: list[Named], order: LetGo) -> list[Named]:
    """One, or all rounds of one step, or all."""
    target, meant = order.target, held
    if target is not None:
        literal = wording.named(target.step, target.path)  # an id may have brackets
        meant = [each for each in held if each == target or each.step == literal]
        if not meant:
            raise CannotDo(f"{literal} is not held at a breakpoint; held: {_names(held)}")
    if len(meant) > 1 and (order.what == "skip" or order.value is not None):
        example = f"{order.what} {_names(meant[:1])}" + ("" if order.value is None else f" {order.option} …")
        raise CannotDo(f"{_names(meant)} are held: name one, as in `{example}`")
    return meant


def _names(steps: Sequence[Named]) -> str:
    return some(wording.named(each.step, each.path) for each in steps)
