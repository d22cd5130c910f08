"""Calls for a type checker. A line with `# error` must be reported, and one with `# plugin` if mypy has the plugin."""

import asyncio
from typing import Any, assert_type

from thaiyyal import (
    Connection,
    HttpConnection,
    PostgresConnection,
    StepContext,
    WorkflowContext,
    step_type,
    workflow,
)


@step_type("plain")
def plain(*, order: int, amount: float = 1) -> str:
    return ""


@step_type
async def waits(order: int, amount: float = 1) -> str:
    return ""


@step_type("first")
def first(ctx: StepContext, order: int, amount: float = 1) -> str:
    return ""


@step_type("waits_first")
async def waits_first(ctx: StepContext, *, order: int, amount: float = 1) -> str:
    return ""


@step_type("last", effect="write")
def last(*, order: int, amount: float = 1, ctx) -> str:
    return ""


@step_type("waits_last")
async def waits_last(order: int, *, ctx: StepContext, amount: float = 1) -> str:
    return ""


@step_type("untyped_input")
def untyped_input(value, order: int) -> str:
    return ""


@step_type(effect="read")
async def count(*, connection: PostgresConnection) -> int:
    await connection.aquery(1)  # error
    return len(await connection.aquery("select 1"))


@step_type
def post(*, connection: HttpConnection) -> int:
    connection.request("POST", "/", json={})  # error
    return connection.request("POST", "/", body={}).status


class Crm(Connection):
    url: str


@step_type("connected")
async def connected(*, connection: Crm, order: int = 1) -> str:
    return ""


@step_type("connected_first")
def connected_first(ctx: StepContext, *, connection: Crm | None = None, order: int = 1) -> str:
    return ""


@workflow("child")
async def child(ctx: WorkflowContext, order: int, amount: float = 1) -> str:
    return ""


@workflow("parent")
async def parent(ctx: WorkflowContext, unknown: Any) -> None:
    assert_type(await ctx.call("http", url="https://a.example"), Any)
    assert_type(await ctx.child("other", order=1), Any)
    assert_type(await ctx.signal("paid", int), int)
    assert_type(await ctx.call(untyped_input, value=1, order=1), str)
    assert_type(await ctx.call(waits, 1, 2), str)
    assert_type(await ctx.call(first, 1, 2), str)
    assert_type(await ctx.with_policy(queue="a").call(last, order=1), str)
    assert_type(await asyncio.create_task(ctx.call(last, order=1)), str)
    assert_type(await asyncio.gather(*(ctx.call(plain, order=each) for each in (1, 2))), list[str])
    await ctx.call(waits_first, order=unknown)
    await ctx.call(untyped_input, order=1)  # error
    await ctx.with_policy(queue="a").call(last, order="1")  # plugin
    ctx.undo(first, order="1")  # plugin

    assert_type(await ctx.call(connected, connection="crm"), str)
    assert_type(await ctx.call(connected_first, connection="crm"), str)
    assert_type(await ctx.call(connected_first), str)
    assert_type(await ctx.call(count, connection="db"), int)
    assert_type(await ctx.call(post, connection="api"), int)
    await ctx.undo(connected, connection="crm")
    await ctx.undo(connected_first, connection="crm")
    await ctx.call(connected)  # error
    await ctx.call(connected, connection=1)  # error
    await ctx.call(connected, connection="crm", order="1")  # plugin
    await ctx.call(connected, connection=Crm(url=""))  # plugin

    assert_type(await ctx.call(plain, order=1, amount=2), str)
    abs(await ctx.call(plain, order=1))  # error
    await ctx.call(plain, order="1")  # error
    await ctx.call(plain, amount=2)  # error
    await ctx.call(plain, order=1, amont=2)  # error

    assert_type(await ctx.call(waits, order=1, amount=2), str)
    abs(await ctx.call(waits, order=1))  # error
    await ctx.call(waits, order="1")  # error
    await ctx.call(waits, amount=2)  # error
    await ctx.call(waits, order=1, amont=2)  # error

    assert_type(await ctx.call(first, order=1, amount=2), str)
    abs(await ctx.call(first, order=1))  # error
    await ctx.call(first, order="1")  # error
    await ctx.call(first, amount=2)  # error
    await ctx.call(first, order=1, amont=2)  # error

    assert_type(await ctx.call(waits_first, order=1, amount=2), str)
    abs(await ctx.call(waits_first, order=1))  # error
    await ctx.call(waits_first, order="1")  # error
    await ctx.call(waits_first, amount=2)  # error
    await ctx.call(waits_first, order=1, amont=2)  # error

    assert_type(await ctx.call(last, order=1, amount=2), str)
    abs(await ctx.call(last, order=1))  # error
    await ctx.call(last, order="1")  # plugin
    await ctx.call(last, amount=2)  # plugin
    await ctx.call(last, order=1, amont=2)  # plugin

    assert_type(await ctx.call(waits_last, order=1, amount=2), str)
    abs(await ctx.call(waits_last, order=1))  # error
    await ctx.call(waits_last, order="1")  # plugin
    await ctx.call(waits_last, amount=2)  # plugin
    await ctx.call(waits_last, order=1, amont=2)  # plugin

    assert_type(await ctx.child(child, order=1, amount=2), str)
    abs(await ctx.child(child, order=1))  # error
    await ctx.child(child, order="1")  # error
    await ctx.child(child, amount=2)  # error
    await ctx.child(child, order=1, amont=2)  # error

    await ctx.undo(plain, order=1)
    ctx.undo(plain, order="1")  # error
    ctx.undo(plain, amount=2)  # error
    ctx.undo(plain, order=1, amont=2)  # error

    await ctx.undo(waits, order=1)
    ctx.undo(waits, order="1")  # error
    ctx.undo(waits, amount=2)  # error
    ctx.undo(waits, order=1, amont=2)  # error

    await ctx.undo(first, order=1)
    await ctx.undo(first, order="1")  # error
    await ctx.undo(first, amount=2)  # error
    await ctx.undo(first, order=1, amont=2)  # error

    await ctx.undo(waits_first, order=1)
    await ctx.undo(waits_first, order="1")  # error
    await ctx.undo(waits_first, amount=2)  # error
    await ctx.undo(waits_first, order=1, amont=2)  # error

    await ctx.undo(last, order=1)
    ctx.undo(last, order="1")  # plugin
    ctx.undo(last, amount=2)  # plugin
    ctx.undo(last, order=1, amont=2)  # plugin

    await ctx.undo(waits_last, order=1)
    ctx.undo(waits_last, order="1")  # plugin
    ctx.undo(waits_last, amount=2)  # plugin
    ctx.undo(waits_last, order=1, amont=2)  # plugin
