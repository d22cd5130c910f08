"""The compensation in a policy `undo` gets the values that its write used, or the write is refused."""

import json
from datetime import date
from decimal import Decimal

import pytest

from tests.support.rigs.code_rig import CodeDriver
from thaiyyal.contract.conversion import is_same
from thaiyyal.workflows.errors import WorkflowInvalid

SHOP = """
    import os
    from dataclasses import dataclass
    from datetime import date
    from decimal import Decimal
    @dataclass
    class Receipt:
        total: Decimal
    class Client: pass
    CLIENT, MISSING, seen = Client(), object(), []
    @step_type("charge")
    def charge({write}){returns}:
        seen.append(locals())
        return {result}
    @step_type("refund")
    def refund({undo}): seen.append(locals())
    @workflow
    async def main(ctx):
        step, given = charge, dict({given})
        await ctx.with_policy(undo=refund, undo_if_in_doubt=True).call({step}, **given)
        await ctx.signal("go")
        raise StepFailed("out of stock")
"""


def shop(write, undo, given="", *, returns="", result="None", step="charge"):
    return SHOP.format(write=write, undo=undo, given=given, returns=returns, result=result, step=step)


def refunded(d):
    """Let the execution fail, and return the arguments of the compensation."""
    d.signal("go")
    d.run()
    assert (d.root.error.code, d.root.saga.completed) == ("step_failed", 1), d.root.error
    return d.module.seen[-1]


@pytest.mark.parametrize(
    ("write", "undo", "given", "expected"),
    [
        ("*, currency: str = 'USD'", "*, currency: str = 'USD'", "currency='JPY'", {"currency": "JPY"}),
        ("item, count: int = 10", "count: int = 1, note='own'", "item='tea'", {"count": 10, "note": "own"}),
        ("item, count=10", "**fields", "item='tea'", {"fields": {"item": "tea", "count": 10}}),
        (
            "**more: Decimal",
            "tip, **fields",
            "tip=Decimal('0.10'), fee=Decimal(1)",
            {"tip": Decimal("0.10"), "fields": {"fee": Decimal(1)}},
        ),
        ("amount: Decimal = Decimal('1.50')", "amount", "", {"amount": Decimal("1.50")}),
        ("amount", "amount: Decimal | None", "amount=Decimal('1.50')", {"amount": Decimal("1.50")}),
        ("day: date", "day: str | date", "day=date(2027, 1, 2)", {"day": date(2027, 1, 2)}),
        ("amount: int", "amount: float", "amount=3", {"amount": 3.0}),
        ("note: str = None", "note", "", {"note": None}),
        ("note=MISSING, count=MISSING", "note='own', **fields", "", {"note": "own", "fields": {}}),
        ("text", "text", "text='{{ secrets.KEY }}'", {"text": "{{ secrets.KEY }}"}),
    ],
)
@pytest.mark.parametrize("step", ["charge", "step"])
def test_a_compensation_gets_the_values_that_its_write_used(load, write, undo, given, expected, step):
    module, d = load(shop(write, undo, given, step=step)), CodeDriver(replays=True)
    d.module = module
    d.begin()
    assert is_same(expected, refunded(d))


def test_a_default_that_cannot_be_stored_is_passed_on(drive):
    d = drive(shop("client: Client = CLIENT", "client: Client"))
    d.begin()
    assert refunded(d)["client"] is d.module.CLIENT


@pytest.mark.parametrize(("returns", "undo"), [(" -> Receipt", "result"), ("", "result: Receipt")])
def test_the_result_has_its_type_or_is_none_in_doubt(drive, returns, undo):
    d = drive(shop("", undo, returns=returns, result="Receipt(Decimal('0.10'))"))
    d.begin()
    assert is_same(d.module.Receipt(Decimal("0.10")), refunded(d)["result"])
    d = CodeDriver()
    d.begin()
    d.fail("charge", "outcome_unknown")
    d.run()
    assert (d.root.status, d.root.saga.completed) == ("failed", 1)


def test_a_default_from_the_environment_outlives_a_change_but_a_credential_is_not_stored(load, monkeypatch):
    write = "currency=os.environ['SHOP_CURRENCY'], headers={'X': 'Bearer ' + os.environ['SHOP_TOKEN']}"
    monkeypatch.setenv("SHOP_CURRENCY", "JPY")
    monkeypatch.setenv("SHOP_TOKEN", "first-token")
    load(shop(write, "currency, headers"))
    d = CodeDriver(replays=True)
    d.begin()
    d.run()
    assert "JPY" not in json.dumps(d.definitions)
    assert b"first-token" not in b"".join(d.root.calls.values())
    monkeypatch.setenv("SHOP_CURRENCY", "USD")
    monkeypatch.setenv("SHOP_TOKEN", "other-token")
    d.module = load(shop(write, "currency, headers"))
    assert refunded(d) == {"currency": "JPY", "headers": {"X": "Bearer other-token"}}


@pytest.mark.parametrize(
    ("write", "undo", "returns", "name"),
    [
        ("amount", "amount, order", "", "needs order"),
        ("amount: Decimal", "amount: float", "", "the amount"),
        ("amount: Decimal", "**fields: str", "", "the amount"),
        ("items: list[int] | None", "items: list[str] | None", "", "the items"),
        ("", "result: int", " -> Receipt", "the result"),
    ],
)
def test_a_mismatch_in_the_signatures_is_refused_at_deployment(load, write, undo, returns, name):
    load(shop(write, undo, returns=returns))
    with pytest.raises(WorkflowInvalid, match=name):
        CodeDriver()


@pytest.mark.parametrize(
    ("write", "undo", "given", "step"),
    [
        ("**fields", "order", "amount=1", "charge"),
        ("amount", "order", "amount=1", "step"),
        ("amount", "amount: str", "amount=Decimal('0.10')", "charge"),
        ("amount: int | str", "amount: int", "amount='3'", "charge"),
        ("amount: int | None = None", "amount: int = 5", "", "charge"),
    ],
)
def test_any_other_mismatch_is_refused_before_the_write_runs(drive, write, undo, given, step):
    d = drive(shop(write, undo, given, step=step))
    d.begin()
    d.run()
    assert (d.root.error.code, d.written) == ("invalid_data", [])


def test_a_registration_without_a_required_argument_is_refused_at_once(drive):
    d = drive("""
        @workflow
        async def main(ctx, given: dict):
            ctx.undo(write, **given)
    """)
    d.begin(given={})
    d.run()
    assert (d.root.error.code, d.written) == ("invalid_data", [])
