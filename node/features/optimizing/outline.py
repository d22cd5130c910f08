"""A definition as rules see it: compiled without the user's code, and with what is in force for each step."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import msgspec

from workflow.messages import ControlPlan, SegmentPlan, StepPolicy
from workflow.node_labels import python_name, stand_in, stand_ins
from workflow.packages.pins import Packages
from workflow.packages.removed import stand_ins_for
from workflow.payload import load
from workflow.plan import Plan, compile_plan
from workflow.steps.registry import LEVEL1
from workflow.versions.meaning import parsed

GUARDS: Final = ("retry", "timeout", "try_catch")
_STRENGTH: Final = ("pure", "read", "write")


@dataclass(frozen=True, slots=True)
class Placed:
    """A step at its place. `policy` is that in force, with what its guards say."""

    id: str
    type: str
    effect: str  # pure | read | write | wait
    data: Mapping[str, Any]  # as it is written
    policy: StepPolicy
    python: str  # the name of the user's function; "": it is built in
    loops: tuple[str, ...]  # around it, the outermost first; an approval is one for its reminders
    guards: tuple[str, ...]  # behind it, at level 2
    together: tuple[str, ...]  # the steps of its task, itself among them
    segment: SegmentPlan

    @property
    def is_caught(self) -> bool:
        """Whether an error port or a guard takes its failure."""
        return bool(self.segment.error_edges) and self.together[-1] == self.id


class Outline:
    """Raises LoadError. `control` is the plan that the cluster has stored for the version: it tells the effects of
    Python steps. Without it they count as writes."""

    def __init__(self, payload: bytes, control: ControlPlan | None = None) -> None:
        self.payload = payload
        self._effects: Mapping[str, str] = {}
        self._packages: Packages = {}
        if control is not None and control.packages:
            self._packages = stand_ins_for(payload, control)
        self.plan = self._compiled(payload, "read")
        self._effects = _effects_of(self.plan, control)
        if self._effects:
            self.plan = self._compiled(payload, "write")

    def other(self, payload: bytes) -> Outline:
        """Of a patched definition, or of another version, with the same Python steps. Raises LoadError."""
        found = Outline.__new__(Outline)
        found.payload, found._effects, found._packages = payload, self._effects, self._packages
        found.plan = self._compiled(payload, "write")
        return found

    @property
    def level(self) -> int:
        """Of the language."""
        return self.plan.level

    @cached_property
    def steps(self) -> dict[str, Placed]:
        """By id, in the order of execution."""
        plan, found = self.plan, {}
        owners = {each.body: each for each in plan.segments if each.body is not None}
        behind: dict[str, list[str]] = {}
        for step in plan.steps if plan.level > 1 else ():
            if step.type in GUARDS and step.sources:
                behind.setdefault(step.sources[0][0], []).append(step.id)
        for segment in plan.segments:
            loops, scope = [], segment.scope
            while scope:
                loops.append(plan.steps[owners[scope].steps[0]].id)
                scope = owners[scope].scope
            together = tuple(plan.steps[index].id for index in segment.steps)
            for step in map(plan.steps.__getitem__, segment.steps):
                guards = list(behind.get(step.id, ()))
                for guard in guards:
                    guards += behind.get(guard, ())
                found[step.id] = Placed(
                    step.id,
                    step.type,
                    step.effect,
                    step.step.raw or {},
                    segment.policy or StepPolicy(),
                    python_name(step.step, plan.level),
                    tuple(reversed(loops)),
                    tuple(guards),
                    together,
                    segment,
                )
        return {step.id: found[step.id] for step in plan.steps}

    def body_of(self, loop: str) -> list[Placed]:
        """With the steps of the loops in it."""
        return [step for step in self.steps.values() if loop in step.loops]

    def guard_of(self, step: Placed, type: str) -> Placed | None:
        """Its `retry`, `timeout` or `try_catch`."""
        return next((self.steps[id] for id in step.guards if self.steps[id].type == type), None)

    def _compiled(self, payload: bytes, otherwise: str) -> Plan:
        try:
            names = stand_ins(parsed(payload)).keys() - LEVEL1.keys()
        except (ValueError, RecursionError, AttributeError):
            names = set()  # the loader says what is wrong
        registry = {name: stand_in(name, self._effects.get(name, otherwise)) for name in names}
        packages = {
            pin: msgspec.structs.replace(
                package,
                steps={
                    name: msgspec.structs.replace(step, effect=self._effects.get(name, otherwise))
                    for name, step in package.steps.items()
                },
            )
            for pin, package in self._packages.items()
        }
        return compile_plan(load(payload, registry={**registry, **LEVEL1}, packages=packages))


def _effects_of(plan: Plan, control: ControlPlan | None) -> dict[str, str]:
    """Of Python steps, by name: the strongest that a step of it has, whose policy does not say another."""
    stored: dict[str, str] = {}
    if control is not None:
        for segment in control.segments:
            for index in segment.steps:
                is_own = index == segment.steps[-1] and segment.effect != "wait"
                stored[control.step_ids[index]] = segment.effect if is_own else "pure"
    found: dict[str, str] = {}
    for step in plan.steps:
        policy = step.step.policy or StepPolicy()
        if (name := python_name(step.step, plan.level)) and policy.effect is None:
            effect = stored.get(step.id, "read" if policy.hedge else "write")
            found[name] = max(found.get(name, "pure"), effect, key=_STRENGTH.index)
    return found
