"""Pinning of package versions in workflows, and automatic retries of repeatable writes with an unknown outcome."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from node.api.shared.writes.resent import InDoubtCheck
from node.coordinator.compiler import language_compiler
from node.coordinator.run import commands as c
from node.coordinator.run.retries import failures
from node.coordinator.state.executions.program import Program
from node.errors import Conflict, ConsentRequired
from node.language import codec
from node.language.messages import SegmentResult, StepError, Task
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from node.worker.messages import AttemptLoss
from node.worker.task_errors import error_result
from tests.support.samples.package_descriptions import acme, add, one_step, querying
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import Rig, running
from tests.waiting import until

WRITE = one_step("acme.execute", statements=[])


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        failures, "_IN_DOUBT_RETRY_POLICY", replace(failures._IN_DOUBT_RETRY_POLICY, initial_interval_s=0.001)
    )


@asynccontextmanager
async def cluster(directory: Path, *outcomes: str, level: int = LEVEL_0_23) -> AsyncIterator[Rig]:
    left = list(outcomes)

    def behave(task: Task) -> SegmentResult | AttemptLoss:
        if not left:
            return SegmentResult({0: codec.encode(None)}, (), None, {})
        code, _, kind = left.pop(0).partition(" ")
        return (
            AttemptLoss("runner_died", "gone", True, False)
            if code == "runner_died"
            else error_result(StepError(code, "", "a", type=kind))
        )

    async with running(directory, {}, level=level, compile_payload=language_compiler(), behave=behave) as rig:
        rig.engine.leader.scheduler.workers["w1"].packages = dict.fromkeys(
            ("acme==1", "acme==2", acme().pin), ""
        )
        yield rig


async def started(rig: Rig, workflow: dict[str, Any] | None, **more: Any) -> Any:
    request = replace(rig.request(json.dumps(workflow)), **more)
    if workflow is None:
        request = replace(request, workflow=None, workflow_id="w")
    [view] = await rig.engine.starts.start([request], wait_s=20)
    return view


async def pins_of(rig: Rig, workflow: dict[str, Any] | None) -> tuple[str, ...]:
    assert (await started(rig, workflow)).status == "completed"
    return rig.engine.state.definitions[rig.workers.seen[-1].plan_hash].plan.packages


async def register(rig: Rig, workflow: dict[str, Any]) -> int:
    return (
        await rig.engine.workflows.register(workflow_id="w", payload=json.dumps(workflow).encode())
    ).version


async def test_a_registered_workflow_keeps_its_version_until_it_is_registered_again(tmp_path: Path) -> None:
    async with cluster(tmp_path) as rig:
        add(rig.engine.state, acme("1"))
        assert [await register(rig, querying()), await register(rig, querying())] == [1, 1]
        assert await pins_of(rig, querying()) == ("acme==1",)
        add(rig.engine.state, acme("2"))
        assert await pins_of(rig, None) == ("acme==1",)
        assert await pins_of(rig, querying()) == ("acme==2",)
        assert await register(rig, querying()) == 2
        assert await pins_of(rig, None) == ("acme==2",)
        assert await register(rig, querying() | {"packages": {"acme": "1"}}) == 1


async def test_pure_steps_are_merged_only_in_versions_that_are_new_after_the_upgrade(tmp_path: Path) -> None:
    nodes = [{"id": id, "type": "acme.shout"} for id in "ab"]
    workflow = {"language": 2, "nodes": nodes, "edges": [{"source": "a", "target": "b"}]}
    async with cluster(tmp_path, level=LEVEL_0_23) as rig:
        state = rig.engine.state

        async def registered(workflow: dict[str, Any]) -> tuple[int, int, bytes]:
            version, plan = await register(rig, workflow), state.workflows["w"].current.plan
            return version, len(state.definitions[plan].plan.segments), plan

        add(state, acme("1"))
        before = await registered(workflow)
        assert before[:2] == (1, 2)
        state.level = LEVEL_0_24
        assert await registered(workflow) == before
        add(state, acme("2"))
        after = await registered(workflow)
        assert after[:2] == (2, 1)
        assert await registered(json.loads(state.definitions[after[2]].payload)) == after


async def test_a_task_does_not_skip_the_queue_for_a_worker_that_lacks_its_package(tmp_path: Path) -> None:
    async with cluster(tmp_path) as rig:
        add(rig.engine.state, acme("1"))
        assert await pins_of(rig, querying()) == ("acme==1",)
        add(rig.engine.state, acme("3"))
        await rig.engine.starts.start([rig.request(json.dumps(querying()))], wait_s=0)
        await until(lambda: len(rig.engine.leader.scheduler) or len(rig.workers.seen) > 1)
        assert len(rig.workers.seen) == 1


async def test_a_stored_workflow_gets_no_package_that_came_later(tmp_path: Path) -> None:
    async with cluster(tmp_path) as rig:
        old = {"packages": {"acme": "1"}, "nodes": [{"id": "a", "type": "acme.shout"}]}
        with patch("node.coordinator.leader.versions.registry._required_packages", lambda _: ()):
            await register(rig, old)  # Release 0.1.0 ignored `packages`.
        add(rig.engine.state, acme("1"))
        stored = rig.engine.workflows.get("w").payload or b""
        assert (await rig.engine.definition_cache.compiled(stored)).control.packages
        assert await pins_of(rig, None) == ()


async def test_a_repeated_start_is_the_same_though_a_newer_package_has_come(tmp_path: Path) -> None:
    async with cluster(tmp_path) as rig:
        add(rig.engine.state, acme("1"))
        first = await started(rig, querying(), idempotency_key="k")
        add(rig.engine.state, acme("2"))
        assert (await started(rig, querying(), idempotency_key="k")).id == first.id


async def test_a_definition_is_not_stored_if_its_package_is_removed_before_the_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply = c.PutDefinition.apply

    def late(command: c.PutDefinition, t: Any) -> Any:
        del t.state.packages["acme==1"]
        return apply(command, t)

    monkeypatch.setattr(c.PutDefinition, "apply", late)
    async with cluster(tmp_path) as rig:
        add(rig.engine.state, acme("1"))
        assert str(await started(rig, querying())) == transcribed()
        add(rig.engine.state, acme("1"))
        with pytest.raises(Conflict, check=transcribed("acme==1")):
            await register(rig, querying())
        assert not rig.engine.state.definitions


@pytest.mark.parametrize(
    ("workflow", "outcomes", "tries", "code"),
    [
        (WRITE, ["runner_died", "connection_failed", "outcome_unknown"], 4, None),
        (WRITE, ["runner_died"] * 9, 6, "outcome_unknown"),
        (WRITE, ["runner_died"] + ["connection_failed"] * 9, 6, "outcome_unknown"),
        (WRITE, ["connection_failed"], 1, "connection_failed"),
        (WRITE, ["outcome_unknown", "step_failed StepFailed"], 2, "step_failed"),
        (WRITE, ["runner_died", "busy ConnectionFailed", "store_unavailable"], 4, None),
        (WRITE, ["runner_died"] + ["step_failed BrokenPipeError"] * 9, 6, "outcome_unknown"),
        (WRITE, ["step_failed KeyError"], 1, "step_failed"),
        (one_step("acme.send"), ["runner_died"], 1, "outcome_unknown"),
    ],
)
async def test_only_an_in_doubt_repeatable_write_runs_again_and_with_the_same_key(
    tmp_path: Path, workflow: dict[str, Any], outcomes: list[str], tries: int, code: str | None
) -> None:
    async with cluster(tmp_path, *outcomes) as rig:
        add(rig.engine.state, acme())
        view = await started(rig, workflow)
        keys = [task.idempotency_key for task in rig.workers.seen]
        assert (view.error and view.error.code, len(keys), len(set(keys))) == (code, tries, 1)


async def test_a_write_stops_being_repeatable_before_its_service_can_forget_the_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with cluster(tmp_path, *["runner_died"] * 9, level=LEVEL_0_24) as rig:
        add(rig.engine.state, acme())
        x, plan = await rig.engine.executions.live_or_ended((await started(rig, WRITE)).id)
        x.created_at -= 30 * 86_400  # Only the age of the write counts.
        check, now = InDoubtCheck(rig.engine), rig.engine.clock.wall()
        await check.retry(x, Program(plan), lambda _: True)
        with monkeypatch.context() as patch:
            patch.setattr(type(rig.engine.clock), "wall", lambda _: now + 86_400)
            with pytest.raises(ConsentRequired):
                await check.retry(x, Program(plan), lambda _: True)


async def test_repetitions_use_up_no_attempt_of_the_policy(tmp_path: Path) -> None:
    policy = {"retry": {"max_attempts": 2, "initial_interval_s": 0.001}}
    async with cluster(tmp_path, "runner_died", "runner_died", "step_failed") as rig:
        add(rig.engine.state, acme())
        view = await started(rig, WRITE | {"nodes": [WRITE["nodes"][0] | {"policy": policy}]})
        assert view.status == "completed"
