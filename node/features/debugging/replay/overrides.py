"""Applies values that a user changed in a debugger, each from its step onward. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from node.coordinator.state.executions.program import Program
from node.features.debugging.replay.change import ValueOverride
from node.language import codec
from node.language.plan import StepPlan
from node.language.steps.base import RunState
from node.language.v2.plan import ITEM
from node.language.values import Value


class OverrideTracker:
    """Tracks the overrides of one execution."""

    def __init__(self, overrides: Sequence[ValueOverride], program: Program) -> None:
        self._pending = [each for each in overrides if each.what != "result"]
        self.results = {(each.step, each.path): each.value for each in overrides if each.what == "result"}
        """The encoded result overrides, by step and round."""
        self._active: list[ValueOverride] = []
        self._program = program

    def __bool__(self) -> bool:
        return bool(self._pending or self._active or self.results)

    def apply(self, step: StepPlan, path: tuple[int, ...], state: RunState) -> bool:
        """Apply the overrides to `state` before a step runs. Return whether any are active."""
        self._active += [each for each in self._pending if (each.step, each.path) == (step.id, path)]
        self._pending = [each for each in self._pending if (each.step, each.path) != (step.id, path)]
        for each in self._active:
            value = codec.decode(each.value)
            if each.what == "variables":
                state.variables[each.name] = value
            elif each.what == "inputs":
                state.inputs = {**state.inputs, each.name: value}
                state.set_context(each.name, value, constant=True)
            elif each.what == "item":
                self._apply_item(each, path, value, state)
            elif (
                each.name in state.results and path[: (depth := self._depth(each.name))] == each.path[:depth]
            ):
                state.results[each.name] = value
        return bool(self._active)

    def note_result(self, step: StepPlan, result: Value) -> None:
        """Drop the override of a variable when a step sets that variable."""
        if step.type == "variable" and type(result) is dict and result.get("operation") == "set":
            name = result.get("var_name")
            self._active = [each for each in self._active if (each.what, each.name) != ("variables", name)]

    def _apply_item(
        self, override: ValueOverride, path: tuple[int, ...], value: Value, state: RunState
    ) -> None:
        if path[: len(override.path)] != override.path:
            return
        loop = state.loop
        for _ in path[len(override.path) :]:
            loop = loop and loop["outer"]
        if loop:
            loop["item"] = value
            if loop is state.loop:
                state.results[ITEM] = value

    def _depth(self, id: str) -> int:
        """Return the number of loops that enclose a step."""
        program = self._program
        if id not in program.plan.step_ids:
            return 0
        depth, scope = 0, program.scope_of[program.segment_of(program.plan.step_ids.index(id))]
        while scope:
            depth, scope = depth + 1, program.scope_of[program.loop_of[scope]]
        return depth
