"""Tests that values pass through every path of a code workflow unchanged, or are refused."""

import os

import pytest

from node.coordinator.run import commands as c
from node.language import codec
from node.worker.python_steps.user_steps import from_result
from tests.support.rigs.code_rig import CodeDriver
from tests.support.rigs.saga_rig import ROOT
from tests.support.typed_values import fingerprint, source_of
from thaiyyal.contract.conversion import dump
from thaiyyal.workflows.errors import WorkflowInvalid

EVERY_PATH = """
seen = []
@step_type(effect="read")
def echo(*, given: Hint) -> Hint:
    seen.append(("argument", given))
    return given
@step_type
def reserve(*, given: Hint) -> Hint:
    return given
@step_type
def release(*, given: Hint, result: Hint) -> None:
    seen.extend([("compensation", given), ("compensation's result", result)])
@step_type
def clean_up(*, given: Hint) -> None:
    seen.append(("ctx.undo", given))
@workflow
async def part(ctx, given: Hint, is_last: bool = False) -> Hint:
    seen.append(("restart" if is_last else "child", given))
    if not is_last:
        ctx.restart(given=given, is_last=True)
    return given
@workflow
async def main(ctx, given: Hint):
    seen.append(("input", given))
    seen.append(("signal", await ctx.signal("given", Hint)))
    seen.append(("result", await ctx.call(echo, given=given)))
    seen.append(("child's result", await ctx.child(part, given)))
    ctx.undo(clean_up, given=given)
    await ctx.with_policy(undo=release).call(reserve, given=given)
    raise StepFailed("the end")
"""
PATHS = {
    *("input", "signal", "argument", "result", "child", "restart", "child's result"),
    *("ctx.undo", "compensation", "compensation's result"),
}


@pytest.mark.parametrize("seed", [*range(500 if os.environ.get("THAIYYAL_SOAK") else 40), 2664, 2703, 5672])
def test_a_generated_value_passes_through_every_path_and_every_replay(load, seed):
    module = load(source_of(seed) + EVERY_PATH)
    sent, d = module.value(), CodeDriver(replays=True)
    data = from_result(dump(sent, module.Hint), "")
    plan = d.define(d.definitions["main"]).plan
    d.apply(c.Start(ROOT, plan, "main", None, codec.encode({"given": data}), 5, {}, "default", 0.0))
    d.apply(c.Signal(ROOT, "given", codec.encode(data)))
    d.run()
    assert d.root.error.message.endswith("the end"), d.root.error.message
    assert {path for path, _ in module.seen} == PATHS
    assert [(path, fingerprint(each)) for path, each in module.seen] == [
        (path, fingerprint(sent)) for path, _ in module.seen
    ]


TYPES = """
    import dataclasses, datetime, decimal, typing, zoneinfo, pydantic
    from decimal import Decimal
    @dataclasses.dataclass
    class Gross:
        cents: int
        def __post_init__(self):
            self.cents = self.cents * 119 // 100
    @dataclasses.dataclass
    class Group:
        members: list["str | Group"]
    class Login(pydantic.BaseModel):
        password: pydantic.SecretStr
    @step_type
    def charge(*, price: Gross) -> int:
        return price.cents
    @step_type(effect="read")
    def price() -> Decimal:
        return Decimal("10.50")
"""


def main_with(*lines, before=""):
    return f"{TYPES}{before}\n    @workflow\n    async def main(ctx):\n" + "".join(
        f"        {each}\n" for each in lines
    )


def test_a_record_that_would_be_taxed_twice_is_refused_before_the_step_runs(drive):
    d = drive(main_with("await ctx.call(charge, price=Gross(10000))"))
    d.begin()
    d.run()
    assert (d.root.error.code, d.effects) == ("not_storable", [])
    assert "an argument of charge cannot be stored: price.cents: it would arrive" in d.root.error.message


def test_a_week_after_a_result_is_in_its_zone_and_a_decimal_has_its_places(drive):
    before = """
    @step_type(effect="read")
    def appointment() -> datetime.datetime:
        return datetime.datetime(2027, 3, 26, 9, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))
    """
    lines = (
        "later = await ctx.call(appointment) + datetime.timedelta(days=7)",
        'return f"{later} {await ctx.call(price)}"',
    )
    d = drive(main_with(*lines, before=before))
    d.begin()
    assert d.result() == "2027-04-02 09:00:00+02:00 10.50"


def test_deep_records_are_restored_at_every_level(drive):
    before = """
    @step_type(effect="read")
    def plan(depth: int) -> Group:
        return Group(["leaf"]) if depth == 0 else Group(["leaf", plan(depth - 1)])
    """
    d = drive(main_with("return repr(await ctx.call(plan, 40)).count('Group(')", before=before))
    d.begin()
    assert d.result() == 41


def test_the_result_of_an_execution_is_plain_data(drive):
    d = drive(
        main_with(
            "times = datetime.timedelta(minutes=1), {datetime.date(2027, 1, 5): datetime.time(9)}",
            "return [await ctx.call(price), {2, 1}, *times]",
        )
    )
    d.begin()
    assert d.result() == [10.5, [1, 2], 60, {"2027-01-05": "09:00:00"}]


def test_a_built_in_step_never_gets_asterisks_for_a_secret(drive):
    d = drive(main_with('await ctx.call("set", values={"login": Login(password="hunter2")})'))
    d.begin()
    d.run()
    assert d.root.error.code == "not_storable"
    assert "values.login.password: a secret would be stored" in d.root.error.message


@pytest.mark.parametrize(
    ("signature", "message"),
    [
        ("(login: Login)", "step send: login.password: a secret would be stored"),
        ("(login) -> list[typing.IO]", "step send: result: a value of type IO cannot be stored"),
        ("(login: 'Imported')", "step send: login: Imported is not defined when the code runs"),
    ],
)
def test_deployment_refuses_an_annotation_whose_values_cannot_be_stored(drive, signature, message):
    with pytest.raises(WorkflowInvalid, match=message):
        drive(main_with("await ctx.call(send, 1)", before=f"    @step_type\n    def send{signature}: ..."))


@pytest.mark.parametrize(("version", "expected"), [(1, "str"), (2, "HttpUrl")])
def test_a_stored_function_still_gets_the_text_of_a_pydantic_type(load, version, expected):
    load("import pydantic\n@workflow\nasync def main(ctx, url: pydantic.HttpUrl): return type(url).__name__")
    d = CodeDriver()
    d.definitions["main"]["nodes"][0]["data"]["version"] = version
    d.begin(url="https://example.com")
    assert d.result() == expected


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("Gross(10000)", "given.0: it would be restored with other values"),
        ("Job(dry_run=True)", "given.0: it would be restored with other values"),
        ("Job(quantity=5)", "given.0: it would be restored with other values"),
        ("Job()", "[{'Quantity': 1}]"),
        ("Group(['a'])", "[{'members': ['a']}]"),
    ],
)
def test_a_child_that_is_named_by_its_id_never_gets_a_changed_record(drive, value, expected):
    before = """
    class Job(pydantic.BaseModel):
        quantity: int = pydantic.Field(1, serialization_alias="Quantity")
        dry_run: bool = pydantic.Field(False, exclude=True)
    @workflow
    async def part(ctx, given): return repr(given)
    """
    d = drive(main_with(f'return await ctx.child("part", given=[{value}])', before=before))
    d.begin()
    d.run()
    assert expected in (d.root.error.message if d.root.error else d.result())
