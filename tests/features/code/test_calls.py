"""The run rule of workflow functions: calls, cancellation, signals, compensations, restarts and retries."""

from unittest.mock import patch

import msgspec
import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.retries.revival import why_writes_would_repeat
from node.language.runtime import executor
from tests.support.rigs.code_rig import CodeDriver
from tests.support.rigs.saga_rig import ROOT
from thaiyyal.workflows.call_sites import call_sites_of


def refusal_of_retry(d):
    program = d.state.definitions[d.root.plan].program
    return why_writes_would_repeat(d.state, d.root, program)


def test_calls_run_in_parallel_and_their_results_arrive_in_the_logged_order(drive):
    d = drive("""
        @workflow
        async def main(ctx, count: int):
            order = []
            async def one(number):
                order.append(await ctx.call(write, number))
            await asyncio.gather(*map(one, range(count)))
            return order
    """)
    d.begin(count=3)
    first, second, third = (d.dispatch("write") for _ in range(3))
    d.report(third)
    turn = d.dispatch("main")
    d.report(first)  # This result arrives while the function has a turn.
    d.report(turn)
    d.report(second)
    assert d.result() == ["wrote 2", "wrote 0", "wrote 1"]
    assert d.keys == [f"{ROOT}:write:{number}" for number in (2, 0, 1)]


def test_a_lost_turn_makes_no_call_twice(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            for what in "ab":
                ctx.log(what)
                await ctx.call(write, what)
    """)
    d.begin()
    d.do("write")
    key = d.dispatch("main")
    apply, d.apply = d.apply, lambda command: apply(c.Lost(*key, "runner_died", "killed", False))
    d.report(key)
    d.apply = apply
    assert d.result() is None
    assert d.written == ["a", "b"]
    assert d.logs.count("a") == 1


def test_a_lost_write_raises_outcome_unknown(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            try:
                await ctx.call(write, "pay")
            except CallFailed as error:
                return [error.code, error.step]
    """)
    d.begin()
    d.apply(c.Lost(*d.dispatch("write"), "runner_died", "killed", False))
    assert d.result() == ["outcome_unknown", "write"]
    assert len(d.root.retry_state.in_doubt) == 1


def test_a_policy_retries_a_call_under_the_same_key(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            return await ctx.with_policy(retry={"max_attempts": 2}).call(write, "pay")
    """)
    d.begin()
    d.report(d.dispatch("write"), "busy", retryable=True)
    d.wait(5)
    assert d.result() == "wrote pay"
    assert d.keys == [f"{ROOT}:write:0"]


TIMEOUTS = """
    @workflow
    async def main(ctx):
        seen = []
        while len(seen) < 2:
            try:
                async with asyncio.timeout(60):
                    seen.append(await ctx.signal("go"))
            except TimeoutError:
                seen.append("timeout")
        return seen
"""


@pytest.mark.parametrize("progress", ["waiting", "taken", "running", "ended"])
def test_a_signal_that_loses_against_its_timeout_goes_to_the_next_wait(drive, progress):
    d = drive(TIMEOUTS)
    d.begin()
    d.do("sleep", "go")
    d.wait(60)
    d.do("sleep")
    if progress != "waiting":
        d.signal("go", 7)
    key = d.dispatch("go") if progress in ("running", "ended") else None
    if progress == "ended":
        d.report(key)
    d.run(until=["go"])
    if progress == "running":
        d.report(key)
    if progress == "waiting":
        d.signal("go", 7)
    assert d.result() == ["timeout", 7]


def test_timers_fire_in_the_order_of_their_deadlines_even_if_their_events_do_not(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            async def nap(seconds):
                await asyncio.sleep(seconds)
                return seconds
            started = ctx.now()
            order = [await each for each in asyncio.as_completed([nap(30), nap(10), nap(20)])]
            return order, (ctx.now() - started).total_seconds()
    """)
    d.begin()
    d.run()
    d.wait(100)
    assert d.result() == [[10, 20, 30], 100]


def test_a_cancelled_write_finishes_before_the_execution_ends(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            slow, fast, late = (asyncio.create_task(ctx.call(write, what)) for what in ("slow", "fast", "late"))
            done, _ = await asyncio.wait([slow, fast, late], return_when=asyncio.FIRST_COMPLETED)
            return done.pop().result()
    """)
    d.begin()
    slow = d.dispatch("write")
    d.do("write")
    d.run(until=["write"])
    assert d.root.status == ""
    d.report(slow)
    assert d.result() == "wrote fast"
    assert d.written == ["fast", "slow"]


CLEANUP = """
    @workflow
    async def main(ctx):
        await ctx.call(write, "book")
        ctx.undo(write, "unbook")
        await ctx.undo(write, "unpay")
        try:
            await ctx.signal("go")
            await ctx.call(read, "check")
        finally:
            await ctx.call(write, "unlock")
"""


def test_a_cancellation_runs_finally_blocks_and_then_the_compensations(drive):
    d = drive(CLEANUP)
    d.begin()
    d.run()
    d.cancel()
    d.run(until=["write"])
    d.cancel()  # A repeated request does not interrupt the cleanup.
    d.run()
    assert (d.root.status, d.written) == ("cancelled", ["book", "unlock", "unpay", "unbook"])


def test_a_failure_runs_the_compensations_and_names_the_source_line(drive):
    d = drive(CLEANUP)
    d.begin()
    d.signal("go")
    d.run(until=["read"])
    d.fail("read")
    d.run()
    assert (d.root.status, d.written) == ("failed", ["book", "unlock", "unpay", "unbook"])
    assert (d.root.error.code, d.root.error.message.partition(": ")[0]) == ("refused", "shop.py:14")


def test_a_completed_function_is_not_compensated_and_a_discarded_one_makes_no_call(drive):
    d = drive(CLEANUP)
    d.begin()
    d.run()
    d.turns.discard_idle(0)
    d.run()
    assert d.written == ["book"]
    d.signal("go")
    assert d.result() is None
    assert d.written == ["book", "unlock"]


PAIRED = """
    refunds = []
    @step_type("refund")
    def refund(what, *, result: str | None, note: str = "default"): refunds.append(locals())
    @workflow
    async def main(ctx):
        paired = ctx.with_policy(undo=refund, undo_if_in_doubt=True)
        await asyncio.gather(paired.call(write, "hotel"), paired.call(write, what="flight"), ctx.call(read, "check"))
"""


@pytest.mark.parametrize("ending", ["failure", "cancellation"])
def test_an_undo_policy_compensates_writes_that_end_after_their_calls_were_cancelled(drive, ending):
    d = drive(PAIRED)
    d.begin()
    hotel, flight = d.dispatch("write"), d.dispatch("write")
    if ending == "failure":
        d.fail("read")
    else:
        d.cancel()
    d.run()
    d.report(flight, "outcome_unknown")
    d.report(hotel)
    d.run()
    assert d.root.status == {"failure": "failed", "cancellation": "cancelled"}[ending]
    assert d.written == ["hotel", "hotel", "flight"]
    assert d.module.refunds == [
        {"what": "hotel", "result": "wrote hotel", "note": "default"},
        {"what": "flight", "result": None, "note": "default"},
    ]
    d.check_recordings()


def test_the_turn_that_exceeds_the_history_limit_still_registers_its_compensations(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            await ctx.call(write, "book")
            ctx.undo(write, "unbook")
            await asyncio.gather(*(ctx.call(read, number) for number in range(10)))
    """)
    d.state.limits = msgspec.structs.replace(d.state.limits, journal_max=40)
    d.begin()
    d.run()
    assert (d.root.error.code, d.written) == ("history_too_long", ["book", "unbook"])


def test_a_function_may_handle_a_cancellation_and_complete(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            try:
                await ctx.sleep(100)
            except asyncio.CancelledError:
                return "handled"
    """)
    d.begin()
    d.cancel()
    assert d.result() == "handled"


def test_a_cancelled_child_cleans_up_before_its_parent_is_compensated(drive):
    d = drive("""
        @workflow
        async def child(ctx, what: str):
            try:
                await ctx.signal("never")
            finally:
                await ctx.call(write, what)
        @workflow
        async def main(ctx):
            ctx.undo(write, "parent")
            await ctx.child(child, "child")
    """)
    d.begin()
    d.run()
    d.cancel()
    d.run()
    assert [x.status for x in d.executions.values()] == ["cancelled", "cancelled"]
    assert d.written == ["child", "parent"]


def test_a_restart_passes_on_its_inputs_and_unread_signals(drive):
    d = drive("""
        @workflow
        async def main(ctx, total: int = 0, left: int = 2, name: str = ""):
            total += await ctx.signal("add")
            if left:
                ctx.restart(total=total, left=left - 1)
            return [name, total]
    """)
    d.begin(name="sum")
    for number in (1, 2, 4):
        d.signal("add", number)
    d.run()
    first, second, last = d.executions
    assert d.executions[second].saga.restarted_from == first
    assert d.result(last) == ["sum", 7]


def test_a_retry_repeats_only_the_calls_that_did_not_succeed(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            await ctx.call(write, "first")
            return await asyncio.gather(*(ctx.call(write, what) for what in ("fails", "late", "withdrawn")))
    """)
    d.begin()
    d.do("write")
    d.run(until=["write"])
    fails, late = d.dispatch("write"), d.dispatch("write")
    d.report(fails, "outcome_unknown")
    d.run(until=["write"])
    d.report(late)
    d.run()
    assert (d.root.status, d.root.error.code, refusal_of_retry(d)) == ("failed", "outcome_unknown", "")
    d.retry()
    assert d.result() == ["wrote fails", "wrote late", "wrote withdrawn"]
    assert d.written == ["first", "late", "fails", "withdrawn"]
    assert d.keys[2] == f"{ROOT}:write:1"  # An in-doubt write keeps its key.


def test_a_retry_is_refused_if_the_function_wrote_after_the_failure(drive):
    d = drive(CLEANUP.replace("ctx.undo", "ctx.call").replace("  ctx.call", "  await ctx.call"))
    d.begin()
    d.signal("go")
    d.run(until=["read"])
    d.fail("read")
    d.run()
    assert "shop.py:16" in refusal_of_retry(d)


def test_a_replay_that_makes_another_call_pauses_the_execution(drive):
    d = drive("""
        amounts = [1]
        @workflow
        async def main(ctx):
            ctx.undo(write, "refund")
            await ctx.call(write, amounts[0])
            return await ctx.call(write, "next")
    """)
    d.begin()
    d.turns.discard_idle(0)
    d.module.amounts[0] = 2
    d.run()
    (letter,) = d.state.deadletters.letters.values()
    assert (d.root.paused is not None, letter.error.code, d.written) == (True, "nondeterministic", [1])
    assert all(part in letter.error.message for part in ("shop.py:11", "write_2(what=2)", "write_2(what=1)"))


@pytest.mark.parametrize(
    ("limits", "count"),
    [({"journal_max": 40}, 5), ({"loop_results_bytes_max": 700}, 3)],
    ids=["calls", "bytes"],
)
def test_a_history_over_its_limit_fails_with_the_source_line(drive, limits, count):
    d = drive("""
        @workflow
        async def main(ctx):
            while True:
                await ctx.call(write, "x" * 100)
    """)
    d.state.limits = msgspec.structs.replace(d.state.limits, **limits)
    d.begin()
    d.run()
    assert (d.root.error.code, d.root.error.message.partition(": ")[0]) == ("history_too_long", "shop.py:10")
    assert len(d.written) == count


def test_time_travel_reconstructs_every_state(drive):
    d = drive(CLEANUP)
    d.begin()
    d.run()
    d.signal("go")
    d.run(until=["read"])
    d.fail("read")
    d.run()
    d.check_recordings()


def test_a_limit_may_be_lowered_below_the_length_of_a_history(drive):
    d = drive("""
        @workflow
        async def main(ctx):
            while True:
                await ctx.call(write, 1)
    """)
    d.begin()
    for _ in range(5):
        d.do("write")
        d.run(until=["write"])
    d.state.limits = msgspec.structs.replace(d.state.limits, journal_max=24)
    d.run()
    assert d.root.error.code == "history_too_long"


@pytest.mark.parametrize("moment", ["during the turn", "after the turn"])
def test_a_cancellation_prevents_a_restart_that_has_not_happened_yet(load, moment):
    load("""
        @workflow
        async def main(ctx):
            ctx.undo(write, await ctx.call(read, "undone"))
            ctx.restart()
    """)
    d = CodeDriver()
    d.begin()
    d.do("read")
    turn = d.dispatch("main")
    if moment == "during the turn":
        d.cancel()
    d.report(turn)
    d.cancel()
    d.do("restart")
    assert len(d.executions) == 1
    d.run()
    assert (d.root.status, d.written) == ("cancelled", ["undone"])


@pytest.mark.parametrize("values", ["SETTINGS", '{"sum": "{{ 1 + 1 }}", "text": text, "settings": SETTINGS}'])
def test_a_constant_that_differs_from_the_deployed_one_pauses_the_execution(drive, values):
    d = drive(f"""
        SETTINGS = {{"host": "staging"}}
        @workflow
        async def main(ctx, text: str = ""):
            return await ctx.call("set", values={values})
    """)
    d.module.SETTINGS["host"] = "production"
    call_sites_of.cache_clear()  # Another host imports the module, for example with other environment variables.
    d.begin()
    (letter,) = d.state.deadletters.letters.values()
    assert (letter.error.code, letter.error.message.partition(": ")[0]) == ("nondeterministic", "shop.py:10")


@pytest.mark.parametrize(
    "fields",
    [
        {"calls": [["read"]]},
        {"calls": [["read", {}, 5, 0]]},
        {"calls": [["unknown", {}, "", 0]]},
        {"cancelled": [[7, 0]]},
        {"received": 2**70},
        {"outcome": 1},
    ],
)
def test_a_malformed_turn_fails_only_its_execution(load, fields):
    load("@workflow\nasync def main(ctx): await ctx.call(read, 1)")
    d = CodeDriver()
    handle = d.turns.handle
    d.turns.handle = lambda *arguments: handle(*arguments) | fields
    d.begin()
    d.turns.discard_idle(0)
    assert (d.root.status, d.root.error.code) == ("failed", "result_invalid")


def test_the_inputs_are_decoded_only_by_the_tasks_that_read_them(drive):
    d = drive("""
        @workflow
        async def main(ctx, rows: list):
            return [await ctx.call(read, row) for row in rows]
    """)
    with patch.object(executor, "bind_inputs", wraps=executor.bind_inputs) as bind_inputs:
        d.begin(rows=["a", "b", "c"])
        assert d.result() == ["a", "b", "c"]
    assert bind_inputs.call_count == (4 if d.replays else 1)
