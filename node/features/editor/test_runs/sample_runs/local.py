"""Runs a workflow on a sample in this process, with the coordinator's rules but no node, disk or network."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final, Protocol

import msgspec

from node.coordinator.clock import SystemClock
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.inprocess import InProcessEngine
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.features import schema
from node.features.editor.test_runs.planning.editor_workflow import parse_workflow_json
from node.features.editor.test_runs.planning.sample_definition import NO_TYPES, build_sample_run
from node.features.editor.test_runs.planning.samples import read_sample
from node.features.editor.test_runs.planning.verdicts import FinishedSampleRun, SampleVerdict, build_verdict
from node.features.editor.test_runs.sample_runs.finished_run import read_finished_run
from node.language import codec
from node.language.definition import LoadError
from node.language.loading import loader
from node.language.messages import SegmentResult, Task
from node.language.mocks.provided_results import PREFIX
from node.language.mocks.sample_steps import SAMPLE, SAMPLE_ID
from node.language.packages.pins import NO_PACKAGES, Packages
from node.language.plan import Plan, compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import Services, StepType
from node.language.steps.registry import V1_STEP_TYPES

sample_run_s_max: Final = 300.0
"""The time after which the run fails with `timeout`. It is checked between steps."""


class PackageWorkers(Protocol):
    """Runs the tasks that have steps of packages, and enforces their time limits."""

    def takes(self, task: Task) -> bool: ...

    async def run(self, task: Task) -> SegmentResult: ...


def run_sample(
    workflow: Mapping[str, Any] | str | bytes,
    sample: Mapping[str, Any],
    *,
    step_types: Mapping[str, StepType] = NO_TYPES,
    before_task: Callable[[Task], None] = lambda task: None,
    packages: Packages = NO_PACKAGES,
    workers_for: Callable[[Plan], AbstractAsyncContextManager[PackageWorkers | None]] = lambda plan: (
        nullcontext()
    ),
) -> SampleVerdict:
    """Run the workflow on the sample and return the verdict. Blocks, using its own event loop.

    `workflow` is JSON text or parsed JSON. `step_types` holds the Python steps, of which only the pure ones run.
    `before_task` is called before each task, in the context where its steps run. The pure steps of `packages` run
    too, in the workers that `workers_for` provides.

    Raises `LoadError` if the workflow or the sample is invalid.
    """
    text = json.dumps(workflow) if isinstance(workflow, Mapping) else workflow
    tree = parse_workflow_json(text.encode("utf-8", "replace") if isinstance(text, str) else text)
    test_run = build_sample_run(tree, read_sample(sample), step_types, packages)
    plan = compile_plan(
        loader.load(test_run.definition, registry={**V1_STEP_TYPES, **step_types}, packages=packages)
    )
    try:
        inputs = codec.encode(test_run.inputs)
    except codec.CodecError as error:
        raise LoadError(f"the values of the sample cannot be serialized: {error}", code="too_large") from None
    services = Services(now=lambda: datetime.now(UTC), step_types=step_types)

    async def run_with_workers() -> FinishedSampleRun:
        async with workers_for(plan) as workers:
            return await _run(plan, inputs, services, before_task, workers)

    return build_verdict(plan, test_run.inputs[PREFIX + SAMPLE], asyncio.run(run_with_workers()))


async def _run(
    plan: Plan,
    inputs: bytes,
    services: Services,
    before_task: Callable[[Task], None],
    workers: PackageWorkers | None,
) -> FinishedSampleRun:
    results: dict[tuple[str, tuple[int, ...]], bytes] = {}

    def is_for_workers(task: Task) -> bool:
        return workers is not None and workers.takes(task)

    async def run_task(task: Task) -> SegmentResult:
        before_task(task)
        result = await (
            workers.run(task) if workers and is_for_workers(task) else run_segment(plan, task, services)
        )
        results.update({(plan.steps[at].id, task.path): value for at, value in result.outputs.items()})
        return result

    control = replace(plan, max_execution_time_s=sample_run_s_max).control()
    # No node needs the packages, because every step runs here.
    control = msgspec.structs.replace(control, packages=())
    compiled = CompiledDefinition(
        plan.hash, plan.definition.canonical, control, msgspec.msgpack.encode(control), "", None
    )
    engine = InProcessEngine(schema(), compiled, run_task, SystemClock(), limits_own_time=is_for_workers)
    x = await engine.run(SAMPLE_ID, inputs)
    return read_finished_run(view_of(x, control, nobody_runs, steps=True), results, codec.decode)
