"""Tests the context, the guards, the log and the durations of workflow functions."""

import decimal
import random
import textwrap

import pytest

from tests.support.rigs.code_rig import CodeDriver
from tests.support.rigs.saga_rig import ROOT
from thaiyyal.workflows import registered
from thaiyyal.workflows.call_sites import call_sites_of
from thaiyyal.workflows.hidden_calls import imported_names


@pytest.fixture(autouse=True)
def own_decimal_context():
    with decimal.localcontext():
        yield


def failure_of(driver):
    driver.begin()
    driver.run()
    assert driver.root.status == "failed"
    return driver.root.error


def test_a_function_starts_with_its_own_copy_of_the_modules_context(drive):
    d = drive("""
        import contextvars, decimal
        @workflow
        async def main(ctx):
            before = str(decimal.Decimal("2.665").quantize(decimal.Decimal("0.01")))
            decimal.getcontext().rounding = decimal.ROUND_DOWN
            return [await ctx.call(read, before), currency.get(), decimal.getcontext().rounding]
        decimal.setcontext(decimal.Context(rounding=decimal.ROUND_HALF_UP))
        currency = contextvars.ContextVar("currency")
        currency.set("EUR")
    """)
    d.begin()
    assert d.result() == ["2.67", "EUR", "ROUND_DOWN"]
    assert decimal.getcontext().rounding == decimal.ROUND_HALF_UP


IMPORTS = """
import dataclasses, datetime as dt, functools, logging, pydantic
from datetime import UTC, date, datetime
from os import urandom
from random import Random, randint, random as fraction
from secrets import choice, token_hex
from time import time as clock
from uuid import uuid4
"""


@pytest.mark.parametrize(
    ("expression", "advice"),
    [
        ("uuid4()", "ctx.uuid()"),
        ("randint(1, 9)", "ctx.random()"),
        ("fraction()", "ctx.random()"),
        ("Random().random()", "ctx.random()"),
        ("clock()", "ctx.now()"),
        ("urandom(2)", "a step"),
        ("token_hex()", "a step"),
        ("choice('ab')", "ctx.random()"),
        ("datetime.now(UTC)", "ctx.now()"),
        ("dt.datetime.utcnow()", "ctx.now()"),
        ("date.today()", "ctx.now()"),
    ],
)
def test_an_imported_name_in_a_method_is_refused_before_the_write(drive, expression, advice):
    source = f"""
        class Booking:
            def pin(self):
                return {expression}
        @workflow
        async def main(ctx):
            await ctx.call(write, str(Booking().pin()))
    """
    d = drive(IMPORTS + textwrap.dedent(source))
    error = failure_of(d)
    assert (error.code, error.message.partition(": ")[0], d.effects) == ("forbidden_call", "shop.py:17", [])
    assert advice in error.message


RECORDS = {
    "dataclass": "@dataclasses.dataclass\nclass Booking:\n    id: object = dataclasses.field(default_factory={})\n",
    "model": "class Booking(pydantic.BaseModel):\n    id: object = pydantic.Field(default_factory={})\n",
}
BUILDS = """
@workflow(policy={"on_bug": "fail"})
async def main(ctx):
    await ctx.call(write, Booking(id=1).id)
    try:
        booking = Booking()
    except Exception:
        booking = None
    await ctx.call(write, str(booking))
"""


@pytest.mark.parametrize("kind", RECORDS)
@pytest.mark.parametrize("factory", ["uuid4", "datetime.now", "clock", "lambda: datetime.now(UTC)"])
def test_a_generated_default_is_refused_when_the_function_builds_the_record(drive, kind, factory):
    d = drive(IMPORTS + RECORDS[kind].format(factory) + BUILDS)
    assert failure_of(d).code == "forbidden_call"
    assert [what for what, _ in d.effects] == [1]


def test_steps_logging_and_seeded_generators_are_not_refused(drive):
    source = """
        class Stamp(logging.Filter):
            def filter(self, record):
                record.stamps = datetime.now(UTC), uuid4(), time.time()
                return True
        class Clock:
            def read(self, is_real):
                return clock() if is_real else 0
            def __str__(self):
                return str(clock() > 0)
        @step_type("stamp", effect="read")
        def stamp():
            return Clock().read(True) > 0
        @workflow
        async def main(ctx):
            logger = logging.Logger("shop")
            logger.addFilter(Stamp())
            logger.error("text")
            ctx.log(Clock())
            numbers = [Clock().read(False), Random(1).randint(0, 99), ctx.random().randint(3, 3)]
            return [*numbers, await ctx.call(stamp)]
    """
    d = drive(IMPORTS + textwrap.dedent(source))
    d.begin()
    assert (d.result(), d.logs) == ([0, 17, 3, True], ["True"])


def test_calls_are_not_watched_if_only_steps_and_inputs_use_the_clock(load):
    source = """
        def helper():
            return datetime.now(UTC)
        @step_type("stamp")
        def stamp():
            return helper()
        @workflow
        async def main(ctx, booking: Booking):
            await ctx.call(stamp)
            return await ctx.signal("changed", Booking), ctx.now(), Random(1)
    """
    load(IMPORTS + RECORDS["model"].format("uuid4") + textwrap.dedent(source))
    assert not imported_names(call_sites_of(registered()["main"])).needs_watch


def test_the_log_takes_any_message(drive):
    d = drive("""
        class Broken:
            def __str__(self):
                raise KeyError
        @workflow
        async def main(ctx):
            for message in (Broken(), 10**5000, "a\\ud800", None):
                ctx.log(message, field=message)
            return "done"
    """)
    d.begin()
    assert d.result() == "done"
    assert d.logs == ["<Broken: str() raised KeyError>", "<int: str() raised ValueError>", "a?", "None"]


def waiting_for(line):
    return f"from datetime import timedelta\nfrom math import inf, nan\n@workflow\nasync def main(ctx):\n    {line}\n"


@pytest.mark.parametrize(
    "line",
    [
        *(f"await ctx.sleep({each})" for each in ("nan", "inf", "True", "10**400", "timedelta.max", "None")),
        *(f"await asyncio.sleep({each})" for each in ("nan", "inf", "10**400", "timedelta.max")),
        "async with asyncio.timeout(nan): await ctx.signal('go')",
        "async with asyncio.timeout_at(nan): await ctx.signal('go')",
        "await asyncio.wait_for(asyncio.Future(), nan)",
        "await asyncio.wait([asyncio.Future()], timeout=nan)",
    ],
)
def test_an_impossible_duration_is_named_in_the_error(drive, line):
    error = failure_of(drive(waiting_for(line)))
    assert error.message.startswith("shop.py:11: ")
    assert "duration" in error.message


@pytest.mark.parametrize(
    "line",
    [
        *(f"await ctx.sleep({each})" for each in ("-1", "-inf", "-10**400", "timedelta.min", "1e-9")),
        *(f"await asyncio.wait_for(ctx.call(read, 1), {each})" for each in ("inf", "10**400")),
        "async with asyncio.timeout(inf): await ctx.call(read, 1)",
        "await asyncio.wait([asyncio.create_task(asyncio.sleep(inf)), asyncio.create_task(ctx.call(read, 1))], "
        "return_when='FIRST_COMPLETED')",
    ],
)
def test_a_negative_sleep_ends_at_once_and_an_infinite_timer_never_fires(drive, line):
    d = drive(waiting_for(line))
    d.begin()
    d.run()
    d.wait(1)
    assert d.result() is None


LIBRARY = """
import uuid
library = {"random": random, "uuid": uuid}
exec("def jitter(): return [random.random(), random.uniform(1, 5)]", library)
exec("def token(): return uuid.uuid4().hex", library)
"""


def test_a_library_gets_random_values_that_replay_from_a_separate_stream(drive):
    source = """
        @workflow
        async def main(ctx):
            for _ in range(2):
                exec("random.random()" * (len(library) == 5), library)  # as in a module's first import
                library["is_imported"] = True
                await ctx.call(write, library["jitter"]())
            return ctx.random().random()
    """
    d, shared = drive(LIBRARY + textwrap.dedent(source)), random.Random(f"{ROOT} libraries")
    d.begin()
    assert d.result() == random.Random(ROOT).random()
    assert d.written == [[shared.random(), shared.uniform(1, 5)] for _ in range(2)]


def test_the_uuids_of_a_library_stay_unpredictable(load):
    module, tokens = load(LIBRARY + "@workflow\nasync def main(ctx):\n    return library['token']()"), set()
    for _ in range(2):
        d = CodeDriver()
        d.module = module
        d.begin()
        tokens.add(d.result())
    assert len(tokens) == 2
