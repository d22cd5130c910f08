"""The programs as Thaiyyal workflow functions. The scenarios in the parent folder have the expected outcomes."""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Any

from service_client import Refused, send

from thaiyyal import CallFailed, Rejected, StepContext, StepFailed, WorkflowContext, step_type, workflow


async def _send(method: str, url: str, what: str, ctx: StepContext) -> Any:
    try:
        return await send(method, url, what, ctx.idempotency_key)
    except Refused as error:
        raise StepFailed(str(error), code="refused", no_effect=True) from None


@step_type("service_read", effect="read")
async def read(*, url: str, what: str, ctx: StepContext) -> Any:
    return await _send("GET", url, what, ctx)


@step_type("service_write", effect="write", repeatable=True)
async def write(*, url: str, what: str, ctx: StepContext) -> str:
    return await _send("POST", url, what, ctx)


# Loops


@workflow("sequence")
async def sequence(ctx: WorkflowContext, url: str) -> list[str]:
    price = await ctx.call("http", method="GET", url=f"{url}?what=price")
    receipt = await ctx.call(write, url=url, what=f"charge {price}")
    return [receipt, await ctx.call(write, url=url, what="ship")]


@workflow("for_loop")
async def for_loop(ctx: WorkflowContext, url: str) -> list[str]:
    receipts = []
    for _ in range(3):
        receipts.append(await ctx.call(write, url=url, what="pay instalment"))
    return receipts


@workflow("polling")
async def polling(ctx: WorkflowContext, url: str) -> int:
    polls = 1
    while await ctx.call(read, url=url, what="status") != "ready":
        await ctx.sleep(3)
        polls += 1
    await ctx.call(write, url=url, what=f"collect after {polls} polls")
    return polls


@workflow("retries")
async def retries(ctx: WorkflowContext, url: str) -> list[str]:
    results = []
    for what in ("charge", "notify"):
        try:
            results.append(
                await ctx.with_policy(retry={"max_attempts": 3, "initial_interval_s": 0.1}).call(
                    write, url=url, what=what
                )
            )
        except CallFailed:
            results.append(f"gave up on {what}")
    return results


@workflow("restart")
async def restart(ctx: WorkflowContext, url: str, page: int = 1, total: int = 0) -> int:
    total += await ctx.call(read, url=url, what=f"page {page}")
    await ctx.call(write, url=url, what="save progress")
    if page < 3:
        ctx.restart(url=url, page=page + 1, total=total)
    return total


# Fan-out


@workflow("fan_out")
async def fan_out(ctx: WorkflowContext, url: str) -> list[int]:
    items = ("tea", "milk", "rice")
    prices = await asyncio.gather(*(ctx.call(read, url=url, what=f"price {item}") for item in items))
    await asyncio.gather(*(ctx.call(write, url=url, what=f"reserve {item}") for item in items))
    await ctx.call(write, url=url, what=f"charge {sum(prices)}")
    return prices


@workflow("gather_errors")
async def gather_errors(ctx: WorkflowContext, url: str) -> list[bool]:
    calls = [ctx.call(write, url=url, what=f"mail {name}") for name in ("ann", "bob", "cy")]
    results = await asyncio.gather(*calls, return_exceptions=True)
    return [not isinstance(result, CallFailed) for result in results]


@workflow("one_at_a_time")
async def one_at_a_time(ctx: WorkflowContext, url: str) -> list[str]:
    slots = asyncio.Semaphore(1)

    async def upgrade(host: str) -> str:
        async with slots:
            await ctx.call(write, url=url, what=f"drain {host}")
            return await ctx.call(write, url=url, what=f"upgrade {host}")

    return await asyncio.gather(upgrade("a"), upgrade("b"))


@workflow("task_group")
async def task_group(ctx: WorkflowContext, url: str) -> list[str]:
    async def book(kind: str) -> str:
        offer = await ctx.call(read, url=url, what=f"find {kind}")
        return await ctx.call(write, url=url, what=f"book {offer}")

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(book(kind)) for kind in ("hotel", "flight")]
    return [task.result() for task in tasks]


@workflow("task_group_failure")
async def task_group_failure(ctx: WorkflowContext, url: str) -> dict[str, Any]:
    async def check(what: str) -> None:
        await ctx.call(read, url=url, what=what)

    failures = 0
    try:
        async with asyncio.TaskGroup() as group:
            slow = group.create_task(check("credit"))
            group.create_task(check("fraud"))
    except* CallFailed as errors:
        failures = len(errors.exceptions)
    await ctx.call(write, url=url, what="reject")
    return {"failures": failures, "sibling_cancelled": slow.cancelled()}


# Races and timeouts


@workflow("race")
async def race(ctx: WorkflowContext, url: str) -> dict[str, Any]:
    tasks = [asyncio.ensure_future(ctx.call(read, url=url, what=f"quote {name}")) for name in "abc"]
    done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in pending:
        task.cancel()
    price = done.pop().result()
    await ctx.call(write, url=url, what=f"buy at {price}")
    return {"price": price, "losers": len(pending)}


@workflow("as_completed")
async def as_completed(ctx: WorkflowContext, url: str) -> list[int]:
    prices = []
    for quote in asyncio.as_completed([ctx.call(read, url=url, what=f"quote {name}") for name in "abc"]):
        prices.append(await quote)
        await ctx.call(write, url=url, what=f"show {prices[-1]}")
    return prices


@workflow("call_timeout")
async def call_timeout(ctx: WorkflowContext, url: str) -> int:
    try:
        async with asyncio.timeout(3):
            rate = await ctx.call(read, url=url, what="live rate")
    except TimeoutError:
        rate = await ctx.call(read, url=url, what="cached rate")
    await ctx.call(write, url=url, what=f"convert at {rate}")
    return rate


# Signals


@workflow("signal_timeout")
async def signal_timeout(ctx: WorkflowContext, url: str) -> int:
    try:
        amount = await asyncio.wait_for(ctx.signal("paid"), 3)
    except TimeoutError:
        await ctx.call(write, url=url, what="remind")
        amount = await asyncio.wait_for(ctx.signal("paid"), 3600)
    await ctx.call(write, url=url, what=f"book {amount}")
    return amount


@workflow("signals")
async def signals(ctx: WorkflowContext, url: str) -> list[str]:
    await ctx.call(write, url=url, what="open cart")
    cart = []
    while (item := await ctx.signal("item")) != "checkout":
        await ctx.call(write, url=url, what=f"add {item}")
        cart.append(item)
    return cart


# Failures and sagas


@workflow("saga")
async def saga(ctx: WorkflowContext, url: str) -> None:
    for what in ("reserve", "charge", "ship"):
        receipt = await ctx.call(write, url=url, what=what)
        ctx.undo(write, url=url, what=f"undo {receipt}")


@workflow("try_finally")
async def try_finally(ctx: WorkflowContext, url: str) -> None:
    await ctx.call(write, url=url, what="lock")
    try:
        await ctx.call(write, url=url, what="migrate")
        await ctx.call(write, url=url, what="announce")
    finally:
        await ctx.call(write, url=url, what="unlock")


# Children


@workflow("parcel")
async def parcel(ctx: WorkflowContext, url: str, name: str) -> int:
    await ctx.call(write, url=url, what=f"pack {name}")
    ctx.undo(write, url=url, what=f"unpack {name}")
    return await ctx.call(read, url=url, what=f"weigh {name}")


@workflow("children")
async def children(ctx: WorkflowContext, url: str) -> list[int]:
    weights = await asyncio.gather(*(ctx.child(parcel, url=url, name=name) for name in "ab"))
    await ctx.call(write, url=url, what=f"ship {sum(weights)} kg")
    return weights


@workflow("child_failure")
async def child_failure(ctx: WorkflowContext, url: str) -> str:
    try:
        await ctx.child(parcel, url=url, name="a")
    except CallFailed:
        return await ctx.call(write, url=url, what="apologize")
    return "shipped"


@workflow("failure_after_child")
async def failure_after_child(ctx: WorkflowContext, url: str) -> None:
    await ctx.child(parcel, url=url, name="a")
    await ctx.call(write, url=url, what="ship")


# Cancellation


@workflow("cancel_task")
async def cancel_task(ctx: WorkflowContext, url: str) -> bool:
    async def watch() -> None:
        try:
            await ctx.call(read, url=url, what="changes")
        finally:
            await ctx.call(write, url=url, what="unsubscribe")

    task = asyncio.create_task(watch())
    await ctx.signal("stop")
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task
    await ctx.call(write, url=url, what="report")
    return task.cancelled()


@workflow("cancel_write")
async def cancel_write(ctx: WorkflowContext, url: str) -> str:
    task = asyncio.ensure_future(ctx.call(write, url=url, what="upload"))
    await ctx.signal("stop")
    task.cancel()
    return await ctx.call(write, url=url, what="report")


@workflow("cancel_execution")
async def cancel_execution(ctx: WorkflowContext, url: str) -> None:
    await ctx.call(write, url=url, what="reserve")
    await ctx.call(read, url=url, what="stock")
    await ctx.call(write, url=url, what="ship")


@workflow("cancel_cleanup")
async def cancel_cleanup(ctx: WorkflowContext, url: str) -> None:
    await ctx.call(write, url=url, what="lock")
    try:
        await ctx.call(read, url=url, what="stock")
    finally:
        await ctx.call(write, url=url, what="unlock")


@workflow("cancel_parent")
async def cancel_parent(ctx: WorkflowContext, url: str) -> None:
    await ctx.child(parcel, url=url, name="a")
    await ctx.call(write, url=url, what="ship")


# Queries and updates


@workflow("query")
async def query(ctx: WorkflowContext, url: str) -> str:
    stage = "checking stock"

    @ctx.query("stage")
    def current_stage() -> str:
        return stage

    await ctx.call(read, url=url, what="stock")
    receipt = await ctx.call(write, url=url, what="ship")
    stage = "shipped"
    return receipt


async def _cart(ctx: WorkflowContext, url: str) -> list[str]:
    items: list[str] = []

    @ctx.query
    def contents() -> list[str]:
        return items

    @ctx.update
    async def add(item: str) -> int:
        if item in items:
            raise Rejected(f"{item} is in the cart")
        await ctx.call(write, url=url, what=f"add {item}")
        items.append(item)
        return len(items)

    await ctx.call(write, url=url, what="open cart")
    await ctx.signal("checkout")
    return items


@workflow("update_rejection")
async def update_rejection(ctx: WorkflowContext, url: str) -> list[str]:
    return await _cart(ctx, url)


@workflow("update_failure")
async def update_failure(ctx: WorkflowContext, url: str) -> list[str]:
    return await _cart(ctx, url)


async def _savings(ctx: WorkflowContext, url: str, *, announces: bool) -> int:
    total = 0

    @ctx.update
    async def deposit(amount: int) -> int:
        nonlocal total
        new_total = total + amount
        await ctx.call(write, url=url, what=f"book {amount}")
        total = new_total
        return total

    if announces:
        await ctx.call(write, url=url, what="open account")
    await ctx.wait_until(lambda: total >= 12)
    return total


@workflow("update_with_start")
async def update_with_start(ctx: WorkflowContext, url: str) -> int:
    return await _savings(ctx, url, announces=False)


@workflow("updates_in_turn")
async def updates_in_turn(ctx: WorkflowContext, url: str) -> int:
    return await _savings(ctx, url, announces=True)


# Signal handlers, and the end of the function


@workflow("wait_condition")
async def wait_condition(ctx: WorkflowContext, url: str) -> list[str]:
    approvers: set[str] = set()

    @ctx.on_signal
    def approve(name: str) -> None:
        approvers.add(name)

    try:
        await ctx.wait_until(lambda: len(approvers) == 2, timeout=3)
    except TimeoutError:
        await ctx.call(write, url=url, what="remind")
        await ctx.wait_until(lambda: len(approvers) == 2)
    await ctx.call(write, url=url, what="publish")
    return sorted(approvers)


@workflow("handler_before_end")
async def handler_before_end(ctx: WorkflowContext, url: str) -> str:
    is_closed = False

    @ctx.update
    async def close() -> str:
        nonlocal is_closed
        is_closed = True
        receipt = await ctx.call(write, url=url, what="refund")
        return await ctx.call(write, url=url, what=f"confirm {receipt}")

    await ctx.call(write, url=url, what="subscribe")
    await ctx.wait_until(lambda: is_closed)
    return "closed"


@workflow("restart_with_messages")
async def restart_with_messages(ctx: WorkflowContext, url: str, earlier: Sequence[str] = ()) -> list[str]:
    items, is_touched = list(earlier), False

    @ctx.update
    async def add(item: str) -> int:
        nonlocal is_touched
        is_touched = True
        await ctx.call(write, url=url, what=f"add {item}")
        items.append(item)
        return len(items)

    @ctx.on_signal
    async def push(item: str) -> None:
        await add(item)

    if not earlier:
        await ctx.call(write, url=url, what="open list")
        await ctx.wait_until(lambda: is_touched)
        ctx.restart(earlier=items)
    await ctx.wait_until(lambda: len(items) == 3)
    return items


# Patches. `on_thaiyyal_patched.py` has the second version.


async def _post(ctx: WorkflowContext, url: str, what: str) -> None:
    await ctx.call("http", method="POST", url=f"{url}?what={what}")


@workflow("patched")
async def patched(ctx: WorkflowContext, url: str) -> None:
    await _post(ctx, url, "charge")
    await ctx.signal("paid")
    await _post(ctx, url, "ship")


@workflow("patched_loop")
async def patched_loop(ctx: WorkflowContext, url: str) -> None:
    for month in (1, 2):
        await _post(ctx, url, f"charge+{month}")
        await ctx.signal("paid")


# Other executions


@workflow("watcher")
async def watcher(ctx: WorkflowContext, url: str) -> None:
    await ctx.call(write, url=url, what=f"watch {await ctx.signal('item')}")
    try:
        await ctx.call(read, url=url, what="changes")
    finally:
        await ctx.call(write, url=url, what="unwatch")


@workflow("other_execution")
async def other_execution(ctx: WorkflowContext, url: str) -> str:
    other = ctx.execution(await ctx.start(watcher, url=url))
    await other.signal("item", "prices")
    await ctx.signal("stop")
    await other.cancel()
    await ctx.call(read, url=url, what="is unwatched")
    return await ctx.call(write, url=url, what="report")


@workflow("delivery")
async def delivery(ctx: WorkflowContext, url: str) -> None:
    await ctx.call(read, url=url, what="courier")
    await ctx.call(write, url=url, what="deliver")


@workflow("abandoned_child")
async def abandoned_child(ctx: WorkflowContext, url: str) -> str:
    await ctx.call(write, url=url, what="order")
    await ctx.start(delivery, url=url)
    return "ordered"
