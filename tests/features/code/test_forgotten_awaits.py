"""A missing `await` is refused at deployment, or fails the function. It never skips a write silently."""

import gc
import textwrap

import pytest

from thaiyyal.contract.introspection import describe_all
from thaiyyal.workflows.errors import WorkflowInvalid

HELPERS = """
async def refund(ctx, what):
    return await ctx.call(write, what)
async def forwards(ctx):
    return ctx.call(write, "a")
async def limited(limit, call):
    async with limit:
        return await call
class Shop:
    def __init__(self, ctx):
        self.ctx = ctx
    async def refund(self):
        return await self.ctx.call(write, "a")
def shop_of(ctx):
    return Shop(ctx)
@workflow(policy={"on_bug": "fail"})
async def main(ctx, is_last: bool = False):
"""
ADVICE = "() does nothing unless it is awaited; put `await` before it"
# Python warns when a replay is discarded, and when a test ends.
pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


@pytest.fixture(autouse=True)
def collected():
    yield
    gc.collect(1)


def source(body):
    return HELPERS + textwrap.indent(body, "    ")


def finished(drive, body, version=2):
    d = drive(source(body))
    d.definitions["main"]["nodes"][0]["data"]["version"] = version
    d.begin()
    d.run()
    d.wait(10)
    d.run()
    return d


def writes(d):
    return [what for what, _ in d.effects]


@pytest.mark.parametrize(
    ("body", "name"),
    [
        ("ctx.call(write, 'a')", "ctx.call"),
        ("refund(ctx, 'a')", "refund"),
        ("Shop(ctx).refund()", "refund"),
        ("shop = Shop(ctx); shop.refund()", "refund"),
        ("if refund(ctx, 'a'): return 1", "refund"),
        ("if is_last or not ctx.approval(title='a'): return 1", "ctx.approval"),
        ("[ctx.call(write, each) for each in 'ab']", "ctx.call"),
        ("calls = [ctx.call(write, each) for each in 'ab']; return len(calls)", "ctx.call"),
        ("calls = []; calls.append(refund(ctx, 'a'))", "refund"),
        ("receipt = ctx.call(write, 'a'); return f'{receipt}'", "ctx.call"),
        ("asyncio.gather(refund(ctx, 'a')); return 1", "gather"),
        ("asyncio.sleep(60)", "sleep"),
        ("nested()\nasync def nested(): pass", "nested"),
    ],
)
def test_deployment_refuses_what_the_source_shows(load, body, name):
    load(source(body))
    with pytest.raises(WorkflowInvalid) as refused:
        describe_all()
    assert (refused.value.line, refused.value.text) == (23, name + ADVICE)


@pytest.mark.parametrize(
    ("body", "line", "name"),
    [
        ("shop_of(ctx).refund()\nawait ctx.call(write, 'next')", 23, "refund"),
        ("if shop_of(ctx).refund(): await ctx.call(write, 'next')", 23, "refund"),
        ("try: shop_of(ctx).refund(); await ctx.call(write, 'next')\nexcept Exception: pass", 23, "refund"),
        ("shop_of(ctx).refund()\nawait asyncio.Event().wait()", 23, "refund"),
        ("shop_of(ctx).refund()\nctx.restart()", 23, "refund"),
        ("receipt = shop_of(ctx).refund()\nreturn f'{receipt}'", 23, "refund"),
        ("await forwards(ctx)\nawait ctx.call(write, 'next')", 10, "call"),
        ("calls = {'a': [ctx.call(write, 'a')]}\nreturn list(calls)", 23, "call"),
        ("list(map(lambda each: refund(ctx, each), 'ab'))\nawait ctx.call(write, 'next')", 23, "refund"),
    ],
)
def test_any_other_fails_the_function_before_its_next_write(drive, body, line, name):
    d = finished(drive, body)
    assert (d.root.status, d.root.error.message) == ("failed", f"shop.py:{line}: {name}{ADVICE}")
    assert writes(d) == []


def test_cleanup_and_compensations_run(drive):
    body = "ctx.undo(write, 'undo')\ntry: shop_of(ctx).refund(); await ctx.call(write, 'next')\n"
    d = finished(drive, body + "finally: await ctx.call(write, 'cleanup')")
    assert (d.root.status, writes(d)) == ("failed", ["cleanup", "undo"])


def test_a_stored_version_continues(drive):
    d = finished(drive, "shop_of(ctx).refund()\nawait ctx.call(write, 'next')", version=1)
    assert (d.root.status, writes(d)) == ("completed", ["next"])


@pytest.mark.parametrize(
    "body",
    [
        "call = refund(ctx, 'a'); await ctx.call(read, 1); await call",
        "calls = []; calls.append(refund(ctx, 'a')); await asyncio.gather(*calls)",
        "await (refund(ctx, 'a') if not is_last else refund(ctx, 'b'))",
        "asyncio.gather(refund(ctx, 'a')); await ctx.sleep(1)",
        "await (await forwards(ctx))",
        "refund(ctx, 'b').close(); await refund(ctx, 'a')",
        "limited(None, refund(ctx, 'b')).close(); await refund(ctx, 'a')",
        "asyncio.create_task(asyncio.wait_for(refund(ctx, 'b'), 5)).cancel(); await refund(ctx, 'a')",
        "asyncio.create_task(limited(asyncio.Semaphore(0), refund(ctx, 'b'))); await refund(ctx, 'a')",
        "try: await asyncio.gather(refund(ctx, 'b'), refund(ctx, {}['c']))\nexcept KeyError: await refund(ctx, 'a')",
        "async def bad(): await asyncio.gather(refund(ctx, 'b'), {}['c'])\n"
        "await asyncio.gather(bad(), refund(ctx, 'a'), return_exceptions=True)",
        "if is_last: return\nlater = refund(ctx, 'b'); await refund(ctx, 'a'); ctx.restart(is_last=True); await later",
    ],
)
def test_a_coroutine_may_be_awaited_later_closed_or_skipped_by_unwinding(drive, body):
    d = finished(drive, body)
    assert (d.root.status, writes(d)) == ("completed", ["a"])


def test_the_exception_that_skips_an_await_is_the_error(drive):
    d = finished(drive, "later = refund(ctx, 'b'); await asyncio.gather(refund(ctx, 'a'), {}['c'], later)")
    assert d.root.error.message == "shop.py:23: KeyError: 'c'"
