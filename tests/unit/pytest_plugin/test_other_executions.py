"""Tests the `workflows` fixture with callbacks, started children and requests to other executions."""

from decimal import Decimal
from types import SimpleNamespace

import pytest

from thaiyyal import CallFailed, Rejected, workflow


@pytest.fixture(params=["suspended", "replayed"])
def engine(workflows, request):
    workflows.replay = request.param == "replayed"
    return workflows


@pytest.fixture
def bank():
    @workflow("account", policy={"key": "inputs.name"})
    async def account(ctx, name: str, total: Decimal = Decimal(0)) -> Decimal:
        if amount := await ctx.signal("pay", Decimal):
            ctx.restart(total=total + amount)
        return total

    @workflow("opener")
    async def opener(ctx, name: str) -> str:
        id = await ctx.start(account, name)
        await ctx.execution(id).signal("pay", Decimal("1.5"))
        await ctx.execution(f"account/{name}").signal("pay", 2)
        return id

    @workflow("sender")
    async def sender(ctx, to: str, name: str, payload=None):
        other = ctx.execution(to)
        try:
            return await (other.cancel("left") if name == "cancel" else other.signal(name, payload))
        except CallFailed as error:
            return error.code

    @workflow("payments")
    async def payments(ctx) -> list[Decimal]:
        found = []
        for _ in range(2):
            callback = await ctx.callback(Decimal)
            await ctx.call("http", method="POST", url="https://pay.example.com", body={"url": callback.url})
            found.append(await callback)
        return found

    return SimpleNamespace(account=account, opener=opener, sender=sender, payments=payments)


def test_a_started_child_receives_signals_after_its_parent_has_ended(engine, bank):
    parent = engine.start(bank.opener, name="ann")
    [child] = parent.children
    assert (parent.status, child.status) == ("completed", "running")
    engine.run(bank.sender, to=parent.result(), name="pay", payload=0)
    assert child.result() == Decimal("3.5")


def test_a_refused_request_raises_the_code_of_a_node(engine, bank):
    account = engine.start(bank.account, name="ann")
    requests = [("account/bob", "pay", 1), ("account/ann", "other", 1), ("account/ann", "pay", "much")]
    requests += [("account/ann", "cancel", 0), (account.id, "cancel", 0), (account.id, "pay", 1)]
    codes = [engine.run(bank.sender, to=to, name=name, payload=payload) for to, name, payload in requests]
    assert codes == ["not_found", "signal_unknown", "signal_invalid", None, None, "conflict"]
    assert account.status == "cancelled"


def test_a_mock_receives_the_requests(engine, bank):
    engine.mock("execution")
    assert engine.run(bank.sender, to="account/ann", name="cancel") is None
    assert [call.arguments for call in engine.calls("execution")] == [
        {"action": "cancel", "execution": "account/ann", "name": "", "payload": "left"}
    ]


def test_a_test_answers_each_callback_once(engine, bank):
    engine.mock("http", {})
    execution = engine.start(bank.payments)
    first = engine.calls("http")[0].arguments["body"]["url"]
    with pytest.raises(pytest.fail.Exception):
        engine.callback(first, "much")
    engine.callback(first, Decimal("1.50"))
    with pytest.raises(pytest.fail.Exception):
        engine.callback(first, 9)
    engine.callback(engine.calls("http")[1].arguments["body"]["url"], 2)
    assert repr(execution.result()) == "[Decimal('1.50'), Decimal('2')]"


def test_a_mock_can_call_back_before_the_function_waits(engine, bank):
    engine.mock("http", lambda body: engine.callback(body["url"], 7))
    assert engine.run(bank.payments) == [7, 7]


def test_an_update_returns_its_result_at_once_or_after_its_handler_has_waited(engine):
    @workflow("wallet")
    async def wallet(ctx) -> None:
        @ctx.update("add")
        async def add(amount: Decimal) -> Decimal:
            if not amount:
                raise Rejected("nothing to add")
            await ctx.sleep(86400 * (amount > 100))
            return amount * 2

        await ctx.signal("close")

    @workflow("updater")
    async def updater(ctx, to: str, amount: int) -> str:
        try:
            return repr(await ctx.execution(to).update("add", amount, type=Decimal))
        except CallFailed as error:
            return error.code

    id, before = engine.start(wallet).id, engine.now
    assert [engine.run(updater, to=id, amount=each) for each in (2, 0)] == ["Decimal('4')", "update_rejected"]
    assert engine.now == before
    assert engine.run(updater, to=id, amount=500) == "Decimal('1000')"
    assert 86400 <= (engine.now - before).total_seconds() <= 86400 + 3600
    assert len(engine.calls("execution")) == 3
