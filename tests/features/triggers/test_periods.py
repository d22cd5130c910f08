"""Each period of a schedule that reads `schedule.since` belongs to exactly one completed run.

The clock starts on 2023-11-14 at 22:13:20 UTC, and the schedules are hourly.
"""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.operations import RetryOperation, TerminateOperation
from node.errors import Conflict
from node.features.triggers.backfills.queries import PlanBackfill, PutBackfill
from node.features.triggers.queries import DeleteSchedule
from node.language import codec
from node.schema.feature_levels import LEVEL_0_23
from tests.features.triggers.rig import WORK, scheduled
from tests.support.rigs.approvals_rig import approvals_node, request_as
from tests.unit.coordinator.dispatch_rig import stay_running, virtual
from tests.unit.coordinator.plans import done, failed

HOURLY = {"cron": "0 * * * *"}
SINCE = {"from": "{{ schedule.since }}", "to": "{{ schedule.time }}"}


def hours(x) -> str:
    return "-".join(time[11:13] for time in map(codec.decode(x.context).get, ("from", "to")))


def running(c) -> dict[str, str]:
    """Return the IDs of the live runs by their period, such as "22-23"."""
    return {hours(x): x.id for x in c.cluster.coordinator.state.executions.values()}


async def finish(c, period: str, *, fails: bool = False) -> str:
    id, pool = running(c)[period], c.cluster.nodes["v1"].pool
    await c.cluster.until(lambda: any(key[0] == id for key in pool.frames))
    pool.finish(next(key for key in pool.frames if key[0] == id), failed() if fails else done(WORK, 0))
    await c.cluster.until(lambda: period not in running(c))
    await asyncio.sleep(1.0)
    return id


async def retry(c, id: str) -> None:
    await c.cluster.coordinator.operations.execute(id, RetryOperation(), key="again")


@pytest.mark.parametrize("is_terminated", [False, True])
@virtual
async def test_the_next_run_covers_a_run_that_did_not_complete(tmp_path, is_terminated):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when=HOURLY, inputs=SINCE)
        await c.sleep_until("2023-11-14T23:30Z")
        if is_terminated:
            await c.cluster.coordinator.operations.execute(running(c)["22-23"], TerminateOperation(), key="k")
        else:
            await finish(c, "22-23", fails=True)
        await c.sleep_until("2023-11-15T00:30Z")
        await finish(c, "22-00")
        await c.sleep_until("2023-11-15T01:30Z")
        assert list(running(c)) == ["00-01"]


@virtual
async def test_a_retry_takes_its_period_back_unless_a_later_run_has_it(tmp_path):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when=HOURLY, inputs=SINCE, concurrency={"max": 2})
        await c.sleep_until("2023-11-14T23:30Z")
        await retry(c, await finish(c, "22-23", fails=True))
        await c.sleep_until("2023-11-15T00:30Z")
        await finish(c, "22-23")
        second = await finish(c, "23-00", fails=True)
        await c.sleep_until("2023-11-15T01:30Z")
        with pytest.raises(Conflict):
            await retry(c, second)
        await finish(c, "23-01")
        with pytest.raises(Conflict):
            await retry(c, second)


@pytest.mark.parametrize("concurrency", [{"max": 2}, {"on_full": "queue"}])
@virtual
async def test_a_run_that_fails_after_the_next_has_started_gets_a_catch_up_run(tmp_path, concurrency):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when=HOURLY, inputs=SINCE, concurrency=concurrency)
        await c.sleep_until("2023-11-15T00:30Z")
        await finish(c, "22-23", fails=True)
        await finish(c, "23-00")
        await c.sleep_until("2023-11-15T01:30Z")
        await finish(c, "00-01")
        await finish(c, "22-23", fails=True)
        await c.sleep_until("2023-11-15T02:30Z")
        await finish(c, "01-02")
        await finish(c, "22-23")
        await c.sleep_until("2023-11-15T03:30Z")
        assert list(running(c)) == ["02-03"]


@virtual
async def test_a_backfill_and_the_next_run_do_not_share_a_period(tmp_path):
    async def backfill(id: str, first: float, last: float) -> int:
        plan = await c.ask(PlanBackfill("default", "s", first, last, 4, False))
        await c.ask(PutBackfill("default", "s", id, plan.backfill))
        await asyncio.sleep(5.0)
        return plan.backfill.planned

    async with scheduled(tmp_path, behave=stay_running) as c:
        eleven = (await c.put(when=HOURLY, inputs=SINCE)).next[0].time
        await c.sleep_until("2023-11-14T23:30Z")
        await finish(c, "22-23", fails=True)
        await c.pause()
        await c.sleep_until("2023-11-15T01:30Z")
        await c.pause(pause=False)
        assert await backfill("b1", eleven + 3600, eleven + 3600) == 1
        await finish(c, "23-00")
        await c.sleep_until("2023-11-15T02:30Z")
        await finish(c, "00-02")
        await finish(c, "22-23")
        assert await backfill("b2", eleven, c.now()) == 0
        assert not running(c)


@virtual
async def test_a_backfill_covers_only_what_backfills_of_other_times_have_left(tmp_path):
    async def backfill(cron: str, first: int, last: int) -> list[str]:
        await c.put(when={"cron": cron}, inputs=SINCE)
        plan = await c.ask(
            PlanBackfill("default", "s", midnight + first * 3600, midnight + last * 3600, 4, False)
        )
        await c.ask(PutBackfill("default", "s", f"b{c.now():.0f}", plan.backfill))
        await asyncio.sleep(5.0)
        assert len(running(c)) == plan.backfill.planned
        return sorted(running(c))

    async with scheduled(tmp_path, behave=stay_running) as c:
        midnight = c.now() // 86400 * 86400
        assert await backfill("0 * * * *", 4, 6) == ["03-04", "04-05", "05-06"]
        await finish(c, "03-04")
        first = await finish(c, "04-05", fails=True)
        await finish(c, "05-06")
        assert await backfill("0 2-22/4 * * *", 6, 10) == ["02-03", "04-05", "06-10"]
        with pytest.raises(Conflict):
            await retry(c, first)
        await finish(c, "02-03")
        await finish(c, "04-05")
        await retry(c, await finish(c, "06-10", fails=True))
        plan = await c.ask(PlanBackfill("default", "s", midnight + 6 * 3600, midnight + 10 * 3600, 4, False))
        assert plan.backfill.planned == 0
        await finish(c, "06-10", fails=True)
        await c.sleep_until("2023-11-15T02:30Z")
        assert list(running(c)) == ["22-02"]  # A failed backfill of the distant past gets no catch-up run.


@pytest.mark.parametrize("cause", ["failure", "pause", "queue"])
@virtual
async def test_a_schedule_that_owes_a_period_is_deleted_only_with_force(tmp_path, cause):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when=HOURLY, inputs=SINCE, concurrency={"on_full": "queue"})
        await c.sleep_until("2023-11-14T23:30Z")
        if cause != "queue":
            await finish(c, "22-23")
        if cause == "pause":
            await c.pause()
        await c.sleep_until("2023-11-15T00:30Z")
        if cause == "failure":
            await finish(c, "23-00", fails=True)
        with pytest.raises(Conflict, match=r"unprocessed period 2023-11-14T23:00\S*/2023-11-15T00:00"):
            await c.ask(DeleteSchedule("default", "s"))
        await c.ask(DeleteSchedule("default", "s", force=True))


@pytest.mark.parametrize("inputs", [SINCE, SINCE | {"from": "{{ schedule.previous }}"}])
@virtual
async def test_a_schedule_that_owes_no_period_is_deleted(tmp_path, inputs):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when=HOURLY, inputs=inputs)
        await c.sleep_until("2023-11-14T23:30Z")
        await finish(c, "22-23", fails=inputs is not SINCE)
        await c.ask(DeleteSchedule("default", "s"))


@virtual
async def test_fixed_periods_do_not_move_and_their_runs_can_be_retried(tmp_path):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when=HOURLY, inputs=SINCE | {"from": "{{ schedule.previous }}"})
        await c.sleep_until("2023-11-15T00:30Z")  # The run of midnight is skipped.
        first = await finish(c, "22-23", fails=True)
        await c.sleep_until("2023-11-15T01:30Z")
        await finish(c, "00-01")
        assert not running(c)
        await retry(c, first)
        await finish(c, "22-23")


async def test_fixed_periods_are_refused_while_an_older_node_could_lead(tmp_path):
    body = {"workflow": "work", "when": HOURLY, "inputs": {"from": "{{ schedule.previous }}"}}
    async with approvals_node(tmp_path, level=LEVEL_0_23) as node:
        status, problem = await request_as(node, "ada admins", "PUT", "/v1/schedules/daily", body)
    assert (status, "`schedule.previous` require cluster feature level 21" in problem["detail"]) == (
        409,
        True,
    )
