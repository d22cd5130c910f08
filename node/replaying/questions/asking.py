"""Which steps ask, and the question of each."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NoReturn

from node.replaying.questions.arguments import arguments
from node.replaying.questions.built_in import LOOPS, WAITS
from node.replaying.questions.filling import filled
from node.replaying.questions.question import PACKAGE, Question
from node.replaying.questions.requests import level1_request, level2_request
from workflow.errors import StepFailed
from workflow.level2.analytics import ANALYTICS, run_analytics
from workflow.node_labels import python_name
from workflow.plan import Plan, StepPlan
from workflow.steps.base import RunState, Services, Step
from workflow.values import Value, from_json


def asks(plan: Plan, step: StepPlan) -> bool:
    """Whether it reads, writes or waits for something outside, so that a replay must not run it.

    `policy.effect` can make a function one that does, and none that does not."""
    step_type = step.step_type
    if step_type is None:
        return True
    if python_name(step.step, plan.level):
        return step_type.effect != "pure" or step.effect != "pure"
    return step_type.effect != "pure" and step.type not in LOOPS


def question_of(
    plan: Plan, step: StepPlan, inputs: Sequence[Value], state: RunState, services: Services
) -> Question:
    """Of a step that `asks`, or of any Python function. `state` is not changed. Of `services` the settings, the clock,
    secrets and links are used: see `lent`."""
    function = python_name(step.step, plan.level)
    try:
        if function:
            return _of_function(plan, step.step, function, inputs, state, services)
        return _of_built_in(plan, step, inputs, state, services)
    except StepFailed as error:
        failure = error
    except RecursionError:
        failure = StepFailed("a value is too deeply nested", code="too_deep", retryable=False)
    except MemoryError:
        raise
    except Exception as error:  # as the walk over the steps tells it
        text = f"internal error in step type {step.type}: {type(error).__name__}: {error}"
        failure = StepFailed(text, code="internal")
    return Question(function or step.type, "answer", failure=failure.with_traceback(None))


def _of_function(
    plan: Plan, step: Step, name: str, inputs: Sequence[Value], state: RunState, services: Services
) -> Question:
    step_type = plan.definition.type_of(step)
    takes = None if step_type is None else step_type.parameters
    data, unknown = filled(step, inputs, state, services, takes.code if takes else ())
    is_task = plan.level == 2 and step.type == "task"
    asked = arguments(takes, inputs, (data.get("args") or {}) if is_task else data, is_of_task=is_task)
    if unknown:
        asked["of_secrets"] = dict(unknown)
    pin = "" if step_type is None else step_type.package
    return Question(name, "answer", asked, {PACKAGE: pin} if pin else {})


def _of_built_in(
    plan: Plan, planned: StepPlan, inputs: Sequence[Value], state: RunState, services: Services
) -> Question:
    step, step_type = planned.step, planned.step_type
    assert step_type is not None, "a built-in type is always there"
    if step.data is None and step_type.needs_data:
        raise StepFailed(f"expected {step_type.data_name}, got <nil>", retryable=False)
    if step.type == "http" and plan.level == 1:
        return Question("http", "answer", level1_request(step, state, services.settings))
    found = filled(step, inputs, state, services)
    if step.type == "http":
        asked, timeout_s = level2_request(step, found, services.settings)
        return Question("http", "answer", asked, timeout_s=timeout_s)
    ready = Step(step.id, step.type, found.data, step.raw, step.policy, step.index)
    if step.type == ANALYTICS:
        return Question(ANALYTICS, "answer", _of_tables(ready))
    assert step_type.wait is not None, f"{step.type} asks nothing"
    return WAITS[step.type](found.data, step_type.wait(ready, inputs, state, services))


class _Noted(Exception):
    def __init__(self, asked: Mapping[str, Any]) -> None:
        self.asked = asked


async def _note(step_id: str, asked: Mapping[str, Any]) -> NoReturn:
    raise _Noted(asked)


def _of_tables(step: Step) -> Mapping[str, Value]:
    try:
        run_analytics(step, (), RunState(), Services(ask_tables=_note)).send(None)
    except _Noted as noted:
        return {name: from_json(value) for name, value in noted.asked.items() if value != ""}
    raise AssertionError("an analytics step asks before it waits")
