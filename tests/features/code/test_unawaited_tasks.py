"""An exception in a task or a callback never vanishes, and code that awaits its tasks later still works."""

import gc
import textwrap

import pytest

from tests.support.rigs.saga_rig import ROOT

MONTH = 30 * 86400
HELPERS = """
import contextlib
async def listen(ctx):
    while True:
        await ctx.call(write, (await ctx.signal("order"))["id"])
async def broken(ctx):
    await ctx.call(read, "before")
    raise KeyError("broken")
@workflow(policy={"on_bug": "fail"})
async def main(ctx, is_last: bool = False):
    if is_last:
        return "restarted"
"""
IN_LISTEN, IN_BROKEN = "shop.py:10: KeyError: 'id'", "shop.py:13: KeyError: 'broken'"


@pytest.fixture
def begin(drive):
    """Return a function that starts a workflow with this body, and runs it until it waits."""

    def started(body, *, until=(), version=2):
        d = drive(HELPERS + textwrap.indent(textwrap.dedent(body).lstrip("\n"), "    "))
        d.definitions["main"]["nodes"][0]["data"]["version"] = version
        d.begin()
        d.run(until=until)
        return d

    return started


def error_of(d):
    assert d.root.status == "failed"
    return d.root.error.message.partition(" (in a task")[0]


@pytest.mark.parametrize(
    "start",
    [
        "asyncio.create_task(listen(ctx))",
        "asyncio.gather(listen(ctx), ctx.signal('other'))",
        "asyncio.shield(listen(ctx))",
        "asyncio.create_task(asyncio.wait_for(listen(ctx), 10**8))",
    ],
)
def test_a_listener_that_dies_fails_the_sleeping_function_at_once(begin, start):
    d = begin(f"""
        ctx.undo(write, "compensation")
        listener = {start}
        try:
            await ctx.sleep({MONTH})
        except Exception:
            await ctx.call(write, "not an error of this line")
        finally:
            await ctx.call(write, "finally")
    """)
    for payload in ({"id": "first"}, {}, {"id": "third"}):
        d.signal("order", payload)
    d.run()
    assert (d.root.error.code, error_of(d)) == ("function_failed", IN_LISTEN)
    assert d.written == ["first", "finally", "compensation"]
    assert any("Traceback" in line and "line 10" in line for line in d.logs)


def test_a_retry_repeats_the_failed_call_of_a_listener_and_reads_the_later_signals(begin):
    d = begin("listener = asyncio.create_task(listen(ctx))\nawait ctx.signal('stop')")
    d.signal("order", {"id": "first"})
    d.signal("order", {"id": "second"})
    d.run(until=["write"])
    d.fail("write")
    d.run()
    assert (d.root.status, d.root.error.code) == ("failed", "refused")
    d.retry()
    d.run()
    d.signal("stop")
    assert (d.result(), d.written) == (None, ["first", "second"])


@pytest.mark.parametrize(
    "body",
    [
        f"asyncio.create_task(broken(ctx))\nawait ctx.sleep({MONTH})",
        "task = asyncio.create_task(broken(ctx))\nawait asyncio.Event().wait()",
        "await asyncio.wait([asyncio.create_task(broken(ctx))])",
        f"""
        task = asyncio.create_task(broken(ctx))
        task.add_done_callback(lambda task: task.result())
        await ctx.sleep({MONTH})
        """,
        f"""
        asyncio.create_task(broken(ctx))
        with contextlib.suppress(asyncio.CancelledError):
            await ctx.sleep({MONTH})
        return "it ignores the cancellation"
        """,
    ],
    ids=["stored nowhere", "deadlock", "wait", "callback", "suppressed"],
)
def test_an_exception_that_can_no_longer_be_awaited_fails_the_function(begin, body):
    assert error_of(begin(body)) == IN_BROKEN


@pytest.mark.parametrize(
    "start",
    [
        "tasks = set()\nt = asyncio.create_task(ctx.call(write, 1))\ntasks.add(t)\nt.add_done_callback(tasks.discard)",
        "main.task = asyncio.create_task(ctx.call(write, 1))\nstop = lambda: main.task.cancel()",
        "both = asyncio.gather(ctx.call(write, 1), ctx.signal('never'))",
    ],
    ids=["set", "attribute", "gather"],
)
def test_a_failed_task_that_no_code_awaits_stops_the_later_writes(begin, start):
    d = begin(f"{start}\nawait ctx.sleep(100)\nawait ctx.call(write, 'too late')", until=["write"])
    d.fail("write")
    d.run()
    assert (d.root.status, d.root.error.code, d.written) == ("failed", "refused", [])


@pytest.mark.parametrize("cause", ["ZeroDivisionError", "step write failed"])
@pytest.mark.parametrize("wait", ["await queue.get()", "await ctx.sleep(1) or await queue.get()"])
def test_an_endless_loop_fails_the_function_at_once_even_if_the_cleanup_awaits_it(begin, wait, cause):
    body = f"""
        queue = asyncio.Queue()
        async def work():
            while True:
                await ctx.call(write, 10 // ({wait}))
        worker = asyncio.create_task(work())
        try:
            while True:
                queue.put_nowait(await ctx.signal("job"))
        finally:
            worker.cancel()
            await asyncio.gather(worker, return_exceptions=True)
    """
    d = begin(body)
    for job in (0 if cause == "ZeroDivisionError" else 1, 2):
        d.signal("job", job)
    d.wait(1)
    d.run(until=["write"])
    if d.ready():
        d.fail("write")
        d.run()
    assert (cause in error_of(d), d.written) == (True, [])


@pytest.mark.parametrize("failing", ["broken(ctx)", "asyncio.gather(broken(ctx))", "listen(ctx)"])
def test_an_exception_that_gather_returns_is_not_reported(begin, failing):
    d = begin(f"return repr(await asyncio.gather({failing}, ctx.signal('go'), return_exceptions=True))")
    d.signal("order", {})
    d.run()
    d.signal("go", 1)
    key = "id" if "listen" in failing else "broken"
    assert (d.result(), d.logs) == (f"[KeyError('{key}'), 1]", [])


@pytest.mark.parametrize("end", ["return 1", "task.cancel()", "ctx.restart(is_last=True)"])
def test_any_other_exception_is_logged_and_fails_the_function_at_its_end(begin, end):
    d = begin(f"task = asyncio.create_task(broken(ctx))\nif await ctx.signal('go'):\n    await task\n{end}")
    gc.collect()
    assert not d.root.status
    assert [IN_BROKEN in line for line in d.logs] == [True]
    d.signal("go")
    d.run()
    assert (error_of(d), len(d.executions)) == (IN_BROKEN, 1)


def test_a_retry_repeats_a_failed_call_that_nothing_has_awaited(begin):
    body = (
        "task = asyncio.create_task(ctx.call(write, 'mail'))\nawait ctx.sleep(5)\nif is_last:\n    await task"
    )
    d = begin(body, until=["write"])
    d.fail("write")
    d.run()
    d.wait(5)
    d.run()
    assert (d.root.status, d.root.error.code) == ("failed", "refused")
    d.retry()
    assert (d.result(), d.written) == (None, ["mail"])


def test_an_exception_during_the_final_cancellation_fails_the_function(begin):
    d = begin("""
        async def watch():
            try:
                await ctx.signal("never")
            finally:
                await broken(ctx)
        task = asyncio.create_task(watch())
        await ctx.sleep(0)
    """)
    assert error_of(d) == IN_BROKEN


def test_an_own_exception_or_a_cancellation_takes_precedence_and_the_other_is_logged(begin):
    body = (
        "task = asyncio.create_task(broken(ctx))\nawait ctx.signal('go')\nraise StepFailed('own', code='own')"
        "\nawait task"
    )
    failed = begin(body)
    failed.signal("go")
    failed.run()
    cancelled = begin(body)
    cancelled.cancel()
    cancelled.run()
    assert (failed.root.error.code, cancelled.root.status) == ("own", "cancelled")
    assert all(IN_BROKEN in d.logs[-1] for d in (failed, cancelled))


AWAITED_LATER = {
    "a call": "task = asyncio.create_task(ctx.call(write, 1))",
    "a function": "task = asyncio.create_task(broken(ctx))",
    "a signal": "task = asyncio.create_task(asyncio.wait_for(ctx.signal('never'), 1))",
    "gather": "task = asyncio.gather(broken(ctx), ctx.call(write, 1))",
    "shield": "task = asyncio.shield(broken(ctx))",
    "wait": "(task,), _ = await asyncio.wait([asyncio.create_task(broken(ctx))])",
    "as_completed": "(task,) = map(asyncio.ensure_future, asyncio.as_completed([broken(ctx)]))",
    "return_exceptions": """
await asyncio.gather(ctx.call(write, 1), return_exceptions=True)
task = asyncio.ensure_future(broken(ctx))""",
    "a polling loop": """
async def poll():
    while True:
        if await ctx.call(write, 1):
            return
task = asyncio.create_task(poll())""",
    "a loop that an exception ends": """
async def collect():
    with contextlib.suppress(StopAsyncIteration):
        while True:
            await broken(ctx)
task = asyncio.create_task(collect())""",
    "a loop that passes it on": """
reply = asyncio.get_running_loop().create_future()
async def serve():
    while True:
        try:
            await broken(ctx)
        except KeyError as error:
            reply.set_exception(error)
        await ctx.signal("never")
async def ask():
    await reply
asyncio.create_task(serve())
task = asyncio.create_task(ask())""",
    "a done callback": """
task = asyncio.create_task(broken(ctx))
for each in (asyncio.create_task(broken(ctx)), asyncio.create_task(ctx.signal("never"))):
    each.add_done_callback(lambda each: each.exception())""",
    "a task group": """
async def both():
    async with asyncio.TaskGroup() as group:
        group.create_task(broken(ctx))
        group.create_task(listen(ctx))
task = asyncio.create_task(both())""",
}


@pytest.mark.parametrize("name", AWAITED_LATER)
def test_an_exception_can_be_handled_later(begin, name):
    ending = "\nawait ctx.sleep(2)\ntry:\n    await task\nexcept Exception:\n    return 'handled'"
    d = begin(AWAITED_LATER[name] + ending, until=["write"])
    if d.ready():
        d.fail("write")
    for _ in range(2):
        d.run()
        d.wait(1)
    assert d.result() == "handled"


@pytest.mark.parametrize(
    "start",
    [
        "task = asyncio.create_task(later())",
        "asyncio.get_running_loop().call_later(1, lambda: ctx.restart(is_last=True))",
        "await asyncio.gather(later(), listen(ctx), return_exceptions=True)",
    ],
)
def test_a_restart_in_a_task_that_nothing_awaits_takes_effect(begin, start):
    d = begin(f"""
        async def later():
            await ctx.sleep(1)
            ctx.restart(is_last=True)
        try:
            {start}
            await ctx.sleep({MONTH})
        finally:
            await ctx.call(write, "finally")
    """)
    d.wait(1)
    d.run()
    assert (d.result(d.root.saga.restarted_as), d.written) == ("restarted", ["finally"])


def test_a_version_that_an_earlier_release_deployed_only_logs_the_exception(begin):
    d = begin("listener = asyncio.create_task(listen(ctx))\nreturn await ctx.signal('go')", version=1)
    d.signal("order", {})
    d.run()
    d.signal("go", 1)
    assert d.result(ROOT) == 1
    assert [IN_LISTEN in line for line in d.logs] == [True]


@pytest.mark.parametrize(
    "use", ["numbers = opened()\nawait anext(numbers)", "async for _ in opened():\n    return"]
)
def test_an_unfinished_generator_is_closed_when_the_function_ends(begin, use):
    generator = """
async def opened():
    try:
        yield 1
    finally:
        await ctx.call(write, "flushed")
        await ctx.call(write, "closed")
"""
    d = begin(generator + use)
    assert (d.result(), d.written) == (None, ["flushed", "closed"])


@pytest.mark.parametrize("call", ["set_task_factory(print)", "create_task(None, eager_start=True)"])
def test_eager_tasks_are_refused(begin, call):
    assert begin(f"asyncio.get_running_loop().{call}").root.error.code == "forbidden_call"


def test_a_task_that_is_built_directly_is_supervised(begin):
    d = begin(f"""
        asyncio.Task(broken(ctx), name="direct")
        assert isinstance(asyncio.current_task(), asyncio.Task)
        await ctx.sleep({MONTH})
    """)
    assert error_of(d) == IN_BROKEN
