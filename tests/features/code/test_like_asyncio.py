"""Runs the same programs on asyncio's own event loop and as workflow functions, and compares their results."""

import asyncio
import selectors
import textwrap

import pytest

HELPERS = """
import contextlib, contextvars
seen = contextvars.ContextVar("seen")
async def nap(name, seconds, error=None):
    try:
        await asyncio.sleep(seconds)
    except asyncio.CancelledError:
        seen.get().append(f"{name} cancelled")
        raise
    seen.get().append(name)
    if error:
        raise error
    return name
@workflow
async def main(ctx):
    seen.set([])
    await program(seen.get().append)
    return seen.get()
async def program(note):
"""
PROGRAMS = {
    "shield": """
        task = asyncio.create_task(nap("shielded", 5))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.shield(task), 2)
        note([task.done(), await task, await asyncio.wait_for(nap("quick", 1), 2)])
    """,
    "nested timeouts": """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(3) as outer:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(1):
                        await nap("inner", 2)
                outer.reschedule(asyncio.get_running_loop().time() + 5)
                await nap("extended", 4)
                async with asyncio.timeout(9):
                    await nap("outer", 4)
        note([outer.expired(), asyncio.current_task().cancelling()])
    """,
    "semaphore and queue": """
        queue, limit = asyncio.Queue(1), asyncio.Semaphore(2)
        async def produce(seconds):
            async with limit:
                await queue.put(await nap(seconds, seconds))
        tasks = [asyncio.create_task(produce(seconds)) for seconds in (5, 1, 2, 4)]
        note([await queue.get() for _ in tasks])
    """,
    "lock, event and condition": """
        changed, done = asyncio.Condition(asyncio.Lock()), asyncio.Event()
        async def follow(name):
            async with changed:
                await changed.wait()
                await nap(name, 1)
            done.set()
        tasks = [asyncio.create_task(follow(name)) for name in "abc"]
        await nap("lead", 1)
        async with changed:
            changed.notify_all()
        await done.wait()
        tasks[1].cancel()
        note(repr(await asyncio.gather(*tasks, return_exceptions=True)))
    """,
    "task group": """
        try:
            async with asyncio.TaskGroup() as group:
                for arguments in (("a", 1), ("b", 2, KeyError()), ("c", 3), ("d", 4)):
                    group.create_task(nap(*arguments))
                await nap("body", 9)
        except* KeyError as errors:
            note(repr(errors.exceptions))
        seen.get().sort()
    """,
    "generators": """
        async def numbers():
            try:
                for number in range(3):
                    yield await nap(number, 1)
            finally:
                await nap("closed", 1)
        @contextlib.asynccontextmanager
        async def opened():
            async with contextlib.aclosing(numbers()) as each:
                yield each
        async with opened() as each:
            await anext(each)
        async for _ in numbers():
            break
        await nap("after", 2)
    """,
    "cancellation with a result": """
        future = asyncio.get_running_loop().create_future()
        task = asyncio.create_task(asyncio.wait([future]))
        await nap("first", 1)
        future.set_result(1)
        task.cancel()
        note(repr(await asyncio.gather(task, nap("second", 1, KeyError()), return_exceptions=True)))
    """,
}


class VirtualSelector(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout=None):
        self.now += timeout
        return []


def virtual_loop():
    selector = VirtualSelector()
    loop = asyncio.SelectorEventLoop(selector)
    loop.time = lambda: selector.now
    return loop


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_has_the_same_result_as_on_asyncio(drive, name):
    d = drive(HELPERS + textwrap.indent(textwrap.dedent(PROGRAMS[name]), "    "))
    with asyncio.Runner(loop_factory=virtual_loop) as runner:
        expected = runner.run(d.module.main(None))
    d.begin()
    for _ in range(10):
        d.run()
        d.wait(1)
    assert d.result() == expected
