"""Tests workflow functions and steps that use the features of Python 3.12 to 3.15."""

from contextlib import ExitStack
from decimal import Decimal

import pytest

from node.coordinator.run import commands as c
from node.language import codec
from node.worker.python_steps.user_steps import from_result
from tests.features.code.test_values import EVERY_PATH, PATHS
from tests.support.rigs.code_rig import PRELUDE, CodeDriver, loaded
from tests.support.rigs.saga_rig import ROOT
from thaiyyal.contract.conversion import ConversionError, dump
from thaiyyal.contract.conversion import load as load_data
from thaiyyal.contract.introspection import describe_all
from thaiyyal.workflows.errors import WorkflowInvalid

TYPES = """
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, ReadOnly, TypedDict
lazy from uuid import UUID
OMITTED = sentinel("OMITTED")
type Pair[T] = tuple[T, T]
type Many[T = Decimal] = list[T]
type Tree = Decimal | list[Tree]
@dataclass
class Box[T = date]:
    item: T
@dataclass
class Order:
    lines: list[Line]
    next: Order | None = None
    first: Annotated[Decimal, "A price."] | Line | None = None
class Row(NamedTuple):
    line: Line
class Closed(TypedDict, closed=True):
    price: ReadOnly[Decimal]
    line: NotRequired[Line]
class Inherited(Closed): pass
class Lines[T](TypedDict, extra_items=T):
    day: date
@dataclass(frozen=True)
class Line:
    price: Decimal
PRICE = Decimal("1.50")
LINE, DAY = Line(PRICE), date(2027, 1, 2)
"""


@pytest.fixture(params=["", "from __future__ import annotations; "], ids=["deferred", "quoted"])
def load(request, tmp_path):
    with ExitStack() as stack:
        yield lambda source: stack.enter_context(loaded(tmp_path, source, request.param + PRELUDE))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        ("Pair[Line]", "LINE, LINE"),
        ("Many", "[PRICE]"),
        ("Tree", "[PRICE, [[PRICE]]]"),
        ("Box[Line]", "Box(LINE)"),
        ("Box", "Box(DAY)"),
        ("Order", "Order([LINE], Order([], None, PRICE), LINE)"),
        ("Row", "Row(LINE)"),
        ("Closed", "{'price': PRICE, 'line': LINE}"),
        ("Lines[Line]", "{'day': DAY, 'other': LINE}"),
        ("frozendict[date, Line]", "frozendict({DAY: LINE})"),
        ("frozendict[str, int] | dict[str, int]", "frozendict(a=1)"),
        (
            "Any",
            "[frozendict(a=PRICE), frozendict({1: frozendict()}), {frozendict(a=1): 2}, {frozendict(b=2)}]",
        ),
        ("UUID", "UUID(int=7)"),
        ("Decimal | OMITTED", "PRICE"),
    ],
)
def test_a_value_passes_through_every_path(load, hint, value):
    module = load(f"{TYPES}{EVERY_PATH}\ntype Hint = {hint}\ndef value(): return {value}\n")
    sent, d = module.value(), CodeDriver(replays=True)
    data = from_result(dump(sent, module.Hint), "")
    plan = d.define(d.definitions["main"]).plan
    d.apply(c.Start(ROOT, plan, "main", None, codec.encode({"given": data}), 5, {}, "default", 0.0))
    d.apply(c.Signal(ROOT, "given", codec.encode(data)))
    d.run()
    assert d.root.error.message.endswith("the end"), d.root.error.message
    assert {path: repr(each) for path, each in module.seen} == dict.fromkeys(PATHS, repr(sent))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        ("Closed", "{'price': PRICE, 'other': 1}"),
        ("Inherited", "{'price': PRICE, 'other': 1}"),
        ("Lines[int]", "{'day': DAY, 'other': 'one'}"),
        ("Decimal | OMITTED", "OMITTED"),
        ("Any", "t'{PRICE}'"),
        ("str", "t'{PRICE}'"),
    ],
)
def test_a_value_that_cannot_arrive_is_refused(load, hint, value):
    module = load(f"{TYPES}\nHint, value = {hint}, {value}")
    with pytest.raises(ConversionError):
        dump(module.value, module.Hint)


def test_json_data_follows_the_rules_for_extra_keys(load):
    module = load(TYPES)
    assert load_data({"day": "2027-01-02", "a": "2.0"}, module.Lines[Decimal])["a"] == Decimal("2.0")
    with pytest.raises(ConversionError, match="other"):
        load_data({"price": "1", "other": 1}, module.Closed)


def test_forms_show_the_fields_of_aliases_and_generic_classes(load):
    load(f"""{TYPES}
from typing import TYPE_CHECKING
if TYPE_CHECKING:
    from thaiyyal import Code, StepContext
type Maybe[T] = T | None
@step_type
def fill(*, ctx: StepContext, many: Many[int], box: Box[bool], lines: Lines[int], closed: Closed, sql: Maybe[Code],
         count: int | OMITTED = OMITTED, order: Order) -> Box: ...
""")
    described = describe_all()["steps"]["fill"]
    fields = described["schema"]["properties"]
    assert fields["many"] == {"type": "array", "items": {"type": "integer"}}
    assert fields["box"]["properties"] == {"item": {"type": "boolean"}}
    assert fields["lines"]["additionalProperties"] == fields["count"] == {"type": "integer"}
    assert (fields["closed"]["required"], fields["closed"]["properties"]["price"]["format"]) == (
        ["price"],
        "decimal",
    )
    assert fields["sql"] == {"type": ["string", "null"], "x-code": True}
    assert fields["order"]["properties"]["lines"]["items"]["required"] == ["price"]
    assert described["result"]["properties"]["item"]["format"] == "date"


@pytest.mark.parametrize(
    "hint", ["Hidden", "list[Hidden] | None", "Hidden[int]", "Alias", "Record", "Bounded"]
)
def test_a_name_that_only_type_checkers_know_is_refused(load, hint):
    load(f"""
        import dataclasses
        type Alias = list[Hidden]
        @dataclasses.dataclass
        class Record:
            part: Hidden | None
        @dataclasses.dataclass
        class Bounded[T: Hidden]:
            part: T
        @workflow
        async def main(ctx: WorkflowContext, given: {hint}): ...
    """)
    with pytest.raises(WorkflowInvalid, match="TYPE_CHECKING"):
        describe_all()


def test_the_context_and_a_helper_need_no_defined_annotations(drive):
    d = drive("""
        async def twice[T](context: WorkflowContext, what: Hidden[T]) -> list[Hidden]:
            return [*await context.call(read, [each, each]) for each in what]
        @workflow
        async def main(ctx: WorkflowContext):
            numbers = await twice(ctx, [1, 2])
            return {**await ctx.with_policy(retry=RETRY).call(read, {str(each): each}) for each in numbers}
        RETRY = frozendict(max_attempts=2)
    """)
    d.begin()
    assert d.result() == {"1": 1, "2": 2}


@pytest.mark.parametrize(
    ("statement", "call"),
    [
        ("import uuid", "uuid.uuid6()"),
        ("import uuid", "uuid.uuid7()"),
        ("lazy from uuid import uuid7", "uuid7()"),
        ("lazy import datetime", "datetime.datetime.now()"),
    ],
)
def test_a_nondeterministic_call_is_refused_at_deployment(load, statement, call):
    load(f"{statement}\n@workflow\nasync def main(ctx): return str({call})")
    with pytest.raises(WorkflowInvalid, match=r"ctx\.(uuid|now)"):
        describe_all()


def test_a_lazy_import_does_not_hide_a_call_in_a_method(drive):
    d = drive("""
        lazy from datetime import datetime
        class Clock:
            def read(self): return str(datetime.now())
        @workflow
        async def main(ctx): return Clock().read()
    """)
    d.begin()
    d.run()
    assert d.root.error.code == "forbidden_call"


def test_random_uuids_of_version_8_replay(drive):
    d = drive("""
        import uuid
        lazy from asyncio import as_completed
        @workflow
        async def main(ctx):
            calls = [ctx.call(write, str(uuid.uuid8())) for _ in range(20)]
            return len({await each for each in as_completed(calls)})
    """)
    d.begin()
    assert d.result() == 20


def test_a_cancelled_task_group_cancels_its_calls(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            async with asyncio.TaskGroup() as group:
                waiting = group.create_task(ctx.signal("go"))
                await ctx.call(read, 1)
                group.cancel()
                await ctx.sleep(5)
            return [waiting.cancelled(), await ctx.signal("go")]
    """)
    d.begin()
    d.run()
    d.signal("go", 7)
    assert d.result() == [True, 7]
