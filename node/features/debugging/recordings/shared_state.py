"""Reconstructs the variables, counter, accumulator and context at any event, even mid-task. Pure.

A task reports them only as its last step left them, and the last task does not report them at all. However, each step
that changes them includes the new value in its result (node/language/steps/state.py), so they are derived from those
results.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from typing import Final

from node.features.debugging.recordings.ledger import SharedStateWrite
from node.language import codec
from node.language.steps.base import RunState
from node.language.values import Value

_NAMES: Final = {"variable": "variables", "context_variable": "context", "context_constant": "context"}


class SharedStateView:
    """The shared state after one write.

    `touched` names which of `variables`, `context`, `counter` and `accumulator` steps have used. `unknown` names those
    that depend on a masked result.
    """

    def __init__(self, state: RunState) -> None:
        """Start from `state`, the initial state of the execution."""
        self.state = state
        self.write: SharedStateWrite | None = None
        self.unknown: frozenset[str] = frozenset()
        self.touched: frozenset[str] = frozenset()

    def after(self, writes: list[SharedStateWrite], decrypt: Callable[[bytes], Value]) -> SharedStateView:
        """Return a copy with these subsequent writes applied."""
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
            if type(inherited) is list:  # otherwise it is masked, and the inherited results are used instead
                constants = state.context_consts  # these hold the inputs, which a fork may have changed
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
    """Return the values that the step set, by name, or None if its result does not show them.

    The counter and the accumulator use the empty name.
    """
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
    """Return whether the write set `name`, such as `counter`, `variables.total` or `context.region`."""
    root, _, field = name.partition(".")
    return _NAMES.get(write.type, write.type) == root and field in (values_set_by(write, result) or ())
