"""Tests the `workflows` fixture with workflow functions, both with and without replays."""

import asyncio
import decimal
import itertools
import time
from dataclasses import dataclass
from datetime import timedelta
from types import SimpleNamespace

import pytest

from pytest_thaiyyal import HttpResponse
from tests.transcripts import transcribed
from thaiyyal import CallFailed, ExecutionFailed, StepFailed, step_type, workflow

Failed = pytest.fail.Exception


@dataclass
class Receipt:
    number: int


@pytest.fixture(params=["suspended", "replayed"])
def engine(workflows, request):
    workflows.replay = request.param == "replayed"
    return workflows


@pytest.fixture
def shop():
    @step_type("price", effect="pure")
    def price(*, item: str) -> float:
        return 2000 if item == "gold" else 3

    @step_type("charge")
    def charge(*, order: int, amount: float, ctx) -> Receipt:
        return Receipt(order + ctx.attempt)

    @step_type("refund")
    async def refund(*, receipt: Receipt) -> None:
        await asyncio.sleep(0)

    @workflow("order")
    async def order(ctx, order_id: int, items: list[str]) -> Receipt | None:
        prices = await asyncio.gather(*(ctx.call(price, item=item) for item in items))
        if sum(prices) > 1000 and not (await ctx.approval(title="Large order")).approved:
            return None
        receipt = await ctx.with_policy(retry={"max_attempts": 3}).call(
            charge, order=order_id, amount=sum(prices)
        )
        ctx.undo(refund, receipt=receipt)
        async with asyncio.timeout(30 * 86400):
            await ctx.signal("delivered")
        return receipt

    return SimpleNamespace(charge=charge, refund=refund, order=order)


def test_an_approved_and_delivered_order_returns_its_typed_result(engine, shop):
    execution = engine.start(shop.order, order_id=7, items=["gold", "tea"])
    assert engine.calls(shop.charge) == []
    execution.approve()
    engine.advance(timedelta(days=29))
    execution.signal("delivered")
    assert execution.result() == Receipt(8)
    assert [each.name for each in engine.calls()] == ["price", "price", "charge"]
    assert engine.calls(shop.charge)[0].arguments == {"order": 7, "amount": 2003}


async def test_a_timeout_runs_the_compensation_in_an_async_test(engine, shop):
    engine.mock(shop.charge, StepFailed("busy"), lambda order, ctx: Receipt(order * ctx.attempt))
    started = engine.now
    with pytest.raises(ExecutionFailed, match="TimeoutError"):
        engine.run("order", order_id=7, items=["tea"])
    [call] = engine.calls(shop.refund)
    assert (call.arguments, (call.time - started).days) == ({"receipt": Receipt(14)}, 30)
    await asyncio.sleep(0)


def test_a_rejection_or_a_cancellation_ends_the_order(engine, shop):
    rejected = engine.start(shop.order, order_id=1, items=["gold"])
    cancelled = engine.start(shop.order, order_id=2, items=["tea"])
    rejected.reject()
    cancelled.cancel()
    assert (rejected.result(), cancelled.status, len(engine.calls(shop.refund))) == (None, "cancelled", 1)


def test_an_endless_wait_names_its_source_line(engine, shop):
    with pytest.raises(Failed, match=r"forever for the approval '\w+' at \S*test_code_workflows.py:\d+"):
        engine.run(shop.order, order_id=1, items=["gold"])


def test_a_function_cannot_catch_a_missing_mock(engine):
    @workflow
    async def fetch(ctx):
        try:
            return await ctx.call("http", url="https://a.example")
        except CallFailed as error:
            return [error.status, error.body]
        except BaseException:
            return "caught"

    with pytest.raises(Failed, match="no mock"):
        engine.run(fetch)
    engine.mock("http", HttpResponse(404, {"error": "unknown"}))
    assert engine.run(fetch) == [404, {"error": "unknown"}]


def test_a_misspelled_mock_fails_the_test_before_the_real_step_runs(engine):
    charged = []

    @step_type("charge")
    def charge() -> None:
        charged.append(1)

    @workflow
    async def pay(ctx):
        await ctx.call(charge)

    engine.mock("shipping", "a child that has not started")
    engine.run(pay)
    engine.mock("chrage", None)
    with pytest.raises(Failed, match=r"'chrage' matches no step.*Did you mean 'charge'"):
        engine.run(pay)
    assert charged == [1]


def test_the_delays_of_mocks_decide_a_race(engine):
    @workflow
    async def fastest(ctx):
        calls = [
            ctx.call("http", url="https://a.example"),
            ctx.call("redis.get", connection="cache", key="a"),
        ]
        done, _ = await asyncio.wait(map(asyncio.create_task, calls), return_when=asyncio.FIRST_COMPLETED)
        return done.pop().result()

    started = engine.now
    engine.mock("http", "web", delay=20)
    engine.mock("redis.get", "cache", delay=1)
    assert (engine.run(fastest), engine.now - started) == ("cache", timedelta(seconds=1))


def test_code_and_graph_workflows_are_children_of_each_other(engine):
    @workflow
    async def count(ctx, n: int) -> Receipt:
        if n < 3:
            await ctx.sleep(3600)
            ctx.restart(n=n + 1)
        return Receipt(n)

    @workflow
    async def parent(ctx) -> list:
        return [(await ctx.child(count, n=1)).number, await ctx.child("graph")]

    data = {"workflow_id": "count", "inputs": {"n": 9}}
    engine.add(
        {"language": 2, "workflow_id": "graph", "nodes": [{"id": "a", "type": "sub_workflow", "data": data}]}
    )
    execution = engine.start(parent)
    own, through_graph = execution.result()
    assert (own, through_graph["value"]) == (3, {"number": 9})
    assert execution.children[0].result() == Receipt(3)
    assert len(execution.children) == 2
    engine.mock(count, lambda n: Receipt(-n))
    assert engine.run(parent)[0] == -1


def test_a_replay_reports_a_different_call_with_its_line(workflows, shop):
    numbers, charge = itertools.count(), shop.charge

    @workflow
    async def unstable(ctx):
        await ctx.call(charge, order=next(numbers), amount=1)

    workflows.run(unstable)
    workflows.replay = True
    line = unstable.__code__.co_firstlineno + 2
    with pytest.raises(Failed, match=rf"test_code_workflows.py:{line}: .*order=2.*order=1"):
        workflows.run(unstable)


def test_a_replay_reports_a_different_result(workflows):
    numbers = itertools.count()

    @workflow
    async def unstable(ctx):
        await ctx.sleep(1)
        return next(numbers)

    workflows.replay = True
    with pytest.raises(Failed) as raised:
        workflows.run(unstable)
    assert str(raised.value).partition(": ")[2] == transcribed()


def test_a_replay_does_not_repeat_log_lines(engine, capsys):
    @workflow
    async def talks(ctx):
        ctx.log("logged")
        await ctx.sleep(1)
        ctx.log("last")

    engine.run(talks)
    assert "".join(capsys.readouterr()).split() == ["logged", "last"]


def test_a_function_that_cannot_be_deployed_fails_the_test(workflows):
    @workflow
    async def clock(ctx):
        return time.time()

    with pytest.raises(Failed, match=r"test_code_workflows.py:\d+: .*ctx.now"):
        workflows.run(clock)


def test_an_exception_of_a_write_is_printed_and_blocks_the_compensations(workflows, shop, capsys):
    @workflow
    async def twice(ctx):
        ctx.undo("http", url="https://a.example")
        await ctx.call("charge", order=1, amount=1)

    workflows.mock(shop.charge, lambda: 1 / 0)
    with pytest.raises(Failed, match="in-doubt write of step charge"):
        workflows.run(twice)
    assert "test_code_workflows.py" in capsys.readouterr().err.splitlines()[1]


def test_steps_and_functions_have_their_own_decimal_context_and_can_log_anything(engine):
    def change(ctx):
        ctx.log(10**5000, field=10**5000)
        found, decimal.getcontext().rounding = decimal.getcontext().rounding, decimal.ROUND_DOWN
        return found

    @step_type("plain", effect="read")
    def plain(ctx):
        return change(ctx)

    @step_type("awaited", effect="read")
    async def awaited(ctx):
        return change(ctx)

    @workflow
    async def rounding(ctx):
        return [change(ctx), await ctx.call(plain), await ctx.call(awaited), await ctx.call(awaited)]

    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP) as context:
        assert engine.run(rounding) == ["ROUND_HALF_UP"] * 4
        assert context.rounding == decimal.ROUND_HALF_UP


def test_large_values_do_not_count_towards_the_limit_for_small_ones(workflows):
    @step_type(effect="pure")
    def report() -> bytes:
        return bytes(15_000_000)

    @step_type(effect="pure")
    def measure(data: bytes) -> int:
        return len(data)

    @workflow
    async def large(ctx):
        return await ctx.call(measure, await ctx.call(report))

    assert workflows.run(large) == 15_000_000


def test_a_restart_stays_on_its_version_if_the_test_has_registered_another(workflows):
    def chain(step):
        nodes = [
            {"id": step, "type": "wait_signal", "data": {"name": "go"}},
            {"id": "again", "type": "restart"},
        ]
        edges, policy = [{"source": step, "target": "again"}], {"restart_version": "live"}
        return {"language": 2, "workflow_id": "chain", "policy": policy, "nodes": nodes, "edges": edges}

    execution = workflows.start(chain("old"))
    workflows.start(chain("new"))
    execution.signal("go")
    assert not any(x.is_migrating for x in workflows._runner.world.state.executions.values())
