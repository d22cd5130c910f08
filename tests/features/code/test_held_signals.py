"""A signal that a task has taken, and that the function has given up unread, goes to the next wait."""

import textwrap

import pytest

GROUP = """
    async with asyncio.TaskGroup() as group:
        first, _, _ = [group.create_task(each) for each in waits]
"""
GIVING_UP = {
    "gather": "await asyncio.gather(*waits)",
    "gather with exceptions": "await asyncio.gather(*waits, return_exceptions=True)",
    "gather of tasks": "await asyncio.gather(*map(asyncio.create_task, waits), return_exceptions=True)",
    "wait_for": "await asyncio.wait_for(asyncio.gather(*waits), 2)",
    "failed gather": "await asyncio.gather(*waits, asyncio.wait_for(asyncio.Event().wait(), 2))",
    "group": GROUP,
    "cancel": """
    tasks = [asyncio.create_task(each) for each in waits]
    await asyncio.sleep(2)
    for task in tasks:
        task.cancel()
    """,
}


def source(body, then):
    return f"""
@workflow
async def main(ctx):
    waits = [ctx.signal("a"), ctx.signal("a"), ctx.signal("b")]
    try:
        async with asyncio.timeout(5):
{textwrap.indent(textwrap.dedent(body), " " * 12)}
    except TimeoutError:
        pass
{textwrap.indent(textwrap.dedent(then), "    ")}
"""


def send(d, name, *payloads):
    for payload in payloads:
        d.signal(name, payload)
        d.run()


def timed_out(d):
    """Let two of the three signals arrive in time, and another one afterwards."""
    d.begin()
    d.run()
    send(d, "a", 1, 2)
    d.wait(10)
    d.run()
    send(d, "a", 3)
    return d


@pytest.mark.parametrize("how", GIVING_UP)
def test_the_next_waits_get_the_signals_in_order(drive, how):
    then = 'return [await ctx.signal("b")] + [await ctx.signal("a") for _ in range(3)]'
    d = timed_out(drive(source(GIVING_UP[how], then)))
    send(d, "b", "late")
    assert d.result() == ["late", 1, 2, 3]
    d.check_recordings()


@pytest.mark.parametrize("look", ["first.result()", "first.cancelled()", "first.done()", "await first"])
def test_a_signal_that_the_function_has_looked_at_is_not_given_back(drive, look):
    d = timed_out(drive(source(GROUP, f'{look}\nreturn [await ctx.signal("a"), first.result()]')))
    assert d.result() == [2, 1]


def test_a_task_whose_signal_has_gone_to_another_wait_is_cancelled(drive):
    then = """
    found = [await ctx.signal("a"), first.cancelled()]
    try:
        return await first
    except asyncio.CancelledError:
        return found
    """
    assert timed_out(drive(source(GROUP, then))).result() == [1, True]


@pytest.mark.parametrize("how", ["gather", "gather of tasks", "group"])
def test_signals_that_have_all_arrived_are_used_up(drive, how):
    d = drive(source(GIVING_UP[how], 'return await ctx.signal("a")'))
    d.begin()
    d.run()
    send(d, "a", 1, 2, 3)
    send(d, "b", 4)
    assert (d.result(), "signals_unread" in str(d.root.journal)) == (3, False)


def test_the_loser_of_a_wait_gives_back_a_signal_that_was_already_there(drive):
    d = drive("""
    @workflow
    async def main(ctx):
        await ctx.signal("go")
        tasks = [asyncio.create_task(ctx.signal("a")), asyncio.create_task(ctx.signal("b"))]
        done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        await ctx.call(read, "meanwhile")
        pending.pop().cancel()
        return [done.pop().result(), await ctx.signal("b")]
    """)
    d.begin()
    for name in ("a", "b", "go"):
        send(d, name, name)
    assert d.result() == ["a", "b"]


def test_a_retry_receives_the_signal_of_a_failed_gather_once(drive):
    d = drive("""
    @workflow
    async def main(ctx):
        first, second, _ = await asyncio.gather(ctx.signal("a"), ctx.signal("b"), ctx.call(read, "check"))
        return [first, second, await ctx.signal("a")]
    """)
    d.begin()
    d.signal("a", 1)
    d.run(until=["read"])
    d.fail("read")
    d.run()
    d.retry()
    send(d, "b", 2)
    send(d, "a", 3)
    assert d.result() == [1, 2, 3]


def test_waiting_calls_get_returned_signals_in_order(drive):
    d = drive("""
    @workflow
    async def main(ctx):
        tasks = [asyncio.create_task(ctx.signal("a")) for _ in range(4)]
        await asyncio.sleep(5)
        for task in reversed(tasks[:2]):
            task.cancel()
        return [await task for task in tasks[2:]]
    """)
    d.begin()
    d.run()
    d.wait(5)
    d.run(until=["main"])
    d.signal("a", 1)
    d.signal("a", 2)
    assert d.result() == [1, 2]
