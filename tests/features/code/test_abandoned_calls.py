"""A write with `undo` whose result the function never receives is compensated, like the loser of a race."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.calls import abandoned_calls
from node.coordinator.run.sagas.compensations import make_due
from node.coordinator.state.executions.execution import Gate
from node.coordinator.state.executions.saga import Compensation, Saga
from node.coordinator.state.executions.scopes import is_compensated
from tests.support.rigs.saga_rig import ROOT, value

UNDO = """
    undone = []
    @step_type("undo")
    def undo(what, result): undone.append((what, result))
    async def book(ctx, what):
        return await ctx.with_policy(undo=undo).call(write, what)
"""
LOSING = {
    "wait_for": """
            try:
                await asyncio.wait_for(book(ctx, "slow"), 5)
            except TimeoutError:
                pass
    """,
    "timeout": """
            try:
                async with asyncio.timeout(5):
                    await book(ctx, "slow")
            except TimeoutError:
                pass
    """,
    "wait": """
            tasks = [asyncio.create_task(each) for each in (book(ctx, "slow"), asyncio.sleep(5))]
            for task in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[1]:
                task.cancel()
    """,
    "group": """
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(book(ctx, "slow"))
                    await asyncio.sleep(5)
                    raise ValueError
            except* ValueError:
                pass
    """,
}


def race(how="wait_for", before="pass"):
    return f"""{UNDO}
    @workflow
    async def main(ctx):
        if True:
            {before}
            {LOSING[how].strip()}
        await ctx.signal("go")
        return await ctx.call(read, "done")
    """


def undone(d):
    """Return the arguments of the compensations that have run."""
    return d.module.undone


def lose(d, error=None, undone_before=()):
    """Let a running write time out, and then end."""
    slow = d.dispatch("write")
    d.run()
    d.wait(5)
    d.run()
    assert undone(d) == list(undone_before)
    d.report(slow, error)
    d.run()


@pytest.mark.parametrize("how", LOSING)
def test_a_write_that_has_lost_is_compensated_while_the_function_continues(drive, how):
    d = drive(race(how, 'await book(ctx, "kept")'))
    d.begin()
    d.do("write")
    d.run(until=["write"])
    lose(d)
    assert undone(d) == [("slow", "wrote slow")]
    d.signal("go")
    assert (d.result(), undone(d)) == ("done", [("slow", "wrote slow")])
    d.check_recordings()


def test_a_result_that_arrives_just_after_the_timeout_is_compensated(drive):
    d = drive(race())
    d.begin()
    slow = d.dispatch("write")
    d.run()
    d.wait(5)
    d.run(until=["main"])
    d.report(slow)
    d.signal("go")
    d.run(until=["undo"])  # The function ends while the compensation runs.
    assert (d.root.status, d.root.saga.outcome) == ("", "completed")
    assert (d.result(), undone(d)) == ("done", [("slow", "wrote slow")])
    d.check_recordings()


def test_a_gather_that_times_out_compensates_the_results_that_nothing_else_can_reach(drive):
    d = drive(f"""{UNDO}
    @workflow
    async def main(ctx):
        paired = ctx.with_policy(undo=undo)
        own = asyncio.create_task(paired.call(write, "own"))
        try:
            await asyncio.wait_for(asyncio.gather(own, paired.call(write, "fast"), paired.call(write, "slow")), 5)
        except TimeoutError:
            await ctx.signal("go")
            return own.result()
    """)
    d.begin()
    d.do("write", "write")
    lose(d, undone_before=[("fast", "wrote fast")])
    d.signal("go")
    assert (d.result(), undone(d)) == ("wrote own", [("fast", "wrote fast"), ("slow", "wrote slow")])
    d.check_recordings()


def test_a_loser_that_was_refused_is_not_compensated(drive):
    d = drive(race())
    d.begin()
    lose(d, error="refused")
    d.signal("go")
    assert (d.result(), undone(d)) == ("done", [])


def test_a_function_of_version_1_is_left_to_undo_its_loser(drive):
    d = drive(race())
    del d.definitions["main"]["nodes"][0]["data"]["version"]
    d.begin()
    lose(d)
    d.signal("go")
    assert (d.result(), undone(d)) == ("done", [])


def test_a_function_of_version_1_completes_after_it_has_handled_a_write_in_doubt(drive):
    d = drive(race().replace("except TimeoutError", "except CallFailed"))
    del d.definitions["main"]["nodes"][0]["data"]["version"]
    d.begin()
    d.fail("write", "outcome_unknown")
    d.signal("go")
    assert (d.result(), undone(d)) == ("done", [])


def test_the_compensations_of_a_cancelled_gather_become_due_together(drive, monkeypatch):
    sizes = []
    monkeypatch.setattr(
        abandoned_calls, "make_due", lambda saga, keys: (sizes.append(len(keys)), make_due(saga, keys))
    )
    d = drive(f"""{UNDO}
    @workflow
    async def main(ctx):
        writes = [ctx.with_policy(undo=undo).call(write, n) for n in range(3)]
        try:
            await asyncio.wait_for(asyncio.gather(*writes, ctx.signal("never")), 5)
        except TimeoutError:
            pass
    """)
    d.begin()
    d.run()
    d.wait(5)
    d.result()
    assert ([what for what, _ in undone(d)], max(sizes)) == ([2, 1, 0], 3)


def test_due_compensations_stay_in_order_and_a_later_one_causes_no_sort():
    saga = Saga(pending={str(n): Compensation("write", (n,), n) for n in range(5)})
    due = saga.due
    make_due(saga, ["2", "1"])
    make_due(saga, ["3"])
    assert saga.due is due
    make_due(saga, ["4", "0"])
    assert list(saga.due) == list("01234")


@pytest.mark.parametrize("ending", ["return", "ctx.restart(again=False)"])
def test_a_write_that_still_runs_when_the_function_ends_is_compensated(drive, ending):
    d = drive(f"""{UNDO}
    @workflow
    async def main(ctx, again: bool = True):
        if again:
            asyncio.create_task(book(ctx, "slow"))
            await ctx.sleep(5)
            {ending}
    """)
    d.begin()
    lose(d)
    assert (d.root.status, undone(d)) == ("completed", [("slow", "wrote slow")])


def test_a_shielded_write_and_a_write_without_undo_stay_in_effect(drive):
    d = drive(f"""{UNDO}
    @workflow
    async def main(ctx):
        task = asyncio.create_task(book(ctx, "shielded"))
        try:
            await asyncio.wait_for(asyncio.gather(asyncio.shield(task), ctx.call(write, "plain")), 5)
        except TimeoutError:
            return await task
    """)
    d.begin()
    plain = d.dispatch("write_2")
    lose(d)
    d.report(plain)
    assert (d.result(), d.written) == ("wrote shielded", ["shielded", "plain"])


@pytest.mark.parametrize("is_safe", [False, True])
def test_a_write_that_fails_in_doubt_is_compensated_although_the_function_handles_that(drive, is_safe):
    d = drive(f"""{UNDO}
    @workflow
    async def main(ctx):
        try:
            await ctx.with_policy(undo=undo, timeout_s=5, undo_if_in_doubt={is_safe}).call(write, "slow")
        except CallFailed as error:
            return error.code
    """)
    d.begin()
    d.fail("write", "outcome_unknown")
    d.run()
    if not is_safe:
        assert (d.root.status, d.view().cleanup.compensation, undone(d)) == ("", "blocked", [])
        d.apply(c.ResolveWrite(ROOT, "write", (0,), value("receipt"), "ann", "", ""))
    assert (d.result(), undone(d)) == ("outcome_unknown", [("slow", None if is_safe else "receipt")])


def test_a_later_failure_does_not_compensate_a_loser_again_and_can_be_retried(drive):
    d = drive(race())
    d.begin()
    lose(d)
    d.signal("go")
    d.run(until=["read"])
    d.fail("read")
    d.run()
    assert (d.root.status, is_compensated(d.root)) == ("failed", False)
    d.retry()
    assert (d.result(), d.written, undone(d)) == ("done", ["slow", "slow"], [("slow", "wrote slow")])


def test_a_retry_is_refused_if_it_would_use_the_result_of_a_compensated_write(drive):
    d = drive(f"""{UNDO}
    @workflow
    async def main(ctx):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(book(ctx, "slow"))
                group.create_task(ctx.call(read, "check"))
        finally:
            await ctx.sleep(5)
    """)
    d.begin()
    slow = d.dispatch("write")
    d.fail("read")
    d.run()
    d.report(slow)
    d.run()
    assert undone(d) == [("slow", "wrote slow")]
    d.wait(5)
    d.run()
    assert (d.root.status, is_compensated(d.root), len(undone(d))) == ("failed", True, 1)


def repeating(second='book(ctx, "seat")', error="TimeoutError"):
    return f"""{UNDO}
    @workflow
    async def main(ctx):
        try:
            return await asyncio.wait_for(book(ctx, "seat"), 5)
        except {error}:
            return await {second}
    """


@pytest.mark.parametrize("second", ['book(ctx, "seat")', 'ctx.call(write, what="seat")'])
@pytest.mark.parametrize("error", [None, "refused"])
def test_a_repeated_write_starts_after_the_abandoned_one_is_compensated(drive, second, error):
    d = drive(repeating(second))
    d.begin()
    first = d.dispatch("write")
    d.run()
    d.wait(5)
    d.run()
    assert d.root.calls.to_reopen == [2]
    d.report(first, error)
    if error is None:
        d.run(until=["undo"])
        assert (d.written, d.root.calls.to_reopen) == (["seat"], [2])
    assert d.result() == "wrote seat"
    assert undone(d) == ([] if error else [("seat", "wrote seat")])
    d.check_recordings()


def test_a_write_with_other_arguments_does_not_wait_for_a_compensation(drive):
    d = drive(repeating('book(ctx, "other seat")'))
    d.begin()
    d.dispatch("write")
    d.run()
    d.wait(5)
    d.run()
    assert "other seat" in d.written


@pytest.mark.parametrize("receipt", [None, "receipt"])
def test_a_repeated_write_waits_until_the_one_in_doubt_is_resolved(drive, receipt):
    d = drive(repeating(error="CallFailed"))
    d.begin()
    d.fail("write", "outcome_unknown")
    d.run()
    assert (d.view().cleanup.compensation, d.root.calls.to_reopen) == ("blocked", [2])
    d.apply(c.ResolveWrite(ROOT, "write", (1,), receipt and value(receipt), "ann", "", ""))
    assert (d.result(), undone(d)) == ("wrote seat", [("seat", receipt)] if receipt else [])
    d.check_recordings()


def test_a_repeated_write_that_times_out_while_it_waits_is_never_sent(drive):
    d = drive(f"""{UNDO}
    @workflow
    async def main(ctx):
        for number in range(3):
            try:
                return number, await asyncio.wait_for(book(ctx, "seat"), 5)
            except TimeoutError:
                pass
    """)
    d.begin()
    first = d.dispatch("write")
    for _ in range(2):
        d.run()
        d.wait(5)
    d.run()
    d.report(first)
    assert (d.result(), d.written) == ([2, "wrote seat"], ["seat"] * 3)  # The second is the compensation.
    d.check_recordings()


def children(body, second="child", host="a"):
    return f"""{UNDO}
    @workflow(policy={{"key": "inputs.host"}})
    async def child(ctx, host: str, what: str):
        await book(ctx, what)
        if what == "first":
            {body}
        return what
    @workflow
    async def outer(ctx, host: str, what: str):
        return await ctx.child(child, host, what)
    @workflow
    async def main(ctx):
        try:
            return await asyncio.wait_for(ctx.child({second}, "a", "first"), 5)
        except TimeoutError:
            return await ctx.child({second}, "{host}", "second")
    """


WAITS = 'await ctx.signal("never")'
IGNORES = f"try: {WAITS}\n            except asyncio.CancelledError: pass"


@pytest.mark.parametrize(
    ("body", "second"),
    [(WAITS, "child"), (WAITS, "outer"), (IGNORES, "child"), ("pass", "child")],
    ids=["cancelled", "grandchild", "completes when cancelled", "has just completed"],
)
def test_a_second_child_waits_until_the_first_has_compensated_its_writes(drive, body, second):
    d = drive(children(body, second))
    d.begin()
    d.run(until=["write"])
    first = d.dispatch("write")
    if body != "pass":
        d.report(first)
        d.run()
    d.wait(5)
    if body == "pass":
        d.run(until=["main"])
        d.report(first)
        d.run(until=["main"])
    d.run(until=["undo"])
    assert d.written == ["first"]
    assert [x.gate for x in d.executions.values()].count(Gate.KEY) == 1
    assert (d.result(), d.written) == ("second", ["first", "first", "second"])
    d.check_recordings()


def test_a_child_with_another_key_does_not_wait_for_a_cleanup(drive):
    d = drive(children(WAITS, host="b"))
    d.begin()
    d.run()
    d.wait(5)
    d.run(until=["undo"])
    assert d.written == ["first", "second"]


def test_a_child_that_is_still_wanted_retains_its_key(drive):
    d = drive(
        children(WAITS)
        .replace("asyncio.wait_for(", "asyncio.wait_for(asyncio.shield(")
        .replace(", 5)", "), 5)")
    )
    d.begin()
    d.run()
    d.wait(5)
    d.run()
    assert d.root.error.code == "key_in_use"
