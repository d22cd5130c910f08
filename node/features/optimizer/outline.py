"""The rules' view of a definition: compiled without user code, with each step's effective policy."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import msgspec

from node.language.analysis.races import race_branches
from node.language.loading.loader import load
from node.language.messages import ControlPlan, SegmentPlan, StepPolicy
from node.language.packages.pins import Packages
from node.language.packages.placeholders import placeholder_packages_for
from node.language.plan import Plan, compile_plan
from node.language.policies.node_labels import placeholder_step_type, placeholder_step_types, python_name
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.steps.lifecycle import RESTART, is_built_in
from node.language.versions.fingerprint import parse_definition_json

GUARDS: Final = ("retry", "timeout", "try_catch")
_EFFECT_ORDER: Final = ("pure", "read", "write")


@dataclass(frozen=True, slots=True)
class OutlineStep:
    """A step with its position in the workflow. `policy` is the effective policy, including its guards."""

    id: str
    type: str
    effect: str  # pure | read | write | wait
    data: Mapping[str, Any]  # As written in the definition.
    policy: StepPolicy
    python: str  # The user's function name; empty for a built-in step.
    # The enclosing loops, outermost first. An approval counts as a loop around its reminders.
    loops: tuple[str, ...]
    guards: tuple[str, ...]  # The guards that follow it, in language version 2.
    task_steps: tuple[str, ...]  # All steps of its task, including this one.
    segment: SegmentPlan
    is_handler: bool = False  # It belongs to a compensation or to the `finally` steps.

    @property
    def is_caught(self) -> bool:
        """Whether an error port or a guard catches the step's failure."""
        return bool(self.segment.error_edges) and self.task_steps[-1] == self.id


class WorkflowOutline:
    """A definition that is compiled for analysis. Construction raises `LoadError`.

    `control` is the version's stored plan, which gives the effects of Python steps. Without it, they count as writes.
    """

    def __init__(self, payload: bytes, control: ControlPlan | None = None) -> None:
        self.payload = payload
        self._effects: Mapping[str, str] = {}
        self._packages: Packages = {}
        if control is not None and control.packages:
            self._packages = placeholder_packages_for(payload, control)
        self.plan = self._compile(payload, "read")
        self._effects = _effects_of(self.plan, control)
        if self._effects:
            self.plan = self._compile(payload, "write")

    def with_payload(self, payload: bytes) -> WorkflowOutline:
        """Return the outline of a patched definition or another version, with the same Python steps.

        Raises `LoadError`.
        """
        found = WorkflowOutline.__new__(WorkflowOutline)
        found.payload, found._effects, found._packages = payload, self._effects, self._packages
        found.plan = self._compile(payload, "write")
        return found

    @property
    def language_version(self) -> int:
        """The language version."""
        return self.plan.language_version

    @cached_property
    def steps(self) -> dict[str, OutlineStep]:
        """The steps by ID, in execution order."""
        plan, found = self.plan, {}
        guards_after: dict[str, list[str]] = {}
        for step in plan.steps if plan.language_version > 1 else ():
            if step.type in GUARDS and step.sources:
                guards_after.setdefault(step.sources[0][0], []).append(step.id)
        for segment in plan.segments:
            task_steps = tuple(plan.steps[index].id for index in segment.steps)
            for step in map(plan.steps.__getitem__, segment.steps):
                guards = list(guards_after.get(step.id, ()))
                for guard in guards:
                    guards += guards_after.get(guard, ())
                found[step.id] = OutlineStep(
                    step.id,
                    step.type,
                    step.effect,
                    step.step.raw or {},
                    segment.policy or StepPolicy(),
                    python_name(step.step, plan.language_version),
                    plan.places[step.id].loops,
                    tuple(guards),
                    task_steps,
                    segment,
                    plan.places[step.id].handler is not None,
                )
        return {step.id: found[step.id] for step in plan.steps}

    def body_of(self, loop: str) -> list[OutlineStep]:
        """Return the steps in a loop's body, including those of nested loops, but not their compensations."""
        is_handler = loop in self.steps and self.steps[loop].is_handler
        return [step for step in self.steps.values() if loop in step.loops and step.is_handler == is_handler]

    @cached_property
    def racing(self) -> frozenset[str]:
        """The races, and the steps of their branches."""
        return frozenset(
            step.id
            for race, branches in race_branches(self.plan)
            for step in (race, *[each for branch in branches for each in branch.steps])
        )

    @cached_property
    def has_restart(self) -> bool:
        """Whether the workflow has a built-in `restart` step."""
        return any(is_built_in(step.step, RESTART, self.language_version) for step in self.plan.steps)

    def guard_of(self, step: OutlineStep, type: str) -> OutlineStep | None:
        """Return the step's guard of this type (`retry`, `timeout` or `try_catch`), if it has one."""
        return next((self.steps[id] for id in step.guards if self.steps[id].type == type), None)

    def _compile(self, payload: bytes, default_effect: str) -> Plan:
        try:
            names = placeholder_step_types(parse_definition_json(payload)).keys() - V1_STEP_TYPES.keys()
        except ValueError, RecursionError, AttributeError:
            names = set()  # The loader reports the error.
        registry = {
            name: placeholder_step_type(name, self._effects.get(name, default_effect)) for name in names
        }
        packages = {
            pin: msgspec.structs.replace(
                package,
                steps={
                    name: msgspec.structs.replace(step, effect=self._effects.get(name, default_effect))
                    for name, step in package.steps.items()
                },
            )
            for pin, package in self._packages.items()
        }
        return compile_plan(load(payload, registry={**registry, **V1_STEP_TYPES}, packages=packages))


def _effects_of(plan: Plan, control: ControlPlan | None) -> dict[str, str]:
    """Return the strongest effect of each Python function, ignoring steps whose policy sets the effect."""
    stored: dict[str, str] = {}
    if control is not None:
        for segment in control.segments:
            for index in segment.steps:
                is_own = index == segment.steps[-1] and segment.effect != "wait"
                stored[control.step_ids[index]] = segment.effect if is_own else "pure"
    found: dict[str, str] = {}
    for step in plan.steps:
        policy = step.step.policy or StepPolicy()
        if (name := python_name(step.step, plan.language_version)) and policy.effect is None:
            effect = stored.get(step.id, "read" if policy.hedge else "write")
            found[name] = max(found.get(name, "pure"), effect, key=_EFFECT_ORDER.index)
    return found
