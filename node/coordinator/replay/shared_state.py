"""Variables, counter, accumulator and context at any event, also in the middle of a task. Pure.

A task reports them as its last step has left them, and the last task not at all. But each step that changes them says
in its result what it has made of them (workflow/steps/state.py): so they are worked out from these results.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from typing import Final

from node.coordinator.replay.ledger import SharedStateWrite
from node.language import codec
from node.language.steps.base import RunState
from node.language.values import Value

_NAMES: Final = {"variable": "variables", "context_variable": "context", "context_constant": "context"}


class SharedStateView:
    """What steps share after one write. `touched`: which of `variables`, `context`, `counter` and `accumulator` steps
    have had to do with; `unknown`: those of them for which that was a step whose result is masked."""

    def __init__(self, state: RunState) -> None:
        """`state`: as the execution began."""
        self.state = state
        self.write: SharedStateWrite | None = None
        self.unknown: frozenset[str] = frozenset()
        self.touched: frozenset[str] = frozenset()

    def after(self, writes: list[SharedStateWrite], decrypt: Callable[[bytes], Value]) -> SharedStateView:
        """A copy that has these too, which follow its own."""
        later = copy(self)
        state = later.state = copy(self.state)
        state.variables, state.context = dict(state.variables), dict(state.context)
        state.context_vars, state.context_consts = dict(state.context_vars), dict(state.context_consts)
        for later.write in writes:
            later._apply(later.write, decrypt)
        return later

    def _apply(self, write: SharedStateWrite, decrypt: Callable[[bytes], Value]) -> None:
        state = self.state
        if write.result is None:
            inherited = decrypt(write.inherited)
            if type(inherited) is list:  # else it is masked, and the results that were brought tell the same
                constants = state.context_consts  # they have the inputs, which a fork may have changed
                state.decode(codec.encode(inherited))
                state.context_consts, state.context = constants, constants | state.context_vars
                self.unknown &= {"context"}
            return
        name = _NAMES.get(write.type, write.type)
        self.touched |= {name}
        values = values_set_by(write, decrypt(write.result.value))
        if values is None:
            self.unknown |= {name}
        elif name == "variables":
            state.variables.update(values)
        elif name == "context":
            for field, value in values.items():
                state.set_context(field, value, constant=write.type == "context_constant")
        else:
            setattr(state, name, values[""])
            self.unknown -= {name}


def values_set_by(write: SharedStateWrite, result: Value) -> dict[str, Value] | None:
    """What its step has set, by name; the counter and the accumulator have none. None: the result does not tell."""
    match write.type, result:
        case "variable", {"operation": "get"}:
            return {}
        case "variable", {"var_name": str(name), "value": value}:
            return {name: value}
        case "counter" | "accumulator", {"operation": _, "value": value}:
            return {"": value}
        case "context_variable" | "context_constant", {"name": str(name), "value": value}:
            return {name: value}
        case "context_variable" | "context_constant", {"variables": dict(values)} | {
            "constants": dict(values)
        }:
            return values
    return None


def has_set(write: SharedStateWrite, result: Value, name: str) -> bool:
    """`name`: `counter`, `accumulator`, `variables.total`, `context.region`."""
    root, _, field = name.partition(".")
    return _NAMES.get(write.type, write.type) == root and field in (values_set_by(write, result) or ())
