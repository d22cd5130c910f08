"""Tests that the editor's previews and test runs give the same values as a real execution.

The corpus is the manual's workflows, and those recorded from the original engine in both language versions.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

from node.coordinator.engine import ExecutionView
from node.features.editor.test_runs.planning.context import ResolutionContext
from node.features.editor.test_runs.planning.derive import derive_test_run
from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow
from node.features.editor.test_runs.planning.preview import preview_expression
from node.features.editor.test_runs.planning.recorded_runs import RecordedRun, RecordedValues
from node.features.editor.test_runs.planning.value_resolver import StepValueResolver
from node.language import codec
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.values import from_json
from tests.conformance.cases import load_family
from tests.support.rigs.language_v2_rig import LanguageV2Rig, v2
from tests.unit.docs.test_language import _MARKER, SNIPPETS

pytestmark = pytest.mark.shard("long-features")

_OUTSIDE = (
    "http",
    "delay",
    "sample",
    "retry",
    "cache",
    "throttle",
    "rate_limiter",
    "approval",
    "wait_signal",
)
_OTHERS = ("_samples", "sub_workflow", "task", "now(", "execution.id", "link(")


def corpus() -> Iterator[tuple[Any, Any]]:
    """Yield the workflows of the corpus with their inputs."""
    for snippet in SNIPPETS:
        found = _MARKER.match(snippet.marker)
        if found is not None and found["how"] == "gives":
            yield snippet.payload, json.loads(found["inputs"] or "{}")
    for family in ("expressions", "control", "arrays", "state", "workflows", "data"):
        for case in load_family(family)[::8]:
            if isinstance(case.workflow, dict) and case.expect["ok"] and not case.config:
                yield case.workflow, {}
                yield case.workflow | {"language": 2}, {}


def is_plain(flow: Any) -> bool:
    try:
        plan = compile_plan(load(flow))
    except LoadError:
        return False
    return not any(step.type in _OUTSIDE or not step.id for step in plan.steps) and not any(
        word in json.dumps(flow) for word in _OTHERS
    )


async def ran(engine: LanguageV2Rig, flow: Any, inputs: Any) -> ExecutionView:
    request = engine.rig.request(json.dumps(flow), inputs=codec.encode(inputs))
    [view] = await engine.engine.starts.start([request], wait_s=20)
    assert isinstance(view, ExecutionView), (view, flow)
    return view


async def test_previews_and_test_runs_match_a_real_execution() -> None:
    compared = {"computed": 0, "evaluated": 0, "tried": 0}
    differences: list[str] = []

    def same(found: Any, wanted: Any, *about: Any) -> None:
        if found != wanted:
            differences.append(repr((found, wanted, *about)))

    async with v2() as engine:
        for flow, inputs in corpus():
            view = await ran(engine, flow, from_json(inputs)) if is_plain(flow) else None
            if view is None or view.status != "completed":
                continue
            draft, recorded = EditorWorkflow(flow, {}), view.node_results
            results = {step: codec.decode(value) for step, value in recorded.items()}
            fetched = RecordedValues(results, from_json(inputs), flow)
            run = RecordedRun(view.id, dict.fromkeys(results, ""), True, lambda _, found=fetched: found)
            new = ResolutionContext(workflow=draft, now=lambda: datetime.now(UTC), inputs=inputs)
            after = ResolutionContext(workflow=draft, now=new.now, runs=[run])
            known = StepValueResolver(new)
            for step in results:
                if "failed_step" in repr(results[step]):
                    continue
                found = known.resolve(step)
                if found.missing:  # a loop whose items may fail is not computed
                    same("tolerated_failures" in json.dumps(flow), True, found.missing, flow)
                else:
                    same(codec.encode(found.value), recorded[step], step, flow)
                compared["computed"] += 1
                drawn = draft.steps[step]
                if drawn.type in ("expression", "condition") and drawn.data.get(drawn.type):
                    shown = preview_expression(
                        after, step, drawn.data[drawn.type], is_template=False, field=drawn.type
                    )
                    wanted = results[step] if drawn.type == "expression" else results[step]["condition_met"]
                    same(shown.is_truncated or repr(shown.value) == repr(wanted), True, shown, wanted, flow)
                    compared["evaluated"] += 1
            for step in [each for each in results if "failed_step" not in repr(results[each])][-1:]:
                for extent in ("step", "up_to", "to_end"):
                    test_run = derive_test_run(after, step, extent)
                    tried = await ran(engine, test_run.definition, test_run.inputs)
                    same(tried.node_results.get(step), recorded[step], extent, step, tried.error, flow)
                    compared["tried"] += 1
    assert not differences, "\n".join(differences[:10])
    assert min(compared.values()) > 100, compared
