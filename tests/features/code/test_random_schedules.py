"""Random functions under random schedules, with lost tasks, failures, pauses, cancellations and retries."""

import os
import random
from collections import Counter

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.retries.revival import why_writes_would_repeat
from node.coordinator.state.executions.scopes import is_compensated
from tests.support.rigs.code_rig import CodeDriver

INTERPRETER = """
    undone, seen_by_tree = [], {}
    @step_type("unbook")
    def unbook(**fields): undone.append(fields["what"])

    async def run(ctx, tree, seen):
        kind, *parts = tree
        if kind == "write":
            seen.append(await ctx.call(write, parts[0]))
        elif kind == "book":
            seen.append(await ctx.with_policy(undo=unbook).call(write, f"booking {parts[0]}"))
        elif kind == "read":
            # Its argument depends on the order and the times of events.
            seen.append(await ctx.call(read, [list(seen), ctx.now().timestamp()]) and "read")
        elif kind == "undo":
            ctx.undo(write, parts[0])
        elif kind == "sleep":
            await ctx.sleep(parts[0])
        elif kind == "signal":
            seen.append(await ctx.signal("go"))
        elif kind == "child":
            seen.append({"child": repr(parts[0]), "seen": await ctx.child(main, parts[0])})
        elif kind == "sequence":
            for part in parts:
                await run(ctx, part, seen)
        elif kind == "group":
            async with asyncio.TaskGroup() as group:
                for part in parts:
                    group.create_task(run(ctx, part, seen))
        elif kind == "race":
            tasks = [asyncio.create_task(run(ctx, part, seen)) for part in parts]
            done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in pending:
                task.cancel()
            seen.append([task.exception() is None for task in done])
        elif kind == "timeout":
            try:
                async with asyncio.timeout(5):
                    await run(ctx, parts[0], seen)
            except TimeoutError:
                seen.append("timeout")
        elif kind == "catch":
            try:
                await run(ctx, parts[0], seen)
            except* CallFailed:
                await run(ctx, parts[1], seen)
        elif kind == "finally":
            try:
                await run(ctx, parts[0], seen)
            finally:
                await run(ctx, parts[1], seen)

    @workflow
    async def main(ctx, tree: list):
        seen = seen_by_tree[repr(tree)] = []
        await run(ctx, tree, seen)
        return seen
"""
SEEDS = 1500 if os.environ.get("THAIYYAL_SOAK") else 40
CLEANUP_SEEDS = (835, 1021, 1187, 1266)
"""The seeds in which a cancelled task books in its `finally` block after the function has returned."""


def random_tree(rng, names, depth, bookings=0):
    if depth == 0 or rng.random() < 0.15:
        kind = rng.choices(["write", "read", "undo", "sleep", "signal", "book"], [6, 3, 1, 2, 3, bookings])[0]
        return [kind, rng.randint(1, 9) if kind == "sleep" else f"w{next(names)}"]
    kind = rng.choice(["sequence", "sequence", "group", "race", "timeout", "catch", "finally", "child"])
    count = {"timeout": 1, "child": 1, "catch": 2, "finally": 2}.get(kind) or rng.randint(2, 3)
    return [kind, *(random_tree(rng, names, depth - 1, bookings) for _ in range(count))]


def act(d, rng, may_fail, *, is_early=False):
    """Take one random action."""
    ready, live, chance = d.ready(), list(d.state.executions.awake), rng.random()
    if chance < 0.05:
        d.turns.discard_idle(0)
    elif chance < 0.12:
        d.wait(rng.choice([1, 3, 70]))
    elif chance < 0.2:
        d.signal("go", d.now, id=rng.choice(live))
    elif chance < 0.205 and may_fail:
        d.cancel(rng.choice(live))
    elif chance < 0.6 and ready:
        d.dispatch(rng.choice(ready)[0])
    elif running := [key for key, task in d.dispatched.items() if task]:
        key, fault = rng.choice(running), rng.random()
        plan = d._plans[d.dispatched[key].plan_hash]
        segment = plan.segments[key[1]]
        if fault < 0.1 and segment.effect != "write":
            apply, d.apply = d.apply, lambda _: None
            d.report(key)
            d.apply = apply
            d.apply(c.Lost(*key, "runner_died", "killed", False))
        elif fault < 0.15 and may_fail and segment.effect != "wait" and segment.scope == 1:
            d.report(key, "refused")
        elif is_early and segment.scope == 1 and key[0] in d.state.executions.awake:
            report_early(d, rng, may_fail, key)
        else:
            d.report(key)


def report_early(d, rng, may_fail, key):
    """Report a call with an early turn. Other things happen before each commit, and turns get lost or repeated."""
    result, *turn = d.run_early(key)

    def meanwhile():
        d.now += 0.25
        while d.state.executions.awake and rng.random() < 0.4:
            act(d, rng, may_fail)

    d.dispatched[key] = None  # It has run, and has not been reported.
    meanwhile()
    del d.dispatched[key]
    if rng.random() < 0.1:  # A new leader gets the result again, and knows nothing of the turn.
        d.apply(replace(result, event_at=None), *rng.choice([[], turn]))
    elif rng.random() < 0.6:
        d.apply(result, *turn)
    else:
        d.apply(result)
        meanwhile()
        for _ in range(rng.choice([0, 1, 2]) if turn else 0):
            d.apply(*turn)


def received_by(module, tree):
    """Yield the results that a function and its awaited children received, including those after their `return`."""
    for each in module.seen_by_tree[tree]:
        yield from received_by(module, each["child"]) if isinstance(each, dict) else [each]


def check(seed, module, *, is_early=False):
    module.undone.clear()
    rng, d = random.Random(seed), CodeDriver()
    may_fail, retries = seed % 2 == 1, 0
    tree = random_tree(rng, iter(range(10**6)), 3, rng.choice([0, 2, 10]))
    d.start(d.definitions["main"], {"tree": tree})
    for _ in range(5000):
        if d.state.executions.awake:
            act(d, rng, may_fail, is_early=is_early)
            assert not d.state.deadletters.letters, [
                each.error for each in d.state.deadletters.letters.values()
            ]
            continue
        program = d.state.definitions[d.root.plan].program
        if d.root.status != "failed" or retries == 3 or is_compensated(d.root):
            break
        if why_writes_would_repeat(d.state, d.root, program):
            break
        d.retry()
        retries += 1
    assert d.root.status in (("completed", "failed", "cancelled") if may_fail else ("completed",)), (
        d.root.error
    )
    errors = {x.error.code for x in d.executions.values() if x.error is not None}
    assert errors <= {"refused", "cancelled", "cannot_continue"}, [x.error for x in d.executions.values()]
    written = Counter(each for each in d.written if each != "unbook")
    assert set(written.values()) <= {1}, "a write was repeated"
    received = list(received_by(module, repr(tree))) if d.root.status == "completed" else []
    unwanted = [each for each in written if each.startswith("booking") and f"wrote {each}" not in received]
    assert sorted(module.undone) == sorted(unwanted)
    d.turns.discard_idle(0)
    if seed % 10 == 0:
        d.check_recordings()


@pytest.mark.parametrize("is_early", [False, True], ids=["normal turns", "early turns"])
@pytest.mark.parametrize("first", range(0, SEEDS, 100))
def test_every_execution_ends_and_no_write_is_repeated(load, first, is_early):
    module = load(INTERPRETER)
    for seed in range(first, min(first + 100, SEEDS)):
        try:
            check(seed, module, is_early=is_early)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise


@pytest.mark.parametrize("seed", CLEANUP_SEEDS)
def test_a_booking_that_cleanup_code_receives_stays_in_effect(load, seed):
    check(seed, load(INTERPRETER))
