"""Adds to an error the loop items in which it occurred."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.encoded_values import item_text
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.old_levels import level_1
from node.language.messages import StepError
from node.schema.feature_levels import LEVEL_0_24
from node.values.credentials import mask_credentials

_ITEM_CHARS_MAX: Final = 1000
"""The maximum length of the loop item in a reported error. An encrypted excerpt takes about 400 characters."""


def with_loop_location(
    t: Transition, program: Program, scope: Scope, error: StepError, step: str
) -> StepError:
    """Add the current loop item and location to an error that does not have them yet."""
    if scope.body == 0 or error.path or level_1.applies(t.state):
        return error
    item = error.item if len(error.item) <= _ITEM_CHARS_MAX else ""
    if not item and scope.item is not None:
        item = item_text(mask_credentials(scope.item) if t.state.level >= LEVEL_0_24 else scope.item)
    return replace(
        error,
        item=item,
        path=scope.path,
        place=format_loop_location(program, scope.body, scope.path, step),
    )


def format_loop_location(program: Program, body: int, path: tuple[int, ...], step: str) -> str:
    """Format a step in a loop with its item indexes, such as `share[137]` or `orders[2].share[7]`."""
    parts = [f"{step}[{path[-1]}]"]
    for index in reversed(path[:-1]):
        loop = program.loop_of[body]
        body = program.scope_of[loop]
        parts.append(f"{program.plan.step_ids[program.segments[loop].steps[0]]}[{index}]")
    return ".".join(reversed(parts))
