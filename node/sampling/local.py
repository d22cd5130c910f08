"""A trial on a sample in this process: by the rules of a coordinator, without a node, a file or a connection."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from node.coordinator.clock import SystemClock
from node.coordinator.definitions import Compiled
from node.coordinator.inprocess import InProcess
from node.coordinator.leader.views import nobody_runs, view_of
from node.sampling.endings import ended_of
from workflow import codec, payload
from workflow.definition import LoadError
from workflow.execute import run_segment
from workflow.messages import SegmentResult, Task
from workflow.plan import Plan, compile_plan
from workflow.steps.base import Services, StepType
from workflow.steps.registry import LEVEL1
from workflow.trials.drawing import tree_of
from workflow.trials.given import PREFIX
from workflow.trials.sampled import SAMPLE, SAMPLE_ID
from workflow.trials.samples import read_sample
from workflow.trials.sampling import NO_TYPES, on_sample
from workflow.trials.verdicts import Ended, Outcome, outcome_of

trial_s_max: Final = 300.0
"""Then it fails with `timeout`. It is looked at between steps."""


def run_sample(
    workflow: Mapping[str, Any] | str | bytes,
    sample: Mapping[str, Any],
    *,
    step_types: Mapping[str, StepType] = NO_TYPES,
    before_task: Callable[[Task], None] = lambda task: None,
) -> Outcome:
    """Blocks, on an event loop of its own. `workflow`: JSON, or parsed. `step_types`: Python steps, of which the pure
    ones run; `before_task` is called where they will. Raises LoadError for a workflow or a sample that is wrong."""
    text = json.dumps(workflow) if isinstance(workflow, Mapping) else workflow
    tree = tree_of(text.encode("utf-8", "replace") if isinstance(text, str) else text)
    trial = on_sample(tree, read_sample(sample), step_types)
    plan = compile_plan(payload.load(trial.definition, registry={**LEVEL1, **step_types}))
    try:
        inputs = codec.encode(trial.inputs)
    except codec.CodecError as error:
        raise LoadError(f"the values of the sample cannot be passed on: {error}", code="too_large") from None
    services = Services(now=lambda: datetime.now(UTC), step_types=step_types)
    ended = asyncio.run(_run(plan, inputs, services, before_task))
    return outcome_of(plan, trial.inputs[PREFIX + SAMPLE], ended)


async def _run(plan: Plan, inputs: bytes, services: Services, before_task: Callable[[Task], None]) -> Ended:
    results: dict[tuple[str, tuple[int, ...]], bytes] = {}

    async def run_task(task: Task) -> SegmentResult:
        before_task(task)
        result = await run_segment(plan, task, services)
        results.update({(plan.steps[at].id, task.path): value for at, value in result.outputs.items()})
        return result

    control = replace(plan, max_execution_time_s=trial_s_max).control()
    compiled = Compiled(
        plan.hash, plan.definition.canonical, control, msgspec.msgpack.encode(control), "", None
    )
    x = await InProcess(compiled, run_task, SystemClock()).run(SAMPLE_ID, inputs)
    return ended_of(view_of(x, control, nobody_runs, steps=True), results, codec.decode)
