"""A workflow, checked as the cluster would start it at this moment for this caller: nothing is started or stored."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from node.api.bodies import without_lone_surrogates
from node.api.questions import GetWorkflow
from node.api.server import Call
from node.coordinator.checking import CheckReport, problems_max
from node.coordinator.state.workflows import LABELS_LEVEL
from node.errors import (
    AgreementNeeded,
    Forbidden,
    LoginTooOld,
    NotFound,
    NotLeader,
    ThaiyyalError,
    Unavailable,
)
from node.features.checks.obstacles import Obstacles
from node.features.checks.places import Finding, Remainder, placed
from node.features.checks.questions import GetSituation, Situation
from node.rights.judge import CLUSTER, Thing
from node.rights.permissions import Permission
from thaiyyal.names import LIVE, Pin
from workflow.definition import Definition
from workflow.inputs import refusal_of
from workflow.level2.children import called_by, id_in
from workflow.level2.shapes import has_template
from workflow.node_labels import stand_in
from workflow.plan import Plan
from workflow.steps.base import Step, StepType

children_max: Final = 50
"""Registered workflows that one check looks into."""


@dataclass
class Outlook:
    """`report`: of the workflow by itself, whose problems `faults` has at their innermost places."""

    report: CheckReport
    faults: list[Finding]
    obstacles: list[Finding] = field(default_factory=list)
    unchecked: list[Finding] = field(default_factory=list)
    warnings: list[Finding] = field(default_factory=list)  # beside those of `report`


async def outlook_of(call: Call, payload: bytes) -> Outlook:
    """Never raises for what is in the payload, nor for what the leader answers."""
    try:
        situation = await call.ask(GetSituation())
    except ThaiyyalError as error:
        outlook, _ = await asyncio.to_thread(_by_itself, call, payload, {})
        if isinstance(error, Unavailable | NotLeader):
            advice = "`thaiyyal-node doctor` says why."
            outlook.obstacles.append(Finding("", "no leader answers at present", "unavailable", advice))
        else:
            outlook.unchecked.append(Finding("", f"the cluster is not checked: {error.message}", error.code))
        return outlook
    names_nodes = await _refusal(call, Permission.CLUSTER, CLUSTER) is None
    outlook, _ = await _Check(call, situation, names_nodes).of(payload, is_sent_along=True)
    try:
        await call.check_sent_along()
    except Forbidden as error:
        outlook.obstacles.insert(0, _of_refusal("", error))
    if situation.is_full:
        outlook.obstacles.insert(
            0, Finding("", "the cluster's disk is full", "storage_full", "Free some space.")
        )
    del outlook.obstacles[problems_max:], outlook.unchecked[problems_max:]
    return outlook


class _Check:
    """Of one workflow and of those that it starts."""

    def __init__(self, call: Call, situation: Situation, names_nodes: bool) -> None:
        self._call = call
        self._situation = situation
        self._names_nodes = names_nodes
        of_packages = call.node.catalog.known.newest("steps")
        self._elsewhere = {
            name: stand_in(name, effect)
            for means in situation.means
            for name, effect in means.step_types.items()
            if name not in of_packages
        }
        self._children: dict[tuple[str, Pin], tuple[Outlook, Plan | None] | ThaiyyalError | None] = {}

    async def of(self, payload: bytes, *, is_sent_along: bool = False) -> tuple[Outlook, Plan | None]:
        outlook, plan = await asyncio.to_thread(self._of_steps, payload)
        for step in plan.definition.steps if plan is not None and plan.level == 2 else ():
            if step.type == "sub_workflow":
                await self._of_child(step, outlook, is_judged=is_sent_along and bool(self._call.caller.asks))
        return outlook, plan

    def _of_steps(self, payload: bytes) -> tuple[Outlook, Plan | None]:
        outlook, plan = _by_itself(self._call, payload, self._elsewhere)
        if plan is not None:
            found = Obstacles(plan, self._situation, names_nodes=self._names_nodes)
            outlook.obstacles, outlook.unchecked, outlook.warnings = (
                found.found,
                found.unchecked,
                found.warnings,
            )
            for step in plan.definition.steps:
                name = str((step.raw or {}).get("step")) if step.type == "task" else step.type
                if name in self._elsewhere and plan.definition.step_types.get(name) is self._elsewhere[name]:
                    text = f"the fields of {name} are not checked: the node that was asked has not loaded it"
                    outlook.unchecked.append(Finding(f"nodes[{step.index}].type", text, "module_elsewhere"))
        return outlook, plan

    async def _of_child(self, step: Step, outlook: Outlook, *, is_judged: bool) -> None:
        """`is_judged`: rules are asked about it, as they are when a workflow is sent along or registered."""
        data, path = step.raw or {}, f"nodes[{step.index}].data"
        name, place = id_in(str(data["workflow_id"])), f"{path}.workflow_id"
        if name is None:
            if is_judged:
                text = "its name is computed: rules must let you start every workflow that it may be"
                outlook.unchecked.append(Finding(place, text, "name_computed"))
            return
        refusal = await _refusal(self._call, Permission.START, Thing("Workflow", name)) if is_judged else None
        if refusal is not None:
            outlook.obstacles.append(_of_refusal(place, refusal))
            return
        try:
            called = called_by(data)
        except ValueError as error:
            outlook.obstacles.append(Finding(place, str(error), "workflow_missing", "Correct the name."))
            return
        pin = None if called is None else called[1] or LIVE  # None: any version stands for the workflow
        if isinstance(pin, str) and self._situation.level < LABELS_LEVEL:
            pin = None
        found = await self._child(name, pin)
        if isinstance(found, NotFound):
            if pin is not None and isinstance(await self._child(name, None), tuple):
                text, place, advice = (
                    f"{name} has no {'version' if isinstance(pin, int) else 'label'} {pin}",
                    place if data.get("version") is None else f"{path}.version",
                    "Name one that it has.",
                )
            else:
                hidden = ", or it is not for you to see" if self._call.caller.asks else ""
                text, advice = f"no workflow {name[:200]} is registered{hidden}", "Save one under this id."
            outlook.obstacles.append(Finding(place, text, "workflow_missing", advice))
        elif isinstance(found, ThaiyyalError):
            outlook.unchecked.append(
                Finding(place, f"{name[:200]} is not checked: {found.message}", found.code)
            )
        elif found is not None:
            inner, plan = found
            for first in (*inner.faults, *inner.obstacles)[:1]:
                text = f"{name} would not run{_step_at(first.path, plan)}: {first.message}"
                outlook.obstacles.append(Finding(place, text, first.code, first.advice))
            outlook.warnings += [
                Finding(place, f"in {name}, {first.message}", first.code) for first in inner.warnings[:1]
            ]
            if plan is not None and called is not None:
                outlook.obstacles += _of_inputs(f"{path}.inputs", data.get("inputs"), name, plan.definition)

    async def _child(self, name: str, version: Pin) -> tuple[Outlook, Plan | None] | ThaiyyalError | None:
        """None: it is being looked at, as it starts itself."""
        key = name, version
        if key in self._children:
            return self._children[key]
        if len(self._children) >= children_max:
            return ThaiyyalError(f"a check looks into {children_max} workflows")
        self._children[key] = None
        try:
            view = await self._call.ask(GetWorkflow(name, version))
            self._children[key] = await self.of(view.payload or b"{}")
        except ThaiyyalError as error:
            self._children[key] = error
        return self._children[key]


def _by_itself(call: Call, payload: bytes, elsewhere: Mapping[str, StepType]) -> tuple[Outlook, Plan | None]:
    """With the plan of as much of it as loads."""
    report = call.node.check(payload, elsewhere=elsewhere, packages=call.node.catalog.known)
    plan, problems = report.plan, list(report.problems)
    faults = [Finding(problem.path, problem.message, problem.code) for problem in problems]
    if any(problem.path for problem in problems) and (tree := _of_level_2(payload)) is not None:
        if not report.loads:
            rest = Remainder(tree, problems)
            second = call.node.check(
                json.dumps(rest.tree).encode(), elsewhere=elsewhere, packages=call.node.catalog.known
            )
            plan = second.plan
            problems += rest.own(second.problems) if second.loads else ()
        faults = [fault for problem in problems for fault in placed(problem, tree)][:problems_max]
    return Outlook(report, faults), plan


def _of_level_2(payload: bytes) -> dict[str, Any] | None:
    try:
        tree = json.loads(without_lone_surrogates(payload))
    except (ValueError, RecursionError):
        return None
    return (
        tree
        if isinstance(tree, dict) and type(tree.get("language")) is int and tree["language"] == 2
        else None
    )


def _of_inputs(path: str, given: Any, name: str, child: Definition) -> Iterator[Finding]:
    """Without `inputs` a child gets what the step does, which is not known here."""
    if not isinstance(given, dict):
        return
    for spec in child.inputs.values():
        value = given.get(spec.name)
        if spec.name not in given and spec.required and not spec.has_default:
            yield Finding(path, f"{name} requires the input {spec.name}", "inputs_invalid", "Give it here.")
        elif type(value) in (str, int, float, bool) and not has_template(value):
            refusal = refusal_of(spec, value)
            if refusal:
                yield Finding(f"{path}.{spec.name}", f"for {name} it {refusal}", "inputs_invalid")


def _step_at(path: str, plan: Plan | None) -> str:
    steps = plan.definition.steps if plan is not None else ()
    return next((f" at its step {step.id}" for step in steps if path.startswith(f"nodes[{step.index}]")), "")


async def _refusal(call: Call, permission: Permission, thing: Thing) -> Forbidden | None:
    try:
        await call.check(permission, thing)
    except Forbidden as error:
        return error
    return None


def _of_refusal(path: str, error: Forbidden) -> Finding:
    advice = "Ask an admin, or have somebody start it who may."
    if isinstance(error, AgreementNeeded):
        advice = "A start waits until they have agreed."
    elif isinstance(error, LoginTooOld):
        advice = "Log in afresh."
    return Finding(path, error.message, error.code, advice)
