"""Workflow functions whose calls differ between the asyncio of Python 3.11, 3.12, 3.13 and 3.15."""

import asyncio
import contextlib
from asyncio import wait_for as within

from thaiyyal import step_type, workflow


@step_type("note", effect="read")
def note(what):
    return what


async def later(ctx, what, seconds=0, error=None):
    await asyncio.sleep(seconds)
    if error:
        raise error
    return await ctx.call(note, what)


@workflow
async def wait_for_in_gather(ctx):
    await asyncio.gather(
        asyncio.wait_for(ctx.call(note, "a"), 5), within(ctx.call(note, "b"), 6), ctx.call(note, "c")
    )


@workflow
async def wait_for_that_expires(ctx):
    waits = [
        within(later(ctx, "slow", 9), 2),
        within(later(ctx, "never"), 0),
        within(later(ctx, "quick", 1), 7),
    ]
    await ctx.call(note, repr(await asyncio.gather(*waits, return_exceptions=True)))


@workflow
async def wait_for_that_is_cancelled(ctx):
    task = asyncio.create_task(within(later(ctx, "slow", 9), 20))
    await ctx.call(note, "first")
    task.cancel()
    await asyncio.wait([task])
    await ctx.call(note, task.cancelled())


@workflow
async def gather_of_finished_tasks(ctx):
    finished = asyncio.create_task(ctx.call(note, "finished"))
    await finished
    other = asyncio.create_task(ctx.call(note, "other"))
    await asyncio.gather(finished)
    await ctx.call(note, "own")
    await other


@workflow
async def as_completed_with_a_timeout(ctx):
    results = asyncio.as_completed([later(ctx, "a", 3), later(ctx, "b", 2)], timeout=30)
    await ctx.call(note, "own")
    await ctx.call(note, [await each for each in results])


@workflow
async def timeout_around_a_failed_group(ctx):
    try:
        async with asyncio.timeout(5):
            with contextlib.suppress(ExceptionGroup):
                async with asyncio.TaskGroup() as group:
                    group.create_task(later(ctx, "a", 1, KeyError()))
            await ctx.sleep(9)
    except (TimeoutError, asyncio.CancelledError) as error:
        await ctx.call(note, type(error).__name__)


@workflow
async def timeout_during_cleanup(ctx):
    async def work():
        try:
            await ctx.sleep(9)
        finally:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1):
                    await ctx.sleep(8)
            await ctx.call(note, "cleaned")

    task = asyncio.create_task(work())
    await ctx.sleep(1)
    task.cancel()
    await asyncio.wait([task])


@workflow
async def cancelled_after_a_notification(ctx):
    changed = asyncio.Condition()

    async def follow(name):
        async with changed:
            await changed.wait()
        await ctx.call(note, name)

    first, second = (asyncio.create_task(follow(name)) for name in "ab")
    await ctx.sleep(1)
    async with changed:
        changed.notify()
    first.cancel()
    await asyncio.wait([second], timeout=5)
    second.cancel()


@workflow
async def semaphore_with_free_places(ctx):
    limit = asyncio.Semaphore(0)

    async def enter(name):
        await limit.acquire()
        await asyncio.sleep(0)
        await ctx.call(note, name)

    async def count():
        for _ in range(3):
            await asyncio.sleep(0)
        await ctx.call(note, "counted")

    tasks = [asyncio.create_task(enter("first"))]
    await ctx.sleep(1)
    tasks += [asyncio.create_task(each) for each in (*map(enter, "abc"), count())]
    for _ in range(4):
        limit.release()
    await asyncio.wait(tasks)


@workflow
async def as_completed_with_a_cancelled_wait(ctx):
    for each in asyncio.as_completed([later(ctx, "a", 1), later(ctx, "b", 8)]):
        try:
            await ctx.call(note, await within(each, 5))
        except TimeoutError:
            await ctx.call(note, "late")
    await ctx.sleep(20)


@workflow
async def shielded_call(ctx):
    inner = asyncio.create_task(later(ctx, "inner", 3))
    with contextlib.suppress(TimeoutError):
        await within(asyncio.shield(inner), 1)
    await asyncio.gather(asyncio.shield(inner), later(ctx, "other", 2))
    await ctx.call(note, "own")


@workflow
async def cancelled_while_a_group_fails(ctx):
    async def work():
        with contextlib.suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(clean_up_badly())
        await ctx.call(note, "went on")

    async def clean_up_badly():
        try:
            await ctx.sleep(9)
        finally:
            raise KeyError

    task = asyncio.create_task(work())
    await ctx.sleep(1)
    task.cancel()
    await asyncio.wait([task])
    await ctx.call(note, task.cancelled())


@workflow
async def differences_in_one_history(ctx):
    results = asyncio.as_completed([later(ctx, "a", 3), later(ctx, "b", 2)], timeout=30)
    await asyncio.gather(within(ctx.call(note, "c"), 5), ctx.call(note, sum([0.1] * 10)))
    await ctx.call(note, [await each for each in results])


@workflow
async def sum_of_floats(ctx):
    await ctx.call(note, sum([0.1] * 10))
