"""Values that a class generates during a conversion are the same in every replay, on the state machine."""

import textwrap

import pytest

from node.language import codec
from tests.features.code.test_migrations import _Driver as MigratingDriver
from tests.support.rigs.code_rig import CodeDriver

TYPES = """\
import itertools, uuid
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from pydantic import BaseModel, ConfigDict, Field, PrivateAttr, field_validator, model_validator
days = itertools.count()

@dataclass
class Order:
    cents: int = 100
    id: uuid.UUID = field(default_factory=lambda: uuid.uuid4())
    lines: list[str] = field(default_factory=list)
    def __post_init__(self):
        self.cents = self.cents * 119 // 100

@dataclass
class Filled:
    id: str | None = None
    token: str = field(init=False)
    def __post_init__(self):
        self.id, self.token = self.id or uuid.uuid4().hex, uuid.uuid4().hex

class Line(BaseModel):
    model_config = ConfigDict(extra="forbid")
    id: uuid.UUID = Field(default_factory=uuid.uuid4, alias="lineId")
    at: datetime = Field(default_factory=datetime.now)

class Cart(BaseModel):
    lines: dict[int, list[Line]]

class Replaced(BaseModel):
    id: str
    @field_validator("id")
    @classmethod
    def generate(cls, id):
        return uuid.uuid4().hex if id == "auto" else id

@dataclass
class Dated:
    day: date = field(default_factory=lambda: date(2027, 1, 1) + timedelta(next(days) // 2))

class Hidden(BaseModel):
    _id: uuid.UUID = PrivateAttr(default_factory=uuid.uuid4)

async def confirmed(ctx, value):
    "Return whether a value is still the same after a replay."
    before = await ctx.call(read, repr(value))
    await ctx.call(write, repr(value))
    return before == repr(value)
"""
CASES = [
    ("Order", {"cents": 10000}, "value.cents == 11900"),
    ("Order", {}, "value.cents == 119"),
    ("list[Order | None]", [{}, None, {}], "value[0].id != value[2].id"),
    ("Filled", {}, "value.id"),
    ("Filled", {"id": None}, "value.id"),
    ("Cart", {"lines": {"7": [{}]}}, "not value.lines[7][0].model_fields_set"),
    ("Replaced", {"id": "auto"}, "len(value.id) == 32"),
    ("Dated", {}, "value.day"),
]


@pytest.fixture
def start(drive):
    def start(source, **inputs):
        driver = drive(TYPES + textwrap.dedent(source))
        driver.begin(**inputs)
        return driver

    return start


@pytest.mark.parametrize(("hint", "data", "check"), CASES)
def test_an_input_is_converted_once(start, hint, data, check):
    source = f"""
        @workflow
        async def main(ctx, value: {hint}):
            return await confirmed(ctx, value) and bool({check})
    """
    assert start(source, value=data).result() is True


def test_equal_signals_get_their_own_values(start):
    driver = start("""
        @workflow
        async def main(ctx):
            orders = [await ctx.signal("order", Order) for _ in range(2)]
            return [await confirmed(ctx, orders), orders[0].id != orders[1].id, orders[1].cents]
    """)
    for _ in range(2):
        driver.signal("order", {"cents": 10000})
    assert driver.result() == [True, True, 11900]


def test_a_result_that_is_a_dict_is_converted_once(start):
    source = """
        @step_type("lookup", effect="read")
        def lookup() -> Line: return {}
        @workflow
        async def main(ctx):
            return await confirmed(ctx, await ctx.call(lookup))
    """
    assert start(source).result() is True


def test_all_attempts_get_the_same_value_for_an_argument_that_is_a_dict(start):
    driver = start("""
        seen = []
        @step_type("charge", effect="read")
        def charge(order: Order):
            seen.append((order.id, order.cents))
            if len(seen) == 1:
                raise StepFailed("busy", retryable=False)
        @workflow
        async def main(ctx):
            await ctx.call(charge, {"cents": 10000})
    """)
    driver.run()
    driver.retry()
    driver.result()
    first, second = driver.module.seen
    assert (first, first[1]) == (second, 11900)


def test_a_restart_passes_on_the_generated_fields_of_unchanged_inputs(start):
    driver = start(
        """
        @workflow
        async def main(ctx, order: Order, again: bool = True):
            await ctx.call(write, [str(order.id), order.cents])
            if again:
                ctx.restart(again=False)
        """,
        order={"cents": 10000},
    )
    driver.run()
    (first, _), (second, _) = driver.effects
    assert (first, first[1]) == (second, 11900)


def test_only_generated_fields_are_recorded(start):
    driver = start(
        """
        @workflow
        async def main(ctx, new: Order, complete: Order, plain: list[int]):
            return str(new.id)
        """,
        new={"cents": 1},
        complete={"cents": 1, "id": "0" * 32},
        plain=[1],
    )
    id = driver.result()
    [record] = driver.root.calls.generated
    assert codec.decode(record.item)["item"]["fields"] == [[["id"], id, False]]


def test_a_value_that_cannot_be_recorded_fails_before_the_first_call(start):
    source = """
        @workflow
        async def main(ctx, value: Hidden):
            await ctx.call(write, "too late")
    """
    driver = start(source, value={})
    driver.run()
    assert (driver.root.error.code, driver.effects) == ("invalid_data", [])
    assert " value: " in driver.root.error.message


def test_mutable_defaults_are_not_shared(start):
    driver = start("""
        MISSING = object()
        @step_type("add", effect="read")
        def add(name, names=[], flag=MISSING):
            names.append(name)
            return names if flag is MISSING else None
        @workflow
        async def main(ctx, counts: dict = {}, seen: set[str] = set()):
            counts[len(counts)] = len(seen)
            seen.add("a")
            return [await ctx.call(add, "ann"), await ctx.call(add, "bo"), len(counts), counts[0]]
    """)
    assert driver.result() == [["ann"], ["bo"], 1, 0]
    assert driver.module.main.__defaults__ == ({}, set())


def test_a_migration_retains_the_generated_values_and_adds_those_of_a_new_field(load):
    source = """
        from dataclasses import dataclass, field
        from uuid import uuid4
        @dataclass
        class Order:
            id: str = field(default_factory=lambda: uuid4().hex)
            {}
        @workflow
        async def main(ctx, order: Order):
            await ctx.call(write, order.id)
            await ctx.signal("go")
            return await ctx.call(read, repr(order)) == repr(order) and order.id
    """
    load(source.format(""))
    driver = MigratingDriver(replays=True)
    driver.begin(order={})
    driver.run()
    load(source.format("key: str = field(default_factory=lambda: uuid4().hex)"))
    driver.packages = (new := CodeDriver()).packages
    driver.begin_migration(new.definitions["main"])
    driver.apply(driver.replayed())
    assert driver.end_migration().moved == 1
    driver.signal("go")
    assert driver.result() == driver.effects[0][0]
