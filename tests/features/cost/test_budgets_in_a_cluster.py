"""Tests how leaders enforce budgets, in virtual time. Each attempt of `work` buys one page for 0.40."""

from __future__ import annotations

import asyncio
import contextlib

from msgspec.structs import replace

from node.coordinator.run.commands import Batch
from node.coordinator.state.cost.usage import DAY_S
from node.coordinator.state.executions.execution import Gate
from node.errors import Overloaded
from node.features import schema
from node.features.cost.budgets import monitor
from node.features.cost.budgets.monitor import CHECK_EVERY_S, BudgetMonitor
from node.features.cost.budgets.queries import DeleteBudgetMutation, GetBudget, PutBudgetMutation
from node.features.cost.budgets.state import RecordBudgetNotification, ReleaseBlockedExecutions
from node.features.cost.budgets.table import BudgetTerms
from node.features.cost.prices.price_list import MeterPrice, Prices
from node.features.cost.prices.state import SetPrices
from node.features.executions.explanations.why import explain_execution
from node.language.messages import Usage
from tests.features.triggers.rig import TOLD, WORK, scheduled
from tests.transcripts import transcribed
from tests.unit.coordinator.dispatch_rig import virtual
from tests.unit.coordinator.rig import echo

KEY = "default", "", "day"


def buys(task):
    result = echo({WORK.hash: WORK, TOLD.hash: TOLD})(task)
    return replace(result, usage=Usage(meters=(("pages", 1.0),))) if task.plan_hash == WORK.hash else result


@contextlib.asynccontextmanager
async def budgeted(directory, price="0.40", **more):
    async with scheduled(directory, behave=buys, **more) as c:
        c.watching = {
            id: BudgetMonitor(n.coordinator, n.coordinator.starts.start) for id, n in c.cluster.nodes.items()
        }
        running = [asyncio.create_task(each.run()) for each in c.watching.values()]
        try:
            if price:
                await set_price(c, price)
            yield c
        finally:
            for task in running:
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await task


async def set_price(c, price):
    await c.cluster.coordinator.commands.propose(
        SetPrices(Prices("EUR", (), (MeterPrice("pages", price),)), "")
    )


async def put(c, **terms):
    found = await c.ask(PutBudgetMutation(KEY, BudgetTerms(**{"amount": "", **terms}), list(terms)))
    return found.standings[0]


async def start(c, count=1, **fields):
    requests = [c.cluster.request(workflow=None, workflow_id="work", **fields) for _ in range(count)]
    return await c.cluster.coordinator.starts.start(requests)


async def spend(c, count):
    for view in await start(c, count):
        await c.cluster.ended(view.id)
    await asyncio.sleep(CHECK_EVERY_S + 1)


async def elect(c, id):
    c.cluster.elect(id)
    await c.cluster.until(lambda: c.cluster.coordinator.is_leading)


def blocked_ids(c):
    return [x.id for x in c.cluster.coordinator.state.executions.values() if x.gate == Gate.BUDGET]


def logged(c, kind=object):
    entries = [schema().decode(entry) for _, entries in c.cluster.entries for entry in entries]
    return [
        each
        for batch in entries
        if isinstance(batch, Batch)
        for each in batch.commands
        if isinstance(each, kind)
    ]


@virtual
async def test_a_budget_warns_blocks_and_is_raised_across_elections_and_alerts_once_per_threshold(tmp_path):
    async with budgeted(tmp_path, voters=3) as c:
        await put(c, amount="1.00", warn=0.8, notify="told")
        await spend(c, 2)
        await elect(c, "v2")
        await spend(c, 1)
        waiting = [view.id for view in await start(c, 3)]
        await elect(c, "v3")
        await asyncio.sleep(3 * CHECK_EVERY_S)
        assert blocked_ids(c) == waiting
        assert [(each["what"], each["spent"]) for each in c.told()] == [
            ("warned", "0.800000000"),
            ("used_up", "1.200000000"),
        ]
        assert [x.status for x in c.ended if x.workflow_id == "told"] == ["completed"] * 2
        why = await explain_execution(c.cluster.coordinator, waiting[0])
        assert why.text == transcribed("default:day", "2023-11-15 00:00:00")
        assert why.to_change == transcribed("--day AMOUNT")
        assert c.watching["v3"].metric_values()["budget_held"] == 3
        raised = await put(c, amount="10")
        assert (raised.budget.status, raised.budget.terms) == ("free", BudgetTerms("10", "hold", 0.8, "told"))
        await c.cluster.until(lambda: not blocked_ids(c), within_s=0.5)
        assert [(await c.cluster.ended(id)).status for id in waiting] == ["completed"] * 3


@virtual
async def test_a_leader_lost_between_starting_an_alert_and_recording_it_leaves_one_execution(tmp_path):
    async with budgeted(tmp_path, voters=3) as c:
        first = c.cluster.coordinator

        async def start_and_fall(requests, *, wait_s=0.0):
            answers = await first.starts.start(requests)
            c.cluster.elect("v2")
            return answers

        c.watching["v1"]._start = start_and_fall
        await put(c, amount="0.40", notify="told")
        await spend(c, 1)
        await asyncio.sleep(3 * CHECK_EVERY_S)
        [told] = {x.id for x in c.ended if x.workflow_id == "told"}
        assert (c.cluster.leader, [each.execution_id for each in logged(c, RecordBudgetNotification)]) == (
            "v2",
            [told],
        )


@virtual
async def test_a_corrected_price_a_new_day_and_a_removal_each_release_executions(tmp_path):
    async with budgeted(tmp_path) as c:
        leader = c.cluster.coordinator

        async def next_day():
            leader.cluster_clock.not_before((leader.cluster_clock.now() // DAY_S + 1) * DAY_S)

        await put(c, amount="1", notify="told")
        for frees in (lambda: set_price(c, "0.20"), next_day, lambda: c.ask(DeleteBudgetMutation(KEY))):
            await spend(c, 5 if c.ended else 3)
            [view] = await start(c)
            assert blocked_ids(c) == [view.id]
            await frees()
            await c.cluster.ended(view.id, within_s=CHECK_EVERY_S + 1)
            await asyncio.sleep(CHECK_EVERY_S + 1)
        assert [each["until"][:10] for each in c.told()] == ["2023-11-15", "2023-11-16"]


@virtual
async def test_executions_are_released_in_batches_by_priority_and_then_by_age(tmp_path, monkeypatch):
    monkeypatch.setattr(monitor, "RELEASES_PER_COMMAND", 4)
    async with budgeted(tmp_path) as c:
        await put(c, amount="0.40")
        await spend(c, 1)
        usual, urgent = await start(c, 9), await start(c, 2, priority=7)
        await put(c, amount="100")
        late = await start(c, 1)
        await c.cluster.until(lambda: not blocked_ids(c), within_s=0.5)
        portions = [each.ids for each in logged(c, ReleaseBlockedExecutions)]
        assert [id for ids in portions for id in ids] == [view.id for view in (*urgent, *usual, *late)]
        assert max(map(len, portions)) == 4


@virtual
async def test_scheduled_runs_wait_and_are_not_lost_while_clients_are_rejected(tmp_path):
    async with budgeted(tmp_path) as c:
        await put(c, amount="0.40", then="refuse")
        await spend(c, 1)
        [refused] = await start(c)
        assert isinstance(refused, Overloaded)
        assert (refused.limit, refused.retry_after_s) == ("budget", 3600.0)
        await c.put(when={"cron": "* * * * *"}, concurrency={"on_full": "queue"})
        before = len(logged(c))
        await asyncio.sleep(180.0)
        gates = [x.gate for x in c.cluster.coordinator.state.executions.values()]
        assert gates == [Gate.BUDGET, Gate.TURN, Gate.TURN]
        assert len(logged(c)) - before == 3, "its starts, and nothing that is tried again"
        await put(c, amount="100")
        await asyncio.sleep(1.0)
        assert [line.status for line in await c.lines()] == ["completed"] * 3


@virtual
async def test_an_idle_budget_writes_no_log_entries_and_blocks_nothing_without_prices(tmp_path):
    async with budgeted(tmp_path, price="") as c:

        async def rests():
            await asyncio.sleep(CHECK_EVERY_S + 1)
            before = len(logged(c))
            await asyncio.sleep(3 * CHECK_EVERY_S)
            return len(logged(c)) == before

        assert await rests()
        await put(c, amount="0.01", notify="told")
        await spend(c, 1)
        assert await rests()
        assert ((await c.ask(GetBudget(KEY))).currency, c.told()) == ("", [])
        assert c.watching["v1"].metric_values()["budgets"]["unpriced"] == 1
        await c.cluster.coordinator.workflows.delete("told", force=True)
        await set_price(c, "1")
        assert await rests()
        await start(c)
        assert await rests()
        figures = c.watching["v1"].metric_values()
        assert (figures["budgets"]["used_up"], figures["budget_held"], figures["budgets_untold"]) == (1, 1, 1)
