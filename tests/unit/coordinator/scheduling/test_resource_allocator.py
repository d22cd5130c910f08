"""Steps with `resources` run on nodes with free capacity, and small steps do not starve a large one."""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.state.limits import Limits
from node.language.messages import StepPolicy
from node.language.policies.resources import GIB
from tests.transcripts import transcribed
from tests.unit.coordinator.timed_rig import Step, play, size

NODE = size(4, 8)


@pytest.mark.parametrize(("effect", "window"), [("read", 64), ("write", 64), ("write", 1)])
def test_four_steps_of_three_gib_run_two_at_a_time_on_eight(tmp_path, effect, window):
    async def scene(cluster):
        cluster.add("a", NODE)
        await cluster.start("big", 4)
        await asyncio.sleep(30)

    cluster = play(tmp_path, {"big": Step(10, size(1, 3), effect)}, scene, limits=Limits(write_window=window))
    assert [round(run.began) for run in cluster.runs] == [0, 0, 10, 10]


def test_a_custom_resource_is_reserved_and_its_node_is_left_to_steps_that_need_it(tmp_path):
    async def scene(cluster):
        cluster.add("gpu", size(2, 4, gpu=1))
        cluster.add("plain", NODE)
        cluster.add("old")
        await cluster.start("plain")
        await cluster.start("train", 2)
        await asyncio.sleep(30)

    cluster = play(tmp_path, {"plain": Step(5, size(1, 1)), "train": Step(10, size(1, 1, gpu=1))}, scene)
    assert [(run.node, round(run.began)) for run in cluster.runs] == [("plain", 0), ("gpu", 0), ("gpu", 10)]


def test_steps_without_resources_go_on_while_all_is_reserved(tmp_path):
    async def scene(cluster):
        cluster.add("a", NODE)
        await cluster.start("many", 40)
        await cluster.start("slot", 20)
        await asyncio.sleep(5)

    cluster = play(tmp_path, {"many": Step(100, size(0.1, 0.2)), "slot": Step(0.1)}, scene)
    assert len(cluster.of("slot")) == 20


async def start_repeatedly(cluster, name, every_s, for_s, **more):
    for _ in range(int(for_s / every_s)):
        await cluster.start(name, **more)
        await asyncio.sleep(every_s)


@pytest.mark.parametrize("small", [StepPolicy(), StepPolicy(priority=9), StepPolicy(queue="other")])
@pytest.mark.parametrize("every_s", [2.1, 1.0], ids=["busy", "overloaded"])
def test_a_step_that_needs_a_whole_node_is_not_starved_by_a_stream_of_small_ones(tmp_path, small, every_s):
    async def scene(cluster):
        cluster.add("a", NODE)
        coming = asyncio.create_task(start_repeatedly(cluster, "small", every_s, 100))
        await asyncio.sleep(5)
        await cluster.start("whole")
        await coming

    steps = {"small": Step(7, size(1, 1), policy=small), "whole": Step(1, NODE)}
    cluster = play(tmp_path, steps, scene, aging_s=30.0)
    (whole,) = cluster.of("whole")
    assert 5 + 30 <= whole.began <= 5 + 30 + 7 + 0.5, "its age, and what the longest small one takes"
    assert cluster.most_at_once(lambda run: run.size.millicpu) == 4000
    assert all(run.ended - run.began == pytest.approx(7) for run in cluster.of("small")), "none was stopped"
    assert any(run.began > whole.ended - 0.1 for run in cluster.of("small"))


def test_only_steps_known_to_be_short_backfill_a_reserved_node(tmp_path):
    async def scene(cluster):
        cluster.add("a", NODE)
        await cluster.start("long")
        await cluster.start("short")
        await asyncio.sleep(100.5)
        await cluster.start("long")
        (whole,) = await cluster.start("whole")
        await asyncio.sleep(40)
        for name in ("long", "unknown", "short"):
            await cluster.start(name)
        await asyncio.sleep(5)
        assert cluster.lack(whole).text == transcribed()
        await asyncio.sleep(300)

    steps = {
        "long": Step(100, size(1, 1)),
        "short": Step(2, size(1, 1)),
        "unknown": Step(2, size(1, 2)),
        "whole": Step(1, NODE),
    }
    cluster = play(tmp_path, steps, scene, aging_s=30.0)
    began = {name: round(cluster.of(name)[-1].began - 0.5) for name in steps}
    assert began == {"short": 140, "whole": 200, "long": 201, "unknown": 201}


def test_a_second_node_is_reserved_only_if_the_first_does_not_drain(tmp_path):
    async def scene(cluster):
        cluster.add("a", NODE, only="a")
        await cluster.start("endless")
        await asyncio.sleep(1)
        cluster.add("b", NODE)
        coming = asyncio.create_task(start_repeatedly(cluster, "small", 50, 1000))
        await asyncio.sleep(1)
        await cluster.start("whole")
        await coming

    steps = {
        "endless": Step(10_000, size(1, 1)),
        "small": Step(120, size(1, 8)),
        "whole": Step(1, NODE),
    }
    (whole,) = play(tmp_path, steps, scene, aging_s=30.0).of("whole")
    assert (whole.node, whole.began <= 2 + 2 * 50 + 120) == ("b", True)


def test_an_unschedulable_step_says_why_blocks_nothing_and_runs_when_a_node_fits(tmp_path):
    async def scene(cluster):
        cluster.add("a", NODE)
        (huge,) = await cluster.start("huge")
        (train,) = await cluster.start("train")
        await asyncio.sleep(100)
        assert cluster.lack(huge).text == transcribed("12 GiB", "8 GiB")
        assert cluster.lack(train).to_change == transcribed("--resources gpu=1")
        await cluster.start("small", 5)
        await asyncio.sleep(10)
        assert len(cluster.runs) == 5
        cluster.add("b", size(4, 16))
        await asyncio.sleep(2)

    steps = {"huge": Step(1, size(1, 12)), "small": Step(1, size(1, 1)), "train": Step(1, size(1, 1, gpu=1))}
    assert [run.node for run in play(tmp_path, steps, scene, aging_s=30.0).of("huge")] == ["b"]


@pytest.mark.parametrize(
    ("effect", "needs_gib", "given", "status"),
    [("read", 4, [1, 2, 4], "completed"), ("pure", 7, [1, 2, 4, 5], "failed"), ("write", 2, [1], "failed")],
)
def test_memory_is_doubled_up_to_its_maximum_for_repeatable_steps(tmp_path, effect, needs_gib, given, status):
    async def scene(cluster):
        cluster.add("a", NODE)
        (id,) = await cluster.start("step")
        view = await cluster.rig.engine.executions.get(id, wait_s=30)
        assert (view.status, view.error and view.error.code) == (
            status,
            "out_of_memory" if status == "failed" else None,
        )
        (row,) = cluster.rig.engine.state.usage.rows.values()
        assert row.occupied[""] == pytest.approx({"cpu": len(given), "memory": sum(given)}, rel=0.01)

    cluster = play(tmp_path, {"step": Step(1, size(1, 1), effect, max_gib=5, needs_gib=needs_gib)}, scene)
    assert [run.size.memory / GIB for run in cluster.runs] == given


def test_writes_go_to_a_preemptible_node_only_when_they_require_it(tmp_path):
    async def scene(cluster):
        (early,) = await cluster.start("write")
        cluster.add("spot", NODE, preemptible="true")
        for name in steps:
            await cluster.start(name)
        await asyncio.sleep(10)
        assert sorted(run.workflow for run in cluster.runs) == ["read", "requires"]
        assert cluster.lack(early).code == "only_preemptible"
        cluster.add("steady", NODE)
        await asyncio.sleep(10)

    steps = {
        "write": Step(1, effect="write"),
        "sized": Step(1, size(1, 1), "write"),
        "prefers": Step(1, effect="write", policy=StepPolicy(labels={"prefer:preemptible": "true"})),
        "requires": Step(1, effect="write", policy=StepPolicy(labels={"preemptible": "true"})),
        "read": Step(1),
    }
    assert [run.node for run in play(tmp_path, steps, scene).runs] == ["spot"] * 2 + ["steady"] * 4


def test_a_write_reports_that_the_only_gpu_is_on_a_preemptible_node(tmp_path):
    async def scene(cluster):
        cluster.add("steady", NODE)
        cluster.add("spot", size(4, 8, gpu=1), preemptible="true")
        (id,) = await cluster.start("train")
        assert cluster.lack(id).code == "only_preemptible"

    play(tmp_path, {"train": Step(1, size(1, 1, gpu=1), "write")}, scene)
